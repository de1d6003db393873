public import Core
import Crypto
import Disk
import Observability

/// A node's knowledge of whether its log is complete. A disk can lose synced records without leaving a trace.
public enum LogStanding: Hashable, Sendable {
  /// The log only claims to be complete, because the machine has crashed or the node has found a loss. Only
  /// another node can confirm that the log is complete.
  case claim
  /// The log was complete when the last process ended, and the value in etcd had this version. That counts only for as long as the
  /// version stays the same, since the whole directory may be an old copy.
  case remembered(version: UInt64)
  /// This process has seen that the log has every record that an active leader had.
  case confirmed
}

/// The record that a process leaves for the next process, to show that the log is complete and where its
/// partitions end.
///
/// docs/reference/formats/log-directory.md describes the format.
public struct StandingMark: Equatable {
  static let entryBytes = 16
  static let bytesMaximum = 16 << 20

  /// The hash of the replica's id and epoch.
  var owner: UInt64 = 0
  /// The version of the leadership value in etcd; 0 if the standing is `claim`.
  var version: UInt64 = 0
  /// The ends of the partitions. An entry with the end 0 is free.
  var entries: [Entry] = []

  struct Entry: Equatable {
    /// The hash of the name of the partition's directory.
    var partition: UInt64
    var end: UInt64
  }

  static func hash(_ text: String) -> UInt64 {
    var prefix: UInt64 = 0
    withUnsafeMutableBytes(of: &prefix) { SHA256.hash(ByteBuffer(text)).copyPrefix(to: $0) }
    return UInt64(bigEndian: prefix)
  }

  static func encode(_ first: UInt64, _ second: UInt64) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: entryBytes)
    bytes.append(bigEndian: first)
    bytes.append(bigEndian: second)
    return bytes
  }

  /// - Parameter withChecksum: false for the mark in memory, whose entries change one by one.
  public func encoded(withChecksum: Bool) -> ByteBuffer {
    var bytes = Self.encode(owner, version)
    for entry in entries { bytes.append(Self.encode(entry.partition, entry.end)) }
    if withChecksum { bytes.append(bigEndian: bytes.withReadableBytes { CRC32C.checksum(of: $0) }) }
    return bytes
  }

  /// True if a log with the mark `present` still has all that this mark promises.
  func holds(for present: StandingMark) -> Bool {
    let ends = Dictionary(present.entries.map { ($0.partition, $0.end) }, uniquingKeysWith: max)
    return owner == present.owner && version > 0 && entries.allSatisfy { ends[$0.partition] ?? 0 >= $0.end }
  }
}

extension StandingMark {
  public init?(parsing bytes: ByteBuffer, withChecksum: Bool) {
    let pairs = bytes.withReadableBytes { memory in
      func word(_ index: Int) -> UInt64 {
        UInt64(bigEndian: memory.loadUnaligned(fromByteOffset: index * 8, as: UInt64.self))
      }
      return (0..<memory.count / Self.entryBytes).map { (word(2 * $0), word(2 * $0 + 1)) }
    }
    guard let (owner, version) = pairs.first else { return nil }
    self.init(
      owner: owner, version: version, entries: pairs.dropFirst().map { Entry(partition: $0, end: $1) })
    // A mark has only one encoding, so this comparison also verifies the checksum.
    if encoded(withChecksum: withChecksum) != bytes { return nil }
  }
}

/// Keeps the `LogStanding` of a log, and passes it on to the next process.
///
/// The mark is kept in the machine's memory, where each new end is recorded before the node acknowledges that
/// end. The mark thus outlasts a kill, and no fault of the disk can turn it back. A clean stop also writes
/// the mark to the disk, where it outlasts a reboot.
struct StandingKeeper {
  private static let nameInMemory = "log-standing"

  private(set) var standing = LogStanding.claim
  private(set) var doubts = 0
  /// True from the loss of write-ahead entries until the log is known to be complete again.
  var mayLackRecords = false
  private var knownVersion: UInt64 = 0
  private var mark = StandingMark()
  private var places: [PartitionID: Int] = [:]
  private var freePlaces: [Int] = []
  private var memory: (file: File, logger: Logger)?

