public import Disk
public import Runtime

/// A directory for chunks, usually the root of a disk's file system.
public struct DiskConfiguration: Hashable, Sendable {
  public var number: DiskNumber
  /// The human-readable name, which the disk's marker file repeats.
  public var id: String
  public var path: FilePath
  /// Space that new chunks leave free.
  public var minFreeBytes: UInt64
  /// The node and failure domain of the disk, or nil outside a cluster.
  public var site: DiskSite?

  public static let minFreeBytesDefault: UInt64 = 1 << 30

  public init(
    number: DiskNumber, id: String, path: FilePath, minFreeBytes: UInt64 = minFreeBytesDefault
  ) {
    self.number = number
    self.id = id
    self.path = path
    self.minFreeBytes = minFreeBytes
  }
}

public struct DiskMonitoringPolicy: Hashable, Sendable {
  public var checkInterval = Duration.seconds(30)
  /// The number of consecutive failed checks after which a disk is offline.
  public var failureThreshold = 3
  /// The usage above which a disk is reported as nearly full.
  public var spaceAlertPercent = 90.0
  /// The time without progress after which a call stalls its disk.
  public var deadline = Duration.seconds(6)
  /// The time after which a read is late, and parity is read instead. That alone does not stall the disk.
  public var readDeadline = Duration.seconds(1)
  /// The deadline of a sync, which may have gigabytes to write.
  public var syncDeadline = Duration.seconds(120)
  /// The time after which a small write beside a sync tests whether the disk makes progress.
  public var probeDelay = Duration.seconds(2)
  /// The number of removal calls that a stalled disk queues for later. Further chunks stay as orphans.
  public var deferredCallsMaximum = 4096

  public init() {}
}

/// The condition of a disk, which decides how it is used.
public enum DiskState: String, Hashable, Sendable {
  /// Chunks are neither written nor read, except as a last resort.
  case offline
  /// A chunk could not be read or written, or a check failed. Chunks are read, and not written before a check succeeds.
  /// Also the state of a disk while it is stalled.
  case suspect
  /// The disk is back after it was offline. Chunks are read, and not written before they are known to be intact.
  case validating
  case online
}

/// A disk with its state and space.
public struct DiskInfo: Hashable, Sendable {
  public internal(set) var configuration: DiskConfiguration
  /// The state by the results of calls and checks.
  var checkedState = DiskState.offline
  /// True while a call makes no progress past its deadline. Chunks are read only if the other disks do not
  /// suffice.
  public internal(set) var isStalled = false
  /// True while the disk is offline because its node cannot be reached.
  var isUnreachable = false
  /// True while this disk is drained for its retirement, as opposed to a drain of its whole node.
  public internal(set) var isRetiring = false
  public internal(set) var totalBytes: UInt64 = 0
  public internal(set) var availableBytes: UInt64 = 0
  /// The number of free inodes, or nil if the file system does not limit inodes.
  public internal(set) var availableInodes: UInt64?
  /// The device of its file system, which other disks may share; nil while it is not known.
  public internal(set) var device: UInt64?
  public internal(set) var consecutiveFailures = 0
  public internal(set) var lastChecked: Timestamp?
  var failure: String?
  /// True once the disk was online: it may then hold chunks that changed while it was offline.
  var wasOnline = false
  /// True from the time when a disk goes offline until it passes a validation.
  var needsValidation = false

  public init(_ configuration: DiskConfiguration) { self.configuration = configuration }

  public var state: DiskState { isStalled && checkedState == .online ? .suspect : checkedState }
  public var lastError: String? { isStalled ? "it does not respond" : failure }
  public var number: DiskNumber { configuration.number }
  public var id: String { configuration.id }
  public var node: String? { configuration.site?.node }
  public var usedBytes: UInt64 { totalBytes - min(totalBytes, availableBytes) }
  public var usagePercent: Double {
    totalBytes == 0 ? 0 : Double(usedBytes) / Double(totalBytes) * 100
  }
  /// True while the disk's chunks are moved to other disks, and it gets no new chunks.
  public var isDraining: Bool { isRetiring || configuration.site?.isDraining == true }
  public var takesWrites: Bool { state == .online && !isDraining }
  /// True if the disk is in use and has no space for a long chunk.
  public var isFull: Bool { isFull(for: 0) }

  /// Like `isFull`, but also true if the disk has no space for the whole content of a stripe, since one chunk
  /// may hold all of it.
  public func isFull(for contentBytes: Int) -> Bool {
    takesWrites && !hasSpace(for: max(1 << 20, contentBytes + ChunkHeader.bytesMaximum))
  }

