import Core
public import Disk
public import EventLog
import FilesProtocol
public import Observability
public import Runtime

/// The key files `<user>.psk` of a directory, as a source of principals.
public final class IdentityDirectory: Sendable {
  public static let usersMaximum = 10_000

  /// The state that changes with the files.
  private struct Stamp: Equatable {
    let inode: UInt64
    let bytes: Int
    let mode: FileMode
    let modified: Timestamp
  }

  private struct State {
    var users: [String: FileUser] = [:]
    /// Files that were read, also invalid ones.
    var stamps: [String: Stamp] = [:]
  }

  public let path: FilePath
  private let principals: PrincipalTable
  private let files: any FileSystem
  private let time: any TimeSource
  private let logger: Logger
  private let state = LockedValue(State())

  public init(
    _ path: FilePath, into principals: PrincipalTable, files: any FileSystem = LocalFileSystem(),
    time: any TimeSource = SystemTime(),
    logger: Logger
  ) {
    self.path = path
    self.principals = principals
    self.files = files
    self.time = time
    self.logger = logger
  }

  /// Reads new and changed files. It blocks: not for an event loop.
  public func reload() throws(FileError) {
    // The lock is held throughout, so that an older listing never replaces a newer one.
    try state.withLock { state throws(FileError) in
      defer { principals.replace(.keyFile, with: state.users.values.map(\.principal)) }
      try reload(&state)
    }
  }

  private func reload(_ state: inout State) throws(FileError) {
    let suffix = FileUser.fileExtension
    let entries: [Disk.DirectoryEntry]
    do {
      entries = try files.list(path, entriesMaximum: 2 * Self.usersMaximum)
    } catch {
      // The key files have gone with their directory.
      if error.isNotFound { state = State() }
      throw error
    }
    let names = entries.map(\.name).filter { $0.hasSuffix(suffix) && !$0.hasPrefix(".") }
      .map { String($0.dropLast(suffix.utf8.count)) }
    let remaining = Set(names.prefix(Self.usersMaximum))
    if names.count > Self.usersMaximum {
      logger.error(
        "too many identity files", ["path": .describing(path), "maximum": .int(Self.usersMaximum)])
    }
    // A file that was new when it was read has a user but no stamp, and an invalid one a stamp but no user.
    state.users = state.users.filter { remaining.contains($0.key) }
    state.stamps = state.stamps.filter { remaining.contains($0.key) }
    for name in remaining { read(name, &state.users[name], &state.stamps[name]) }
  }

  private func read(_ name: String, _ user: inout FileUser?, _ known: inout Stamp?) {
    let file = path / (name + FileUser.fileExtension)
    do {
      let status = try files.status(of: file)
      let stamp = Stamp(
        inode: status.inode, bytes: status.bytes, mode: status.mode, modified: status.modified)
      if stamp == known { return }
      // A file that changed just now may change again without another modification time.
      let isSettled = time.wall.nanoseconds - status.modified.nanoseconds > 1_000_000_000
      known = isSettled ? stamp : nil
      guard status.mode.rawValue & 0o077 == 0 else {
        logger.error(
          "identity ignored: the key can be read by others",
          ["path": .describing(file), "needed": "mode 0600"])
        user = nil
        return
      }
      let content = try files.contents(of: file, bytesMaximum: FileUser.Limit.fileBytes)
      user = try parse(name, content, file, previous: user)
    } catch {
      logger.error("reading identity failed", ["path": .describing(file), "cause": .error(error)])
      if error.isNotFound {
        user = nil
        known = nil
      }
    }
  }

  /// An invalid file changes nothing, since it may be written just now.
  private func parse(
    _ name: String, _ content: ByteBuffer, _ file: FilePath, previous: FileUser?
  ) throws(FileError) -> FileUser? {
    do {
      let user = try FileUser(name: name, parsing: content)
      return user.isDisabled ? nil : user
    } catch {
      logger.error(
        previous == nil ? "identity ignored" : "identity not reloaded",
        ["path": .describing(file), "cause": .error(error)])
      return previous
    }
  }
}
