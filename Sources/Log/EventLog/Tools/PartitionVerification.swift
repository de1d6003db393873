public import Disk

/// Verifies a partition: header, checksum and records of each batch, offsets within and between segments,
/// both indexes, and all other files. It is read-only, takes no lock and can run beside the process that
/// writes.
public struct PartitionVerification: Sendable {
  public struct Options: Hashable, Sendable {
    /// True to treat all missing offsets as corruption, and false to accept all. With nil, only gaps that
    /// compaction does not explain are corruption.
    public var contiguous: Bool?
    /// Decompresses batches and validates their records.
    public var records = true
    /// Maximum number of issues in the report.
    public var issuesMaximum = 1000

    public init() {}
  }

  private let partition: PartitionInspector
  private let options: Options

  public init(_ partition: PartitionInspector, options: Options = Options()) {
    self.partition = partition
    self.options = options
  }

  /// - Parameter progress: called every few megabytes.
  public func run(progress: @escaping (WorkProgress) -> Void = { _ in }) throws(LogError)
    -> VerificationReport
  {
    let directory = partition.directory
    if try LogError.wrapFileErrors({ () throws(FileError) in try directory.files.exists(directory.reset) }) {
      let issue = VerificationIssue(
        .leftover, directory.reset, expected: "nothing",
        found: "a reset, which the node completes by emptying the partition")
      return VerificationReport(
        partition: partition.id, issues: [issue], issuesOmitted: 0, segments: 0, batches: 0, records: 0,
        bytes: 0,
        extent: OffsetRange(first: .zero, end: .zero), wasLive: try partition.holder() != nil)
    }
    let analysis = try PartitionAnalysis(
      partition,
      PartitionAnalysis.Options(contiguous: options.contiguous, records: options.records),
      progress: progress)
    var issues = VerificationIssueList(maximum: options.issuesMaximum)
    for issue in analysis.issues { issues.append(issue) }
    for issue in try SideFileCheck(analysis).run() { issues.append(issue) }
    let runs = analysis.segments.flatMap(\.runs)
    return VerificationReport(
      partition: partition.id, issues: issues.issues,
      issuesOmitted: issues.omitted + analysis.segments.reduce(0) { $0 + $1.regionsOmitted },
      segments: analysis.segments.count, batches: runs.reduce(0) { $0 + $1.batches },
      records: runs.reduce(0) { $0 + $1.records }, bytes: runs.reduce(0) { $0 + $1.positions.count },
      extent: analysis.extent,
      wasLive: analysis.isLive)
  }
}

/// The result of a verification.
public struct VerificationReport: Sendable {
  public let partition: PartitionID
  /// The issues of the segments in the order of the log, followed by the issues of other files.
  public let issues: [VerificationIssue]
  /// Number of issues beyond the maximum.
  public let issuesOmitted: Int
  public let segments: Int
  /// The number of valid batches.
  public let batches: Int
  public let records: Int
  public let bytes: Int
  public let extent: OffsetRange
  /// True if the log was open, so that only durable records were verified.
  public let wasLive: Bool

  public var isDamaged: Bool { issues.contains { $0.severity == .damage } }
}

/// A limited list of issues, in which corruption displaces less severe issues.
struct VerificationIssueList {
  private(set) var issues: [VerificationIssue] = []
  private(set) var omitted = 0
  let maximum: Int

  init(maximum: Int) { self.maximum = maximum }

  mutating func append(_ issue: VerificationIssue) {
    if issues.count < maximum {
      issues.append(issue)
      return
    }
    omitted += 1
    if issue.severity == .damage, let lessSevere = issues.lastIndex(where: { $0.severity != .damage }) {
      issues.remove(at: lessSevere)
      issues.append(issue)
    }
  }
}

/// A deviation in a file of a partition: its location, and expected and actual content.
public struct VerificationIssue: Hashable, Sendable {
  public enum Severity: String, CaseIterable, Hashable, Sendable {
    /// Records are missing or unreadable. `varve log repair` makes the partition writable again.
    case damage
    /// An invalid file that opening the log or a repair can rebuild.
    case rebuildable
    /// Left over from an interrupted operation, and unused.
    case leftover
    /// Data after the last durable batch of a log that was not closed. It was never acknowledged, and opening
    /// the log truncates it.
    case unfinishedTail = "unfinished tail"
    /// Missing offsets that an earlier repair accepted.
    case acceptedGap = "accepted gap"
    /// A batch that is valid, but compressed in an unsupported way.
    case unsupported
  }

  public let severity: Severity
  public let file: FilePath
  /// Position in bytes; nil if the whole file is affected.
  public let position: Int?
  public let expected: String
  public let found: String

  public init(
    _ severity: Severity, _ file: FilePath, at position: Int? = nil, expected: String, found: String
  ) {
    self.severity = severity
    self.file = file
    self.position = position
    self.expected = expected
    self.found = found
  }
}

extension VerificationIssue: CustomStringConvertible {
  public var description: String {
    let location = position.map { " at \($0)" } ?? ""
    return "\(severity.rawValue): \(file)\(location): expected \(expected), found \(found)"
  }
}

/// Progress of reading a partition.
public struct WorkProgress: Hashable, Sendable {
  public let bytesDone: Int
  /// The total size, as known at the start.
  public let bytesTotal: Int
  /// The current file.
  public let file: FilePath

  public init(bytesDone: Int, bytesTotal: Int, file: FilePath) {
    self.bytesDone = bytesDone
    self.bytesTotal = bytesTotal
    self.file = file
  }

  /// The number of bytes between two progress reports.
  static let intervalBytes = 4 << 20
}
