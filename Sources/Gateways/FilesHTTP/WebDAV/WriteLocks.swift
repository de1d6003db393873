import HTTP
import Runtime
import XML

/// A write lock of WebDAV (RFC 4918 section 7).
struct WriteLock: Sendable {
  let token: String
  let root: ResourcePath
  let isDirectory: Bool
  let isExclusive: Bool
  /// True if it covers everything below its root.
  let isDeep: Bool
  /// The user who may submit the token.
  let user: String
  /// The client's description of itself.
  let owner: XMLNode?
  var expiry: MonotonicInstant

  var href: String { root.href(isDirectory: isDirectory) }
}

/// The write locks of a server, by their roots.
struct WriteLocks: Sendable {
  static let perUserMaximum = 1000
  static let ownerBytesMaximum = 2048
  static let secondsMaximum = 3600

  private var locks: [ResourcePath: [WriteLock]] = [:]

  /// The locks whose scope includes `path`.
  func covering(_ path: ResourcePath, at now: MonotonicInstant) -> [WriteLock] {
    if locks.isEmpty { return [] }
    var (found, ancestor) = (locks[path] ?? [], path)
    while !ancestor.isRoot {
      ancestor = ancestor.parent
      found += locks[ancestor]?.filter(\.isDeep) ?? []
    }
    return found.filter { $0.expiry > now }
  }

  /// The paths of a tree that have locks, possibly expired ones.
  func roots(in tree: ResourcePath) -> [ResourcePath] { locks.keys.filter(tree.contains) }

  mutating func add(_ lock: WriteLock, at now: MonotonicInstant) throws(HTTPError) {
    let all = locks.values.joined().filter { $0.expiry > now }
    locks = Dictionary(grouping: all, by: \.root)
    let overlapping =
      covering(lock.root, at: now) + (lock.isDeep ? all.filter { lock.root.contains($0.root) } : [])
    if let other = overlapping.first(where: { $0.isExclusive || lock.isExclusive }) {
      throw HTTPError(423, condition: "no-conflicting-lock", href: other.href)
    }
    if all.count(where: { $0.user == lock.user }) >= Self.perUserMaximum {
      throw HTTPError(507, code: "too_many_locks", "a user may have \(Self.perUserMaximum) locks")
    }
    locks[lock.root, default: []].append(lock)
  }

  /// Stores the new expiry of a lock, unless it was removed.
  mutating func refresh(_ lock: WriteLock) {
    locks[lock.root] = locks[lock.root]?.map { $0.token == lock.token ? lock : $0 }
  }

  mutating func remove(_ lock: WriteLock) {
    locks[lock.root]?.removeAll { $0.token == lock.token }
    if locks[lock.root]?.isEmpty == true { locks[lock.root] = nil }
  }

  mutating func removeAll(at root: ResourcePath) { locks[root] = nil }
}
