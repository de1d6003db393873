import Core
import FileInterface
import Namespace
import Runtime

/// The leases of directories and the reserved inode numbers: a state machine without I/O, which `FileService` drives.
///
/// A directory has at most one lease. The log knows only which mounts have leases, so after a start each of these mounts counts as
/// the holder of all directories, until the mount has stored its files or its time is over.
struct LeaseTable {
  /// The identity of a mount, which stays the same across its sessions.
  struct Holder: Hashable {
    /// The UUID version that distinguishes lease records from lock holders in the log.
    static let version = 8
    let number: UInt64
    /// False for a mount that ends with the process, and so needs no record.
    let isRemote: Bool

    init(_ id: UUID, isRemote: Bool) {
      number = id.high & ~0xf000 | UInt64(Self.version) << 12
      self.isRemote = isRemote
    }
  }

  struct Lease: Hashable {
    let holder: Holder
    var client = UUID.zero
    var serial: UInt64 = 0
    let block: UInt64
    let end: MonotonicInstant
  }

  /// The way in which a request uses an inode.
  enum Use: Equatable {
    /// Lists the directory, looks up a name that is not in it, or removes a name.
    case visit
    case addName
    case changeAttributes
    /// Removes or moves the inode. A mount knows only the name, so its own lease is recalled too.
    case remove
    /// Stores a file that has a reserved number.
    case store(InodeNumber)
  }

  /// The time for which the kernel of a mount caches that a name does not exist.
  static let visitLifetime = Duration.seconds(60)
  private static let entriesMaximum = 16_384

  private var leases: [InodeNumber: Lease] = [:]
  private var recalled: Set<InodeNumber> = []
  /// The leases that were granted before the node started. Their directories are unknown.
  private var inherited: [Lease] = []
  private var blocks: [Holder: [UInt64]] = [:]
  /// The last client that has used the names of a directory, and the time until which an earlier client prevents a lease.
  private var visits: [InodeNumber: (client: UUID?, end: MonotonicInstant, othersEnd: MonotonicInstant)] = [:]

  init(records: [UUID] = [], end: MonotonicInstant = .never) {
    inherited = records.map { Lease(holder: Holder($0, isRemote: true), block: $0.low, end: end) }
    for lease in inherited { reserve(lease.block, for: lease.holder) }
  }

  var isEmpty: Bool { leases.isEmpty && inherited.isEmpty }

  /// The lease records that must be in the log before a mount learns of its lease.
  var records: Set<UUID> {
    Set(
      (inherited + leases.values).lazy.filter(\.holder.isRemote).map {
        UUID(high: $0.holder.number, low: $0.block)
      })
  }

  func lease(of directory: InodeNumber, at now: MonotonicInstant) -> Lease? {
    leases[directory].flatMap { now < $0.end ? $0 : nil }
  }

  mutating func expire(at now: MonotonicInstant) {
    inherited.removeAll { $0.end <= now }
    remove { $0.end <= now }
  }

  mutating func remove(where isOver: (Lease) -> Bool) {
    leases = leases.filter { !isOver($0.value) }
    recalled.formIntersection(leases.keys)
  }

  // MARK: Numbers

  mutating func reserve(_ block: UInt64, for holder: Holder) {
    if blocks.count >= 2 * Self.entriesMaximum {
      let active = Set((inherited + leases.values).map(\.holder))
      blocks = blocks.filter { active.contains($0.key) }
    }
    // The table keeps far more blocks than a mount can use up during a lease.
    blocks[holder] = [block] + blocks[holder, default: []].prefix(255)
  }

  func hasReserved(block: UInt64, for holder: Holder) -> Bool { blocks[holder]?.contains(block) == true }

  func hasReserved(_ inode: InodeNumber, for holder: Holder) -> Bool {
    blocks[holder]?.contains { inode.rawValue &- $0 < DirectoryLease.numbersPerBlock } == true
  }

  // MARK: Granting

  /// The root is never leased, since a mount that hangs would stop all clients.
  func mayGrant(_ directory: InodeNumber, to client: UUID, at now: MonotonicInstant) -> Bool {
    if directory == .root || leases.count >= Self.entriesMaximum { return false }
    if inherited.contains(where: { now < $0.end }) { return false }
    if let lease = lease(of: directory, at: now), lease.client != client || recalled.contains(directory) {
      return false
    }
    guard let visit = visits[directory] else { return true }
    return (visit.client == client ? visit.othersEnd : visit.end) <= now
  }

  mutating func grant(_ lease: Lease, of directory: InodeNumber, at now: MonotonicInstant) -> Bool {
    guard mayGrant(directory, to: lease.client, at: now) else { return false }
    leases[directory] = lease
    recalled.remove(directory)
    return true
  }

  // MARK: Recalling

  /// Recalls the leases that conflict with a request, and returns the leases that the request must wait for.
  mutating func admit(_ use: Use, of inode: InodeNumber, by client: UUID?, at now: MonotonicInstant)
    -> [Lease]
  {
    if inode == .root { return [] }
    var lease = lease(of: inode, at: now)
    var earlier = inherited.filter { now < $0.end }
    if case .store(let file) = use {
      if let holder = lease?.holder, hasReserved(file, for: holder) { lease = nil }
      earlier = []
    }
    if use == .visit { earlier = [] }
    if use != .remove && lease?.client == client { lease = nil }
    if lease != nil || use == .visit || use == .addName { noteVisit(of: inode, by: client, at: now) }
    guard let lease else { return earlier }
    recalled.insert(inode)
    return earlier + [lease]
  }

  private mutating func noteVisit(of directory: InodeNumber, by client: UUID?, at now: MonotonicInstant) {
    if visits.count >= Self.entriesMaximum { visits = [:] }
    let othersEnd = visits[directory].map { $0.client == client ? $0.othersEnd : $0.end } ?? now
    visits[directory] = (client, now.advanced(by: Self.visitLifetime), othersEnd)
  }

  mutating func recallAll() -> [Lease] {
    recalled = Set(leases.keys)
    return inherited + leases.values
  }

  /// Returns true while any lease in `awaited` has not been given back.
  func awaits(_ awaited: Set<Lease>) -> Bool {
    !awaited.isDisjoint(with: inherited + recalled.compactMap { leases[$0] })
  }

  mutating func keep(_ kept: Set<UInt64>, through last: UInt64, of holder: Holder) {
    if kept.isEmpty { inherited.removeAll { $0.holder == holder } }
    remove { $0.holder == holder && $0.serial <= last && !kept.contains($0.serial) }
  }

  func recalls(of holder: Holder, keeping kept: [UInt64]) -> [UInt64] {
    if inherited.contains(where: { $0.holder == holder }) { return kept }
    return recalled.compactMap { leases[$0] }.filter { $0.holder == holder }.map(\.serial)
  }
}
