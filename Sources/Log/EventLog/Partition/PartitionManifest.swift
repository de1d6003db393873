public import Core
public import Disk
import Runtime

/// The file `manifest`, which records what a partition's directory must contain, so that missing or misplaced
/// files are noticed. The file is text, and its last line is the checksum of the other lines.
///
/// A start that finds no valid manifest writes a new manifest from the directory as it is.
public struct PartitionManifest: Hashable, Sendable {
  /// The index of the partition. All partitions of a topic have the same topic id.
  var partition: Int
  /// The base offset before which segments may be missing. Retention raises this offset before it deletes
  /// segments.
  var firstSegment: Int64
  /// The offset before which segments may have gaps, whatever the topic's settings are now. Compaction raises
  /// this offset before it replaces segments.
  var compactedEnd: Int64
  /// The checksum of the aborted transactions in the `.txnindex` files, from `firstSegment` on.
  var abortedChecksum: UInt32

  /// The format version of the whole log, including its events, the tables that are built from them, and the content that they name.
  public static let version = 4
  /// The versions that this release opens. Release 0.1.0 has written version 3.
  public static let readableVersions = 3...version

  private static let title = "varve partition manifest "
  /// A read limit above the size of any valid file.
  private static let bytesMaximum = 1024

  public var text: String { text(version: Self.version) }

  public func text(version: Int) -> String {
    let body = """
      \(Self.title)\(version)
      partition \(partition)
      first_segment \(firstSegment)
      compacted_end \(compactedEnd)
      aborted_crc32c \(abortedChecksum)

      """
    return Self.sealed(body)
  }

  private static func sealed(_ body: String) -> String {
    body + TextLines.checksumLine(of: body)
  }

  /// The version in the first intact manifest of a log; nil if no manifest is intact.
  ///
  /// A file that is missing, unreadable or damaged says nothing about the format. Opening the log repairs or reports such a file.
  public static func version(ofLog log: FilePath, files: any FileSystem) -> Int? {
    func read(_ id: PartitionID) -> Int? {
      let path = log / id.directoryName / SegmentDirectory.manifestName
      return (try? files.contents(of: path, bytesMaximum: bytesMaximum)).flatMap { version(in: $0) }
    }
    if let found = read(PartitionID(.metadata, 0)) { return found }
    for entry in (try? files.list(log)) ?? [] {
      if let found = PartitionID(directoryName: entry.name).flatMap(read) { return found }
    }
    return nil
  }

  /// Reads the format version from a manifest; nil unless the checksum matches. The first and the last line
  /// have the same form in all versions.
  public static func version(in bytes: ByteBuffer) -> Int? {
    guard let text = String(validating: bytes), text.hasPrefix(title) else { return nil }
    let lines = text.split(separator: "\n")
    guard sealed(lines.dropLast().map { "\($0)\n" }.joined()) == text else { return nil }
    return Int(lines[0].dropFirst(title.count))
  }

  /// Raises the version in all manifests of a log, before this release writes anything that an older release would misread.
  static func upgrade(log: FilePath, files: any FileSystem) throws(FileError) {
    guard let found = version(ofLog: log, files: files), found < version else { return }
    let partitions = try files.list(log).compactMap { PartitionID(directoryName: $0.name) }
    // The manifest of the topic list is read first, so it changes last, and an interrupted upgrade is repeated.
    for id in partitions.filter({ $0.topic != .metadata }) + [PartitionID(.metadata, 0)] {
      let path = log / id.directoryName / SegmentDirectory.manifestName
      // Opening the log repairs or reports a manifest that cannot be read.
      guard let bytes = try? files.contents(of: path, bytesMaximum: bytesMaximum),
        version(in: bytes) != version,
        let manifest = PartitionManifest(parsing: bytes)
      else { continue }
      try files.replace(atomically: path, with: ByteBuffer(manifest.text))
    }
  }

  /// Reads a partition's manifest; nil if the file is missing or invalid.
  static func read(_ directory: SegmentDirectory) throws(FileError) -> PartitionManifest? {
    do {
      return PartitionManifest(
        parsing: try directory.files.contents(of: directory.manifest, bytesMaximum: bytesMaximum))
    } catch .fileTooLarge {
      return nil
    } catch {
      if error.isNotFound { return nil }
      throw error
    }
  }

