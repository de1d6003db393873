import CommandLine
import Disk
import Glibc

/// The path of the running program.
enum ProgramLocation {
  /// The command that starts this program from its working directory: its name if that is found on PATH, or else the
  /// path by which it was started, or the shorter of the relative and the absolute path.
  static func command(environment: [String: String]) -> String {
    guard let executable = realPath(of: "/proc/self/exe") else { return "varve" }
    let name = String(executable.split(separator: "/").last ?? "varve")
    let directories = (environment["PATH"] ?? "").split(separator: ":")
    if directories.contains(where: { realPath(of: "\($0)/\(name)") == executable }) { return name }
    // A link is shorter than the path of a build product.
    if let started = Swift.CommandLine.arguments.first, started.contains("/"),
      realPath(of: started) == executable
    {
      return started
    }
    guard let workingDirectory = realPath(of: ".") else { return executable }
    let relative = relativePath(to: executable, from: workingDirectory)
    return relative.count < executable.count ? relative : executable
  }

  /// The path from a directory to a file, both absolute and without symbolic links.
  static func relativePath(to file: String, from directory: String) -> String {
    let target = file.split(separator: "/")
    let base = directory.split(separator: "/")
    let shared = zip(target.dropLast(), base).prefix { $0 == $1 }.count
    let steps = Array(repeating: "..", count: base.count - shared) + target.dropFirst(shared).map(String.init)
    // A shell looks up a name without a slash on PATH.
    return (steps.count == 1 ? ["."] + steps : steps).joined(separator: "/")
  }
}

/// The absolute path without symbolic links; nil if there is no such file.
func realPath(of path: String) -> String? {
  guard let resolved = realpath(path, nil) else { return nil }
  defer { free(resolved) }
  return String(cString: resolved)
}
