public import Core
public import Namespace
public import Runtime

/// The operations that WebDAV needs beyond those of POSIX. Only clients in the node's own process can use
/// these operations.
public protocol WebDAVOperations: FileOperations {
  var pathLocks: PathLocks { get }
  /// Sets a lock that applies to all clients but `PathLocks.gateway`: their changes in its scope fail with
  /// EBUSY. The lock is in the log, so it outlasts a restart and a change of the leader.
  ///
  /// - Returns: nil if the lock was granted.
  func lock(_ lock: PathLock) async throws(FileOperationError) -> PathLocks.Refusal?
  /// Stores the new expiry of a lock. Returns false if the lock has been removed.
  func refresh(_ lock: PathLock) async throws(FileOperationError) -> Bool
  func unlock(_ locks: [PathLock]) async throws(FileOperationError)
  /// True if a program has a lock of fcntl(2) or flock(2) on a file.
  func hasRangeLocks(_ inode: InodeNumber) -> Bool
  /// Removes a file or an empty directory, or throws `Replacement.renamed` if that could harm the source.
  func remove(_ name: ByteBuffer, in directory: InodeNumber, for replacement: Replacement, as caller: Caller)
    async throws(FileOperationError)
  /// Creates or replaces a file durably with one command, and with the storage policy of `model`.
  func store(_ bytes: ByteBuffer, as file: WholeFile, like model: InodeNumber)
    async throws(FileOperationError) -> FileAttributes
}

/// A write lock of WebDAV (RFC 4918 section 7). It belongs to a path, and so outlasts the replacement of a file.
public struct PathLock: Sendable {
  /// The components of a path, starting at the root directory.
  public typealias Path = [ByteBuffer]

  public let token: String
  public let root: Path
  public let isDirectory: Bool
  public let isExclusive: Bool
  /// True if the lock covers everything below its root.
  public let isDeep: Bool
  /// The user who may submit the token.
  public let user: String
  /// The holder's description of itself, which only the gateway interprets.
  public let owner: ByteBuffer
  public var expiry: MonotonicInstant

  public init(
    token: String, root: Path, isDirectory: Bool, isExclusive: Bool, isDeep: Bool, user: String,
    owner: ByteBuffer = ByteBuffer(), expiry: MonotonicInstant
  ) {
    self.token = token
    self.root = root
    self.user = user
    self.owner = owner
    self.expiry = expiry
    self.isDirectory = isDirectory
    self.isExclusive = isExclusive
    self.isDeep = isDeep
  }
}

/// The path locks of a file system, by their roots.
public struct PathLocks: Sendable {
  public enum Refusal: Sendable {
    case conflict(PathLock)
    /// The user has `perUserMaximum` locks.
    case tooMany
    /// Another client has a file in the scope open for writing, or has a range lock on it.
    case inUse
  }

  public static let perUserMaximum = 1000
  /// The client ID of the WebDAV gateway. Locks do not apply to the gateway, which checks lock tokens itself.
  public static let gateway = UUID(high: 0, low: .max)

  private var locks: [PathLock.Path: [PathLock]] = [:]
  /// The latest expiry of any lock.
  private var lastExpiry = MonotonicInstant(nanoseconds: 0)
  /// An upper bound on the depth of lock roots. It avoids hashing a deep path at each of its levels.
  private var greatestDepth = 0

  public init() {}

  /// False only if no lock is in force, in which case a change does not need to look up its path.
  public func mayBind(at now: @autoclosure () -> MonotonicInstant) -> Bool {
    !locks.isEmpty && lastExpiry > now()
  }

  /// The locks whose scope includes `path`.
  public func covering(_ path: PathLock.Path, at now: MonotonicInstant) -> [PathLock] {
    if locks.isEmpty { return [] }
    var found = locks[path] ?? []
    var ancestor = Array(path.prefix(greatestDepth + 1))
    while ancestor.popLast() != nil { found += locks[ancestor]?.filter(\.isDeep) ?? [] }
    return found.filter { $0.expiry > now }
  }

  /// Returns the locks that protect `path` from a change, in one group for each affected resource. The change
  /// needs one token from each group.
  ///
  /// - Parameter changesName: true if the name is created or removed, which changes its parent and all below
  ///   it.
  public func protecting(_ path: PathLock.Path, changesName: Bool, at now: MonotonicInstant) -> [[PathLock]] {
    var affected = [path]
    if changesName { affected += [Array(path.dropLast())] + locks.keys.filter { $0.starts(with: path) } }
    return affected.map { covering($0, at: now) }.filter { !$0.isEmpty }
  }

  /// Adds a lock and returns nil, or returns the reason why the lock is refused.
  public mutating func add(_ lock: PathLock, at now: MonotonicInstant) -> Refusal? {
    let all = locks.values.joined().filter { $0.expiry > now }
    locks = Dictionary(grouping: all, by: \.root)
    let overlapping =
      covering(lock.root, at: now) + (lock.isDeep ? all.filter { $0.root.starts(with: lock.root) } : [])
    if let other = overlapping.first(where: { $0.isExclusive || lock.isExclusive }) {
      return .conflict(other)
    }
    if all.count(where: { $0.user == lock.user }) >= Self.perUserMaximum { return .tooMany }
    insert(lock)
    return nil
  }

  /// Adds a lock that has been granted before.
  public mutating func insert(_ lock: PathLock) {
    locks[lock.root, default: []].append(lock)
    greatestDepth = max(greatestDepth, lock.root.count)
    lastExpiry = max(lastExpiry, lock.expiry)
  }

  /// Stores the new expiry of a lock, unless it was removed.
  public mutating func refresh(_ lock: PathLock) {
    locks[lock.root] = locks[lock.root]?.map { $0.token == lock.token ? lock : $0 }
    lastExpiry = max(lastExpiry, lock.expiry)
  }

  public mutating func remove(_ lock: PathLock) {
    locks[lock.root]?.removeAll { $0.token == lock.token }
    if locks[lock.root]?.isEmpty == true { locks[lock.root] = nil }
  }

  /// The locks whose root is a path, or is below that path.
  public func all(in tree: PathLock.Path) -> [PathLock] {
    locks.filter { $0.key.starts(with: tree) }.flatMap(\.value)
  }
}
