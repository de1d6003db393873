package import CommandLine
import Core
import Disk
import FileInterface
package import FilesProtocol
package import GRPC
import Namespace
import Runtime

extension FilesAPI.ListedFile {
  package init(_ file: Wormfs_FileInfo) {
    self.init(
      fileId: UUID(bytes: file.fileID.readable)?.description ?? "", path: file.path, size: file.size,
      stripes: Int(clamping: file.stripeCount), chunks: Int(clamping: file.chunkCount),
      created: file.created.sec)
  }
}

extension FilesAPI.StoredFile {
  package init(_ stored: Wormfs_StoreFileResponse, path: String) {
    self.init(fileId: UUID(bytes: stored.fileID.readable)?.description ?? "", path: path, size: stored.size)
  }
}

extension Wormfs_StoreFileRequest {
  package init(_ file: FilesAPI.NewFile) throws {
    self.init()
    path = file.path
    exclusive = !file.replaces
    if let id = file.fileId { fileID = try FilesOperations.fileID(id).bytes }
    if let modified = file.modified { mtime = Wormfs_Time(modified) }
    if let mode = file.sourceMode { sourceMode = mode }
    if let size = file.size { self.size = size }
    if let crc32 = file.crc32 { self.crc32 = crc32 }
  }
}

extension FilesAPI.Statistics {
  init(
    _ status: Wormfs_ClusterStatusResponse, _ space: Wormfs_StatFsResponse, _ totals: NamespaceTotals,
    _ policy: Wormfs_Policy
  ) {
    self.init(
      nodeId: status.master, files: UInt64(totals.files), stripes: UInt64(totals.stripes),
      chunks: UInt64(totals.chunks),
      bytes: UInt64(totals.bytes), freeBytes: space.bavail &* UInt64(space.bsize),
      totalBytes: space.blocks &* UInt64(space.bsize), dataShards: UInt64(policy.dataShards),
      parityShards: UInt64(policy.parityShards), stripeSize: policy.stripeSize,
      repairBacklog: status.repairBacklog, degradedStripes: status.degradedStripes,
      lostStripes: status.lostStripes, narrowStripes: status.narrowStripes,
      redundancy: status.redundancy.map {
        Redundancy(spareDisks: UInt64($0.spareDisks), stripes: $0.stripes, bytes: $0.bytes)
      }, activity: status.activity, examinedStripes: status.examinedStripes,
      stripesToExamine: status.totalStripes)
  }
}

extension FilesAPI.Disks {
  init(_ status: Wormfs_ClusterStatusResponse) {
    disks = status.nodes.flatMap(\.disks).map {
      Disk(
        name: $0.name, state: $0.state, totalBytes: $0.totalBytes, freeBytes: $0.freeBytes, path: $0.path,
        error: $0.error)
    }
  }
}

extension FilesAPI.Issue {
  init(_ issue: FileIssue) {
    self.init(
      type: issue.kind.rawValue, severity: issue.severity.rawValue, fileId: issue.file?.description,
      path: issue.path ?? "", stripe: issue.stripe ?? 0, chunk: UInt64(issue.chunk ?? 0),
      description: issue.description, repaired: issue.isRepaired)
  }

  /// The stripe or the patch, in words.
  package var place: String { StripeIndex.describe(stripe) }
}

extension FilesAPI.CheckResult {
  /// Counts an issue without listing it.
  mutating func count(_ issue: FilesAPI.Issue) {
    summary.issues += 1
    if issue.repaired { summary.repaired += 1 }
    if issue.type == FileIssue.Kind.unreadableLog.rawValue { logIsUnreadable = true }
  }
}

extension FilesAPI.DeletedFile {
  init(_ summary: DeletedFileSummary) {
    self.init(
      fileId: summary.file.fileID.description, path: summary.path, size: UInt64(summary.file.size),
      deleted: Timestamp(nanoseconds: summary.file.deleted * 1_000_000))
  }
}

extension GRPCStatus {
  /// EFBIG, which shares its code with errors that pass, such as a full disk.
  package var isFileTooBig: Bool { message == FileOperationError(.fileTooBig).status.message }
}

extension CommandFailure {
  /// The failure of a call to the file system.
  ///
  /// - Parameter subject: the file that the call was about, for an error that is only a number.
  package init(_ status: GRPCStatus, about subject: String? = nil, unavailableHint: String? = nil) {
    let code: ExitCode =
      switch status.code {
      case .notFound, .alreadyExists, .invalidArgument, .failedPrecondition, .outOfRange: .data
      case .permissionDenied, .unauthenticated: .permission
      case .unavailable, .deadlineExceeded: .unavailable
      case .aborted, .resourceExhausted: status.isFileTooBig ? .data : .temporary
      default: .inputOutput
      }
    var text = status.message.isEmpty ? "\(status)" : status.message
    let name = text.prefix { $0.isUppercase }
    if let subject, name.hasPrefix("E"), text.dropFirst(name.count).hasPrefix(" ("), text.hasSuffix(")") {
      text = "\(subject): \(text.dropFirst(name.count + 2).dropLast())"
    }
    self.init(
      code, text, hint: code == .unavailable ? unavailableHint : nil,
      reason: status.code == .notFound ? "not_found" : nil)
  }
}
