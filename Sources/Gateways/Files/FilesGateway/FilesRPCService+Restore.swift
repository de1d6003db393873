import Core
import Disk
public import FileInterface
public import FilesProtocol
public import GRPC
import Namespace
import Runtime

/// Deleted files.
extension FilesRPCService {
  /// Each has a path, so that a message stays well below the size that clients accept.
  private static let itemsPerMessage = 500

  public func listDeletedFiles(
    _ request: Wormfs_Empty, _ responses: GRPCResponseWriter<Wormfs_ListDeletedFilesResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    _ = try client(of: call, .administration)
    var last: DeletedFile?
    while true {
      let files = try await attempt(call) { () throws(FileOperationError) in
        try await administration.deletedFiles(after: last, maximum: Self.itemsPerMessage)
      }
      if files.isEmpty { return }
      last = files.last?.file
      var response = Wormfs_ListDeletedFilesResponse()
      response.files = files.map { Wormfs_ListDeletedFilesResponse.File($0) }
      try await responses.send(response)
    }
  }

  public func restoreFile(
    _ request: Wormfs_RestoreFileRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_RestoreFileResponse {
    try await respond(to: call, .administration) { _ throws(FileOperationError) in
      var response = Wormfs_RestoreFileResponse()
      response.path = try await administration.restore(
        try Self.fileID(request.fileID), as: request.path.isEmpty ? nil : request.path)
      return response
    }
  }

  public func restoreTree(
    _ request: Wormfs_RestoreTreeRequest, _ responses: GRPCResponseWriter<Wormfs_RestoreTreeResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    var failure: GRPCStatus?
    try await respond(to: call, .administration) { _ throws(FileOperationError) in
      try await administration.restore(try RestoreRequest(request)) { report in
        var problems = report.problems[...]
        repeat {
          let response = Wormfs_RestoreTreeResponse(report, problems.prefix(Self.itemsPerMessage))
          problems = problems.dropFirst(Self.itemsPerMessage)
          do throws(GRPCStatus) { try await responses.send(response) } catch { failure = error }
        } while !problems.isEmpty && failure == nil
      }
    }
    if let failure { throw failure }
  }
}

extension Wormfs_ListDeletedFilesResponse.File {
  public init(_ summary: DeletedFileSummary) {
    self.init()
    fileID = summary.file.fileID.bytes
    path = summary.path ?? ""
    size = UInt64(summary.file.size)
    deleted = Wormfs_Time(Timestamp(nanoseconds: summary.file.deleted * 1_000_000))
  }
}

extension RestoreRequest {
  fileprivate init(_ request: Wormfs_RestoreTreeRequest) throws(FileOperationError) {
    self.init(request.path, destination: request.destination.isEmpty ? nil : request.destination)
    if path.isEmpty { throw FileOperationError(.invalid, "the request has no path") }
    if !request.hasAsOf { return }
    asOf = Timestamp(request.asOf)
    if asOf == nil { throw FileOperationError(.invalid, "the time is out of range") }
  }
}

extension Wormfs_RestoreTreeResponse {
  fileprivate init(_ report: RestoreReport, _ problems: ArraySlice<RestoreReport.Problem>) {
    self.init()
    self.problems = problems.map { problem in
      var message = Problem()
      (message.kind, message.path, message.description_p) = (
        problem.kind.rawValue, problem.path, problem.description
      )
      return message
    }
    if let time = report.since { since = Wormfs_Time(time) }
    (total, restored, skipped) = (UInt64(report.total), UInt64(report.restored), UInt64(report.skipped))
    (restoredBefore, older) = (UInt64(report.restoredBefore), UInt64(report.older))
  }
}