  /// The bytes for the file `clean-shutdown`; nil if the standing is `claim`.
  var markForDisk: ByteBuffer? { standing == .claim ? nil : mark.encoded(withChecksum: true) }

  /// Takes over from the last process, once all partitions have noted their ends. It blocks.
  mutating func resume(
    _ record: ReplicaRecord, in log: FilePath, memory directory: FilePath?, files: any FileSystem,
    logger: Logger
  ) throws(FileError) {
    func take(_ path: FilePath?, withChecksum: Bool) throws(FileError) -> StandingMark? {
      guard let path, try files.exists(path) else { return nil }
      // A mark that cannot be read counts as missing, so the standing stays `claim`.
      let bytes = try? files.contents(of: path, bytesMaximum: StandingMark.bytesMaximum)
      try files.removeDurably(path)
      return bytes.flatMap { StandingMark(parsing: $0, withChecksum: withChecksum) }
    }
    let path = directory.map { $0 / Self.nameInMemory }
    let onDisk = try take(log / SegmentDirectory.cleanShutdownName, withChecksum: true)
    note(record)
    if let last = try take(path, withChecksum: false) ?? onDisk, last.holds(for: mark) {
      set(.remembered(version: last.version), asOf: 0)
    }
    guard let path else { return }
    do {
      // A mark must not appear under its name unless it is whole and will be kept up to date.
      let (file, temporary) = try files.createTemporaryFile(in: path.parent, for: path.name)
      try file.write(mark.encoded(withChecksum: false), at: 0)
      try files.rename(temporary, to: path)
      memory = (file, logger)
    } catch {
      logger.warning("keeping the log's standing in memory failed", ["cause": .error(error)])
    }
  }

  /// Sets the standing, unless `doubts` has changed.
  mutating func set(_ standing: LogStanding, asOf doubts: Int) {
    if doubts == self.doubts { self.standing = standing }
    if self.standing != .claim { mayLackRecords = false }
    note(version: knownVersion)
  }

  mutating func doubt() {
    doubts += 1
    set(.claim, asOf: doubts)
  }

  mutating func note(version: UInt64) {
    knownVersion = version
    let promised: UInt64 =
      switch standing {
      case .claim: 0
      case .remembered(let version): version
      case .confirmed: version
      }
    if exchange(&mark.version, with: promised) != promised { write(mark.owner, mark.version, at: 0) }
  }

  mutating func note(_ record: ReplicaRecord) {
    mark.owner = StandingMark.hash("\(record.replica) \(record.epoch)")
    write(mark.owner, mark.version, at: 0)
  }

  /// - Parameter end: the end of the synced records; 0 for a partition that is deleted.
  mutating func note(end: Int64, of partition: PartitionID) {
    guard let place = places[partition] ?? (end > 0 ? add(partition) : nil) else { return }
    mark.entries[place].end = UInt64(end)
    write(mark.entries[place].partition, UInt64(end), at: 1 + place)
    guard end == 0 else { return }
    places[partition] = nil
    freePlaces.append(place)
  }

  private mutating func add(_ partition: PartitionID) -> Int {
    let entry = StandingMark.Entry(partition: StandingMark.hash(partition.directoryName), end: 0)
    let place = freePlaces.popLast() ?? mark.entries.count
    if place == mark.entries.count { mark.entries.append(entry) } else { mark.entries[place] = entry }
    places[partition] = place
    return place
  }

  private mutating func write(_ first: UInt64, _ second: UInt64, at index: Int) {
    guard let (file, logger) = memory else { return }
    do { try file.write(StandingMark.encode(first, second), at: index * StandingMark.entryBytes) } catch {
      // The memory is full. An incomplete mark would vouch for a log that has lost records.
      memory = nil
      logger.warning("keeping the log's standing in memory failed", ["cause": .error(error)])
      do { try file.truncate(to: 0) } catch {
        logger.error("withdrawing the log's standing failed", ["cause": .error(error)])
      }
    }
  }
}
