import CommandLine
package import Disk
import Glibc
import Observability

extension Logger {
  /// Warns if every user of the machine can read something in a directory of stored data.
  ///
  /// New files are private, but those of other programs may not be. The directory is not
  /// changed, because it may be a mount point with other content, or be read by a backup under another user.
  package func warnIfExposed(_ directory: FilePath, in files: any FileSystem = LocalFileSystem()) {
    do {
      guard let entry = try files.exposedEntry(in: directory) else { return }
      warning(
        "directory readable by all users",
        [
          "path": .string(directory.string), "example": .string(entry),
          "hint": .string("if no other user needs it, run: chmod o= \(directory)"),
        ])
    } catch {
      // The service that uses the directory reports if it is missing or unusable.
      debug("permissions not checked", ["cause": .error(error)])
    }
  }
}

extension FileSystem {
  /// The name of an entry that other users can reach and read; nil if there is none.
  fileprivate func exposedEntry(in directory: FilePath) throws(FileError) -> String? {
    let othersRead: UInt32 = 0o004
    let othersSearch: UInt32 = 0o001
    var level = directory
    var current = try status(of: directory)
    while true {
      if current.mode.rawValue & othersSearch == 0 { return nil }
      level = level / ".."
      let parent = try status(of: level)
      // The root is its own parent.
      if parent.inode == current.inode && parent.device == current.device { break }
      current = parent
    }
    for entry in try list(directory)
    where try status(of: directory / entry.name).mode.rawValue & othersRead != 0 {
      return entry.name
    }
    return nil
  }
}

extension DataDirectory {
  /// Keeps a command of root from leaving files that the node's own user cannot open. That user has created the lock file.
  package static func requireNodeUser(of data: FilePath) throws {
    var status = stat()
    guard geteuid() == 0, stat((data / lockName).string, &status) == 0, status.st_uid != 0 else { return }
    let user = getpwuid(status.st_uid).map { String(cString: $0.pointee.pw_name) } ?? "#\(status.st_uid)"
    throw CommandFailure(
      .permission,
      "\(data) belongs to the user \(user), who could not open the files that root would leave there",
      hint: "run the command as that user, with `sudo -u \(user.quotedForShell)` before it")
  }

  /// Explains the usual failure of a first start: the directory, or a file in it, was made by another user.
  package static func requireAccess(to data: FilePath) throws {
    // A missing directory has to be created in its parent, such as the new volume of a container.
    let isMissing = access(data.string, F_OK) != 0
    let creation = isMissing ? "mkdir -p \(data.string.quotedForShell) && " : ""
    for path in [
      isMissing ? data.parent : data, data / lockName, data / logDirectoryName,
    ] {
      var status = stat()
      guard stat(path.string, &status) == 0, status.st_uid != geteuid(),
        access(path.string, R_OK | W_OK) != 0, errno == EACCES
      else { continue }
      let name = getpwuid(status.st_uid).map { " (\(String(cString: $0.pointee.pw_name)))" } ?? ""
      throw CommandFailure(
        .cannotCreate,
        "\(path) belongs to user \(status.st_uid)\(name), and the node runs as user \(geteuid())",
        hint:
          "run the node as the owner, or run as root: \(creation)chown -R \(geteuid()):\(getegid()) \(data.string.quotedForShell)"
      )
    }
  }
}