  /// Returns whether a chunk file of this length may be written without using the reserved space.
  func hasSpace(for bytes: Int) -> Bool {
    availableBytes >= UInt64(bytes) && availableBytes - UInt64(bytes) >= configuration.minFreeBytes
      && usableInodes != 0
  }

  /// Inodes that chunks leave free, for their folders and for the other files of a disk.
  private static let reservedInodes: UInt64 = 16

  var usableInodes: UInt64? { availableInodes.map { $0 - min($0, Self.reservedInodes) } }

  public func usableBytes(of bytes: UInt64) -> UInt64 { bytes - min(bytes, configuration.minFreeBytes) }

  public func sharesFileSystem(with other: DiskInfo) -> Bool {
    number == other.number || device != nil && device == other.device && node == other.node
  }

  /// Counts a new file, or a chunk in a pack.
  mutating func use(_ bytes: Int, isPacked: Bool = false) {
    availableBytes -= min(availableBytes, UInt64(bytes))
    if !isPacked { availableInodes = availableInodes.map { $0 - min($0, 1) } }
  }
}

/// A change of a disk's state, which is reported to operators and to repairs.
public struct DiskChange: Hashable, Sendable {
  public let disk: DiskNumber
  public let id: String
  public let from: DiskState
  public let to: DiskState
  public let reason: String?
}

/// Totals of all disks.
public struct DiskStatistics: Hashable, Sendable {
  public var totalBytes: UInt64 = 0
  public var availableBytes: UInt64 = 0
  public var online = 0
  public var offline = 0
  /// Disks with a usage above the alert threshold.
  public var nearlyFull: [DiskNumber] = []
}

/// The states of all disks. It does no I/O: the caller checks disks and reports the results.
public struct DiskMonitor: Sendable {
  public let policy: DiskMonitoringPolicy
  /// The disks in the order of their numbers.
  public private(set) var disks: [DiskInfo] = []

  public init(
    _ disks: [DiskConfiguration], policy: DiskMonitoringPolicy = DiskMonitoringPolicy()
  ) throws(DiskError) {
    self.policy = policy
    if policy.failureThreshold < 1 { throw .invalidConfiguration("the failure threshold is at least 1") }
    for disk in disks { try add(disk) }
  }

  public subscript(number: DiskNumber) -> DiskInfo? { index(of: number).map { disks[$0] } }

  private func index(of number: DiskNumber) -> Int? { disks.firstIndex { $0.number == number } }

  // MARK: Configuration

  /// Adds a disk, which is offline until a check succeeds.
  public mutating func add(_ disk: DiskConfiguration) throws(DiskError) {
    if disks.contains(where: { $0.number == disk.number }) {
      throw .invalidConfiguration("two disks have the number \(disk.number)")
    }
    if disks.contains(where: { $0.id == disk.id }) {
      throw .invalidConfiguration("two disks have the id \(disk.id)")
    }
    if disks.contains(where: { $0.configuration.path == disk.path }) {
      throw .invalidConfiguration("two disks have the path \(disk.path)")
    }
    disks.insert(DiskInfo(disk), at: disks.firstIndex { $0.number > disk.number } ?? disks.endIndex)
  }

  /// Replaces the disks, and keeps the states of the disks that remain. A new disk is suspect, so that reads
  /// wait for its node.
  mutating func setDisks(_ configurations: [DiskConfiguration]) {
    disks = configurations.sorted { $0.number < $1.number }.map { configuration in
      var disk = self[configuration.number] ?? DiskInfo(configuration)
      if self[configuration.number] == nil { disk.checkedState = .suspect }
      disk.configuration = configuration
      return disk
    }
  }

  public mutating func remove(_ number: DiskNumber) throws(DiskError) {
    guard let index = index(of: number) else { throw .notFound(number) }
    disks.remove(at: index)
  }

  public mutating func setDraining(_ number: DiskNumber, _ isDraining: Bool) {
    if let index = index(of: number) { disks[index].isRetiring = isDraining }
  }

  // MARK: Events

  /// Records a successful check. A disk that was offline before needs a validation, unless it is new.
  public mutating func checkSucceeded(
    _ number: DiskNumber, totalBytes: UInt64, availableBytes: UInt64, availableInodes: UInt64? = nil,
    device: UInt64? = nil, at time: Timestamp
  ) -> DiskChange? {
    guard let index = index(of: number) else { return nil }
    disks[index].totalBytes = totalBytes
    disks[index].availableBytes = availableBytes
    disks[index].availableInodes = availableInodes
    disks[index].device = device
    disks[index].lastChecked = time
    disks[index].consecutiveFailures = 0
    switch disks[index].checkedState {
    case .online, .validating: return nil
    case .suspect, .offline:
      return change(index, to: disks[index].needsValidation ? .validating : .online, nil)
    }
  }

