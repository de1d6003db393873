public import Core
public import Disk

/// The file `replica`, which makes a log one of the copies that a cluster keeps. The file is text, and its
/// last line is the checksum of the other lines.
public struct ReplicaRecord: Hashable, Sendable {
  public var cluster: UUID
  /// An ID that changes when the cluster is recovered from a disaster. Logs of different generations may
  /// differ in committed records.
  public var generation: UUID
  /// The ID of this replica, which promises that the log has every record that it has ever acknowledged. A
  /// log that may have lost a record takes a new ID.
  public var replica: UUID
  /// The highest leader epoch in which the node has acted.
  public var epoch: Int32
  /// The offset up to which the topic list has been applied to the log's directories.
  public internal(set) var applied: Int64
  /// The lowest revision that the file `leader-epochs` may have.
  var epochsRevision: Int64 = 0
  /// The positions of this node's snapshots. Every node has tables of its own, so these positions are not
  /// replicated.
  var snapshots: [ConsumerPosition] = []

  public static let fileName = "replica"
  private static let title = "varve replica 1"
  private static let bytesMaximum = 1 << 20

  /// The record for a log that is new, or that was closed cleanly. All its records count as committed.
  ///
  /// Throws for any other log, because its high watermarks may be behind the records that it has acknowledged.
  public init(adopting log: FilePath, cluster: UUID, generation: UUID, files: any FileSystem) throws(LogError)
  {
    var random = SystemRandomNumberGenerator()
    self.cluster = cluster
    self.generation = generation
    replica = UUID(version4: &random)
    epoch = 0
    applied = 0
    let entries = try LogError.wrapFileErrors { () throws(FileError) in
      try files.exists(log) ? files.list(log) : []
    }
    for id in entries.compactMap({ PartitionID(directoryName: $0.name) }) {
      let directory = TopicDirectories(path: log, files: files).directory(of: id)
      let clean = try LogError.wrapFileErrors { () throws(FileError) in try CleanShutdown.read(directory) }
      guard let clean else {
        throw .malformedFile(
          path: directory.path,
          reason:
            "was not closed cleanly, so the log cannot become part of a cluster. Start the node and stop it again, and "
            + "repair the partition if `varve log verify` finds damage")
      }
      if id.topic == .metadata { applied = clean.nextOffset }
    }
  }

  /// Stores a new record in place of a lost or damaged file. The topic list is then applied again.
  public static func replaceLost(
    in log: FilePath, cluster: UUID, generation: UUID, replica: UUID, epoch: Int32, files: any FileSystem
  ) throws(LogError) {
    try ReplicaRecord(cluster: cluster, generation: generation, replica: replica, epoch: epoch).store(
      in: log, files: files)
  }

  private init(cluster: UUID, generation: UUID, replica: UUID, epoch: Int32) {
    self.cluster = cluster
    self.generation = generation
    self.replica = replica
    self.epoch = epoch
    applied = 0
  }

  /// Reads the file `replica`; nil if the log is not part of a cluster.
  public static func read(in log: FilePath, files: any FileSystem) throws(LogError) -> ReplicaRecord? {
    let path = log / fileName
    let bytes = try LogError.wrapFileErrors { () throws(FileError) in
      try FileError.nilIfNotFound { () throws(FileError) in
        try files.contents(of: path, bytesMaximum: bytesMaximum)
      }
    }
    guard let bytes else { return nil }
    if let record = ReplicaRecord(parsing: bytes) { return record }
    throw .malformedFile(
      path: path,
      reason:
        "is damaged; the next start of the node writes it again"
    )
  }

  public func store(in log: FilePath, files: any FileSystem) throws(LogError) {
    try LogError.wrapFileErrors { () throws(FileError) in
      try files.replace(atomically: log / Self.fileName, with: ByteBuffer(text))
    }
  }

  /// Stores the record with a new id, before a change by which the log may lose records.
  func renew(in log: FilePath, files: any FileSystem) throws(LogError) {
    var renewed = self
    var random = SystemRandomNumberGenerator()
    renewed.replica = UUID(version4: &random)
    try renewed.store(in: log, files: files)
  }

  public var text: String {
    var body = """
      \(Self.title)
      cluster \(cluster)
      generation \(generation)
      replica \(replica)
      epoch \(epoch)
      applied \(applied)
      epochs_revision \(epochsRevision)

      """
    for entry in snapshots {
      body += "snapshot \(entry.name) \(entry.partition) \(entry.position) \(entry.committedAt)\n"
    }
    return body + TextLines.checksumLine(of: body)
  }

  /// Parses the format of `text`; nil for anything else.
  public init?(parsing bytes: ByteBuffer) {
    guard let text = String(validating: bytes) else { return nil }
    let lines = text.split(separator: "\n").dropFirst().dropLast().map {
      $0.split(separator: " ").map(String.init)
    }
    let values = lines.prefix(6).compactMap(\.last)
    guard values.count == 6, let cluster = UUID(values[0]), let generation = UUID(values[1]),
      let replica = UUID(values[2]), let epoch: Int32 = TextLines.number(values[3][...]),
      let applied: Int64 = TextLines.number(values[4][...]),
      let revision: Int64 = TextLines.number(values[5][...])
    else { return nil }
    self.cluster = cluster
    self.generation = generation
    self.replica = replica
    self.epoch = epoch
    self.applied = applied
    epochsRevision = revision
    for words in lines.dropFirst(6) {
      guard words.count == 5, let name = try? ConsumerName(words[1]),
        let partition = PartitionID(directoryName: words[2]),
        let position: Int64 = TextLines.number(words[3][...]), let time = Int64(words[4])
      else { return nil }
      snapshots.append(
        ConsumerPosition(
          name: name, kind: .snapshot, partition: partition, position: LogOffset(position), committedAt: time)
      )
    }
    // A record has only one encoding, so this comparison also verifies the checksum.
    if self.text != text { return nil }
  }
}
