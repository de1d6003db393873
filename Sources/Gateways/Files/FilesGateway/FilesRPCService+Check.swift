import Core
import Disk
public import FileInterface
public import FilesProtocol
public import GRPC
import Namespace
import Runtime
import Topology

/// Checks of the stored chunks, and disks.
extension FilesRPCService {
  public func checkFiles(
    _ request: Wormfs_CheckFilesRequest, _ responses: GRPCResponseWriter<Wormfs_CheckFilesResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    _ = try client(of: call, .administration)
    var options: FileCheckOptions =
      switch request.mode {
      case .quick: .quick
      case .deep: .deep
      default: .shallow
      }
    (options.repairs, options.removesOrphans) = (request.repair, request.removeOrphans)
    // The caller ends the check by cancelling.
    (options.timeout, options.issuesMaximum, options.continuesAfterCritical) = (nil, nil, true)
    if !request.fileID.isEmpty {
      options.file = try await attempt(call) { () throws(FileOperationError) in
        try Self.fileID(request.fileID)
      }
    }
    let output = CheckOutput(responses, on: call.loop)
    let report = try await attempt(call) { [options] () throws(FileOperationError) in
      try await administration.check(options) {
        await output.add($0)
      } progress: {
        await output.show($0)
      }
    }
    try await output.finish(report)
  }

  public func addDisk(
    _ request: Wormfs_AddDiskRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_Empty {
    try await respond(to: call, .administration) { _ throws(FileOperationError) in
      try await administration.addDisk(
        NewDisk(name: request.name, path: request.path, minFreeBytes: Int(clamping: request.minFreeBytes)))
      return Wormfs_Empty()
    }
  }

  public func retireDisk(
    _ request: Wormfs_RetireDiskRequest, _ responses: GRPCResponseWriter<Wormfs_CheckFilesResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let output = CheckOutput(responses, on: call.loop)
    let report = try await respond(to: call, .administration) { _ throws(FileOperationError) in
      try await administration.retireDisk(named: request.name, isForced: request.force) {
        await output.show($0)
      }
    }
    try await output.finish(report)
  }
}

/// Sends what a check finds, and its progress every second.
private final class CheckOutput {
  private static let issuesPerMessage = 100
  private static let interval = Duration.seconds(1)

  private let responses: GRPCResponseWriter<Wormfs_CheckFilesResponse>
  private let loop: EventLoop
  private var issues: [Wormfs_CheckFilesResponse.Issue] = []
  private var sent: MonotonicInstant
  /// The error after which nothing more is sent.
  private var failure: GRPCStatus?

  init(_ responses: GRPCResponseWriter<Wormfs_CheckFilesResponse>, on loop: EventLoop) {
    self.responses = responses
    self.loop = loop
    sent = loop.now
  }

  func add(_ issue: FileIssue) async { issues.append(Wormfs_CheckFilesResponse.Issue(issue)) }

  func show(_ report: FileCheckReport) async {
    if issues.count < Self.issuesPerMessage && loop.now.since(sent) < Self.interval { return }
    await send(report, isEnd: false)
  }

  func finish(_ report: FileCheckReport) async throws(GRPCStatus) {
    await send(report, isEnd: true)
    if let failure { throw failure }
  }

  private func send(_ report: FileCheckReport, isEnd: Bool) async {
    if failure != nil { return }
    var response = Wormfs_CheckFilesResponse()
    response.issues = issues
    (response.files, response.stripes) = (UInt64(report.files), UInt64(report.stripes))
    (response.chunks, response.bytes) = (UInt64(report.chunks), report.bytes)
    (response.orphans, response.lostStripes) = (UInt64(report.orphans), UInt64(report.lostStripes))
    (response.end, response.stopped) = (isEnd, report.stopped ?? "")
    (issues, sent) = ([], loop.now)
    do { try await responses.send(response) } catch { failure = error }
  }
}

extension Wormfs_CheckFilesResponse.Issue {
  public init(_ issue: FileIssue) {
    self.init()
    (kind, severity) = (issue.kind.rawValue, issue.severity.rawValue)
    fileID = issue.file?.bytes ?? ByteBuffer()
    path = issue.path ?? ""
    stripeIndex = issue.stripe ?? 0
    chunkIndex = UInt32(issue.chunk ?? 0)
    description_p = issue.description
    (canRepair, isRepaired) = (issue.canRepair, issue.isRepaired)
  }
}
