import Core
public import Crypto
public import Disk
import FileInterface
public import FilesProtocol
public import HTTPServer
public import Observability
public import Runtime
import TLS

/// The users of the API: the files `<user>.psk` of a directory, which is read again when it changes.
///
/// Thread-safe. The connections of a user end when the file is removed, is disabled, or gets another key.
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
    var connections: [ObjectIdentifier: (user: String, connection: HTTPServerConnection)] = [:]
  }

  public let path: FilePath
  private let files: any FileSystem
  private let time: any TimeSource
  private let logger: Logger
  private let state = LockedValue(State())

  /// Reads the directory, which blocks.
  public init(
    _ path: FilePath, files: any FileSystem = LocalFileSystem(), time: any TimeSource = SystemTime(),
    logger: Logger
  ) throws(FileError) {
    self.path = path
    self.files = files
    self.time = time
    self.logger = logger
    try reload()
  }

  /// nil for an unknown or disabled user.
  public func user(_ name: String) -> FileUser? { state.withLock { $0.users[name] } }

  public func key(of name: String) -> SecretBytes? { user(name)?.key }

  public var count: Int { state.withLock { $0.users.count } }

  // MARK: Connections

  /// Ends the connection when its user may no longer connect.
  public func track(_ connection: HTTPServerConnection) {
    guard let name = connection.security?.preSharedKeyIdentity else { return }
    let id = ObjectIdentifier(connection)
    let isKnown = state.withLock { state in
      state.connections[id] = (name, connection)
      return state.users[name] != nil
    }
    connection.onClose { [weak self] in self?.state.withLock { $0.connections[id] = nil } }
    // The user was removed after the handshake.
    if !isKnown { connection.abort() }
  }

  // MARK: Reading

  /// Reads new and changed files. It blocks: not for an event loop.
  public func reload() throws(FileError) {
    let suffix = FileUser.fileExtension
    let entries: [Disk.DirectoryEntry]
    do throws(FileError) {
      entries = try files.list(path, entriesMaximum: 2 * Self.usersMaximum)
    } catch {
      // The key files have gone with their directory.
      if error.isNotFound { replace([:], [:]) }
      throw error
    }
    let names = entries.map(\.name).filter { $0.hasSuffix(suffix) && !$0.hasPrefix(".") }
      .map { String($0.dropLast(suffix.utf8.count)) }
    var (users, stamps) = state.withLock { ($0.users, $0.stamps) }
    let remaining = Set(names.prefix(Self.usersMaximum))
    if names.count > Self.usersMaximum {
      logger.error(
        "too many identity files", ["path": .describing(path), "maximum": .int(Self.usersMaximum)])
    }
    // A file that was new when it was read has a user but no stamp, and an invalid one a stamp but no user.
    users = users.filter { remaining.contains($0.key) }
    stamps = stamps.filter { remaining.contains($0.key) }
    for name in remaining { read(name, &users[name], &stamps[name]) }
    replace(users, stamps)
  }

  private func read(_ name: String, _ user: inout FileUser?, _ known: inout Stamp?) {
    let file = path / (name + FileUser.fileExtension)
    do throws(FileError) {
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
      if error.isNotFound { (user, known) = (nil, nil) }
    }
  }

  /// An invalid file changes nothing, since it may be written just now.
  private func parse(
    _ name: String, _ content: ByteBuffer, _ file: FilePath, previous: FileUser?
  ) throws(FileError) -> FileUser? {
    do throws(FileUser.ParsingError) {
      let user = try FileUser(name: name, parsing: content)
      return user.isDisabled ? nil : user
    } catch {
      logger.error(
        previous == nil ? "identity ignored" : "identity not reloaded",
        ["path": .describing(file), "cause": .error(error)])
      return previous
    }
  }

  private func replace(_ users: [String: FileUser], _ stamps: [String: Stamp]) {
    let ended = state.withLock { state in
      let changed = state.users.filter { $0.value.key != users[$0.key]?.key }
      (state.users, state.stamps) = (users, stamps)
      return state.connections.values.filter { changed[$0.user] != nil }
    }
    for (user, connection) in ended {
      logger.info("closing connection of a removed user", ["user": .string(user)])
      connection.abort()
    }
  }
}
