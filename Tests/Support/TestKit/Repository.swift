public import Foundation

/// The repository from which the tests were built.
public enum Repository {
  /// The top folder.
  public static let root = URL(fileURLWithPath: #filePath).deletingLastPathComponent()
    .deletingLastPathComponent().deletingLastPathComponent().deletingLastPathComponent()
}

/// Paths of this package's programs.
public enum BuiltProgram {
  /// The path of a program, in the folder BUILT_PROGRAMS or next to the test bundle.
  public static func url(_ name: String) -> URL {
    if let folder = ProcessInfo.processInfo.environment["BUILT_PROGRAMS"] {
      return URL(fileURLWithPath: folder).appendingPathComponent(name)
    }
    let test = Bundle.allBundles.first { $0.bundlePath.hasSuffix(".xctest") }?.bundleURL
    let folder = (test ?? URL(fileURLWithPath: CommandLine.arguments[0])).deletingLastPathComponent()
    return folder.appendingPathComponent(name)
  }
}