  public mutating func checkFailed(
    _ number: DiskNumber, reason: String, at time: Timestamp
  ) -> DiskChange? {
    guard let index = index(of: number) else { return nil }
    disks[index].lastChecked = time
    disks[index].consecutiveFailures += 1
    disks[index].failure = reason
    let isOffline =
      disks[index].state == .offline || disks[index].consecutiveFailures >= policy.failureThreshold
    return change(index, to: isOffline ? .offline : .suspect, reason)
  }

  /// Records that a chunk could not be written or read because of the disk, which is then to be checked.
  public mutating func accessFailed(_ number: DiskNumber, reason: String) -> DiskChange? {
    guard let index = index(of: number) else { return nil }
    disks[index].failure = reason
    return disks[index].state == .offline ? nil : change(index, to: .suspect, reason)
  }

  /// Records that a disk has stalled, or responds again.
  public mutating func setStalled(_ number: DiskNumber, _ isStalled: Bool) -> DiskChange? {
    guard let index = index(of: number) else { return nil }
    let before = disks[index].state
    disks[index].isStalled = isStalled
    disks[index].isUnreachable = false
    return change(index, from: before)
  }

  /// Takes a disk offline whose node has been unreachable for so long that no call should wait for it.
  mutating func setUnreachable(_ number: DiskNumber, reason: String) -> DiskChange? {
    guard let index = index(of: number) else { return nil }
    let before = disks[index].state
    disks[index].isStalled = false
    disks[index].isUnreachable = true
    _ = change(index, to: .offline, reason)
    return change(index, from: before)
  }

  /// Records that a disk had no space. It gets no chunks until the next check.
  public mutating func wasFull(_ number: DiskNumber) {
    if let index = index(of: number) { disks[index].availableBytes = 0 }
  }

  /// Counts a new file, so that a disk does not overfill between two checks.
  public mutating func used(_ bytes: Int, on number: DiskNumber, isPacked: Bool = false) {
    guard let disk = self[number] else { return }
    for index in disks.indices where disks[index].sharesFileSystem(with: disk) {
      disks[index].use(bytes, isPacked: isPacked)
    }
  }

  /// Records the result of a validation.
  ///
  /// - Parameter failure: nil if the disk may take writes again.
  public mutating func validated(_ number: DiskNumber, failure: String?) -> DiskChange? {
    guard let index = index(of: number), disks[index].state == .validating else { return nil }
    return change(index, to: failure == nil ? .online : .offline, failure)
  }

  private mutating func change(_ index: Int, to state: DiskState, _ reason: String?) -> DiskChange? {
    let before = disks[index].state
    disks[index].checkedState = state
    disks[index].failure = reason
    if state == .online {
      disks[index].wasOnline = true
      disks[index].needsValidation = false
    }
    if state == .offline { disks[index].needsValidation = disks[index].wasOnline }
    return change(index, from: before)
  }

  private func change(_ index: Int, from before: DiskState) -> DiskChange? {
    let disk = disks[index]
    guard before != disk.state else { return nil }
    return DiskChange(disk: disk.number, id: disk.id, from: before, to: disk.state, reason: disk.lastError)
  }

  public var statistics: DiskStatistics {
    var statistics = DiskStatistics()
    for disk in disks {
      if disk.state != .offline {
        statistics.totalBytes += disk.totalBytes
        statistics.availableBytes += disk.availableBytes
      }
      if disk.state == .offline { statistics.offline += 1 } else { statistics.online += 1 }
      if disk.usagePercent > policy.spaceAlertPercent { statistics.nearlyFull.append(disk.number) }
    }
    return statistics
  }
}

/// An error of the configuration or use of a disk.
public enum DiskError: Error, Hashable, Sendable {
  case invalidConfiguration(String)
  case notFound(DiskNumber)
  case offline(DiskNumber, reason: String?)
  /// The disk has not responded in time, see `Patience`.
  case stalled(DiskNumber)
  /// The path of the disk leads to another directory than when the disk was opened.
  case remounted(DiskNumber)
}

extension DiskError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .invalidConfiguration(let reason): reason
    case .notFound(let disk): "there is no disk \(disk)"
    case .offline(let disk, let reason): "disk \(disk) is offline" + (reason.map { ": \($0)" } ?? "")
    case .stalled(let disk): "disk \(disk) does not respond"
    case .remounted(let disk): "disk \(disk) was mounted again, or replaced"
    }
  }
}