  func store(in directory: SegmentDirectory) throws(FileError) {
    try directory.files.replace(atomically: directory.manifest, with: ByteBuffer(text))
  }

  /// True if the checksum of the aborted transactions matches the manifest.
  func confirms(_ aborted: AbortedTransactions) -> Bool {
    aborted.checksum(from: firstSegment) == abortedChecksum
  }

  /// The offsets that are missing if the first segment begins at `base`; nil if no offsets are missing.
  func missing(before base: Int64, logStart: OffsetFileContent) -> Range<Int64>? {
    Self.missing(from: firstSegment, before: base, logStart: logStart)
  }

  static func missing(from firstSegment: Int64, before base: Int64, logStart: OffsetFileContent) -> Range<
    Int64
  >? {
    var first = firstSegment
    if case .offset(let start) = logStart { first = max(first, start) }
    return first < base ? first..<base : nil
  }

  /// Throws if the manifest belongs to another partition than the directory's name says.
  func requirePlace(_ directory: SegmentDirectory) throws(LogError) {
    if partition == directory.partition.index { return }
    throw .malformedFile(
      path: directory.path,
      reason: "has the records of partition \(partition). \(TopicDirectories.renamingAdvice)")
  }
}

extension PartitionManifest {
  /// Parses the format of `text`; nil for anything else.
  public init?(parsing bytes: ByteBuffer) {
    guard let text = String(validating: bytes) else { return nil }
    let values = text.split(separator: "\n").dropFirst().compactMap { $0.split(separator: " ").last }
    guard values.count == 5, let partition: Int = TextLines.number(values[0]),
      partition <= Int32.max, let first: Int64 = TextLines.number(values[1]),
      let compactedEnd: Int64 = TextLines.number(values[2]),
      let checksum: UInt32 = TextLines.number(values[3])
    else { return nil }
    self.init(
      partition: partition, firstSegment: first, compactedEnd: compactedEnd, abortedChecksum: checksum)
    // A manifest has only one encoding, so this comparison also verifies the checksum.
    guard Self.readableVersions.contains(where: { self.text(version: $0) == text }) else { return nil }
  }
}

extension SegmentTable {
  /// Changes the manifest durably, if a valid manifest exists. The file is written even if it stays the same,
  /// because the sync of an earlier attempt may have failed.
  private func updateManifest(_ change: (inout PartitionManifest) throws(FileError) -> Void) throws(FileError)
  {
    guard var manifest = try PartitionManifest.read(directory) else { return }
    try change(&manifest)
    try manifest.store(in: directory)
  }

  /// Writes the aborted transactions that end in the last segment, which begins at `base`.
  func storeAbortedTransactions(since base: Int64) throws(FileError) {
    try manifestLock.withLock { _ throws(FileError) in
      let aborted = abortedTransactions
      let entries = aborted.entries(from: base)
      if entries.isEmpty { return }
      try AbortedTransactionFiles(directory: directory).write(entries, base: base)
      try updateManifest { $0.abortedChecksum = aborted.checksum(from: $0.firstSegment) }
    }
  }

  /// Allows gaps in the segments before `end`.
  func announceCompaction(before end: Int64) throws(FileError) {
    try manifestLock.withLock { _ throws(FileError) in
      try updateManifest { $0.compactedEnd = max($0.compactedEnd, end) }
    }
  }

  /// Allows the segments before `base` to be missing.
  func announceDeletion(before base: Int64) throws(FileError) {
    try Fingerprints.add(to: directory) { Fingerprints.Entry(kind: .firstSegment, offset: base) }
    try manifestLock.withLock { _ throws(FileError) in
      do throws(FileError) {
        try updateManifest { manifest throws(FileError) in
          // The checksum is updated only if it matched before, or damaged `.txnindex` files would become
          // valid.
          let stored = try AbortedTransactionFiles(directory: directory).readAll()
          let isConfirmed = manifest.confirms(stored)
          manifest.firstSegment = max(manifest.firstSegment, base)
          if isConfirmed { manifest.abortedChecksum = stored.checksum(from: manifest.firstSegment) }
        }
      } catch {
        // Deleting segments is the remedy for a full disk, so it must not need space.
        guard error.isOutOfSpace else { throw error }
        try directory.files.removeDurably(directory.manifest)
      }
    }
  }
}
