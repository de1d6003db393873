import Core
import FileInterface
import FilesProtocol
import Namespace
import Runtime

/// The locks that a client reclaims after a restart of the node.
///
/// It never has more than the node has granted, since a reclaim of more could take a lock from another client. So a lock is
/// added after the node's response, and removed or weakened before the request.
final class HeldLocks: Sendable {
  struct Entry: Sendable {
    var lock: RangeLock
    /// The file through which it was set. Its owner may change it through any other of the inode.
    let file: RemoteFile
  }

  private let entries = LockedValue<[InodeNumber: [Entry]]>([:])

  var all: [Entry] { entries.withLock { Array($0.values.joined()) } }

  func hasLock(on inode: InodeNumber) -> Bool { entries.withLock { $0[inode]?.isEmpty == false } }

  /// Sets a lock, in place of those that the owner has in its range.
  ///
  /// - Returns: false if the response came too late: the locks of the session may have been reclaimed already.
  func set(_ lock: RangeLock, through file: RemoteFile, grantedIn session: NodeSession) -> Bool {
    change(file.inode) { entries in
      if session.isAbandoned { return false }
      entries = entries.removing(lock.range, of: lock.owner) + [Entry(lock: lock, file: file)]
      return true
    }
  }

  /// Sets a shared lock if the owner has locks in all of its range, so that the node cannot refuse it.
  func downgrade(to lock: RangeLock, through file: RemoteFile) -> Bool {
    change(file.inode) { entries in
      guard entries.parts(of: lock.range, lock.owner).allSatisfy({ $0.lock != nil }) else { return false }
      entries = entries.removing(lock.range, of: lock.owner) + [Entry(lock: lock, file: file)]
      return true
    }
  }

  func remove(_ range: Range<UInt64>, of owner: LockOwner, of inode: InodeNumber) {
    change(inode) { $0 = $0.removing(range, of: owner) }
  }

  func removeAll(of file: RemoteFile) { change(file.inode) { $0.removeAll { $0.file === file } } }

  /// The parts of a range in order, with the lock that the owner has there.
  func parts(of range: Range<UInt64>, _ owner: LockOwner, of inode: InodeNumber) -> [Part] {
    entries.withLock { ($0[inode] ?? []).parts(of: range, owner) }
  }

  typealias Part = (range: Range<UInt64>, lock: RangeLock?)

  private func change<Output>(_ inode: InodeNumber, _ body: (inout [Entry]) -> Output) -> Output {
    entries.withLock { all in
      var entries = all.removeValue(forKey: inode) ?? []
      defer { if !entries.isEmpty { all[inode] = entries } }
      return body(&entries)
    }
  }
}

extension [HeldLocks.Entry] {
  /// Without what the owner has in a range; what it has at its sides remains.
  fileprivate func removing(_ range: Range<UInt64>, of owner: LockOwner) -> Self {
    flatMap { entry in
      entry.lock.remainder(unlocking: range, of: owner).map { HeldLocks.Entry(lock: $0, file: entry.file) }
    }
  }

  fileprivate func parts(of range: Range<UInt64>, _ owner: LockOwner) -> [HeldLocks.Part] {
    var parts = [HeldLocks.Part]()
    var start = range.lowerBound
    let held = map(\.lock).filter { $0.owner == owner && $0.range.overlaps(range) }
    for lock in held.sorted(by: { $0.range.lowerBound < $1.range.lowerBound }) {
      let part = lock.range.clamped(to: range)
      if start < part.lowerBound { parts.append((start..<part.lowerBound, nil)) }
      parts.append((part, lock))
      start = part.upperBound
    }
    if start < range.upperBound { parts.append((start..<range.upperBound, nil)) }
    return parts
  }
}
