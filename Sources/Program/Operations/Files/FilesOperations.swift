package import AdminGateway
import Chunks
import CommandLine
package import Core
import Disk
import Features
import FileInterface
import FileService
import FilesGateway
import FilesProtocol
import HTTP
import JSON
import Namespace
import Node
import Runtime
import Topology

/// The operations on the file system as a whole.
package enum FilesOperations {
  static let all: [AnyNodeOperation] =
    [
      endpoint, health, statistics, listDisks, addDisk, retireDisk, verify, repair, listDeleted, restoreFile,
      restoreTree,
    ] + StripeOperations.all + ScrubOperations.all + SnapshotOperations.all

  /// The number of findings in the result of a job, which stays in memory after its end.
  private static let findingsMaximum = 1000

  package static let endpoint = NodeOperation(
    "files endpoint", .get, "/files/endpoint", right: .owner,
    "Get the address and the key directory of the files' gRPC API, for commands.", example: Nothing()
  ) { (_, call) -> FilesAPI.Endpoint in
    let features = try call.node.requireRunning()
    // A follower relays the port.
    let open = features.context.provided(ListenerStatus.self).first { $0.name == FilesAPIFeature.name }
    let addresses = if let open { open.addresses } else { try await features.running(FilesAPIFeature.self) }
    guard let address = addresses.first(where: { $0.port != nil }) else {
      throw CommandFailure(
        .configuration, "files.listen has no TCP address", hint: "add one, such as 127.0.0.1:4002")
    }
    return FilesAPI.Endpoint(
      address: "\(address)",
      identities: try call.node.configuration.files.identities.map { try FilePath(absolute: $0).string })
  }

  // MARK: State

  package static let health = NodeOperation(
    "files health-check", .get, "/files/health", right: .describe,
    "Check that the file system responds and that all files have their parity.", example: Nothing()
  ) { _, call in
    try await call.withFiles { files in
      _ = try await files.client.attributes(of: .root)
      return FilesAPI.Health(problems: await files.administrator.problems())
    }
  }

  package static let statistics = NodeOperation(
    "files stats", .get, "/files/statistics", right: .describe,
    "Get the number of files, their space, and the disk failures that they survive.", example: Nothing()
  ) { _, call in
    try await call.withFiles { files in
      FilesAPI.Statistics(
        Wormfs_ClusterStatusResponse(try await files.administrator.clusterStatus()),
        Wormfs_StatFsResponse(try await files.client.statistics()),
        try await files.administrator.totals(),
        Wormfs_Policy(try await files.administrator.policy(of: .root)))
    }
  }

  // MARK: Disks

  package static let listDisks = NodeOperation(
    "files disk list", .get, "/files/disks", right: .describe, "List the disks with their state and space.",
    example: Nothing()
  ) { _, call in
    try await call.withFiles {
      FilesAPI.Disks(Wormfs_ClusterStatusResponse(try await $0.administrator.clusterStatus()))
    }
  }

  /// It is a job, because a disk that hangs is given minutes to respond.
  package static let addDisk = NodeOperation(
    "files disk add", .post, "/files/disks", right: .node,
    "Add a disk, or replace one. Over the network, a new disk must be an empty directory in files.disk_root.",
    example: FilesAPI.NewDisk(name: "d", path: "/mnt/d/chunks", minFreeBytes: nil), kind: .job,
    audit: .attempted, subject: ["name"]
  ) { (request, call) -> Nothing in
    let disk = NewDisk(
      name: request.name, path: request.path,
      minFreeBytes: request.minFreeBytes ?? FileDiskConfiguration().minFreeBytes)
    try await call.withFiles { files in
      let before = await files.administrator.checkedDisks()
      try await files.administrator.addDisk(
        disk, isRestricted: call.caller.rights != nil, acceptsLoss: request.acceptLoss == true)
      if let warning = warning(ofAdding: disk.name, absent: before.filter { $0.state != .online }.map(\.id)) {
        call.warn(warning)
      }
    }
    return Nothing()
  }

  package static let mergeHint =
    "if a replaced disk of a single node works again, stop the node and copy the chunks back with `varve recover --merge DIRECTORY`"

  /// - Parameter absent: the disks that were not online before.
  private static func warning(ofAdding name: String, absent: [String]) -> String? {
    guard absent.contains(name) else { return nil }
    return
      "disk \(name) was replaced while \(absent.count.counted("disk was", "disks were")) missing. Other disks may have "
      + "unnoticed damage, so keep the old disk until `varve files repair` succeeds; \(mergeHint)"
  }

  package static let retireDisk = NodeOperation(
    "files disk retire", .post, "/files/disks/{name}/retirement", right: .node,
    "Move the chunks of a disk to others, and stop using it.",
    example: FilesAPI.Retirement(name: "b", force: false), kind: .job, audit: .attempted
  ) { (request, call) -> FilesAPI.RetiredDisk in
    let progress = call.progress(ProgressState("draining", unit: .bytes, total: nil))
    let report = try await call.withFiles { files in
      try await files.administrator.retireDisk(
        named: request.name, isForced: request.force, acceptsLoss: request.acceptLoss == true
      ) {
        progress.advance(to: Int(clamping: $0.bytes))
      }
    }
    return FilesAPI.RetiredDisk(movedChunks: report.stripes, lostChunks: report.lostStripes)
  }

  // MARK: Checks

  // The findings have the paths of files, so both checks need the right for private data.
  package static let verify = NodeOperation(
    "files verify", .post, "/files/verification", right: .node, "Check the stored chunks.",
    example: FilesAPI.Check(), kind: .job, audit: .never, subject: ["file"]
  ) { (request, call) -> FilesAPI.CheckResult in
    if request.removesOrphans { throw CommandFailure(.usage, "only a repair removes orphans") }
    return try await check(request, repairs: false, call)
  }

  package static let repair = NodeOperation(
    "files repair", .post, "/files/repair", right: .node, "Write missing and damaged chunks again.",
    example: FilesAPI.Check(), kind: .job, audit: .attempted, subject: ["file"]
  ) { request, call in try await check(request, repairs: true, call) }

  private static func check(_ request: FilesAPI.Check, repairs: Bool, _ call: NodeCall) async throws
    -> FilesAPI.CheckResult
  {
    var options = FileCheckOptions(
      request.depth == .quick ? .quick : request.depth == .deep ? .deep : .shallow)
    options.repairs = repairs
    options.removesOrphans = request.removesOrphans
    options.file = try request.file.map(fileID)
    let progress = call.progress(ProgressState("checking", unit: .items("files"), total: nil))
    let critical = FileIssue.Severity.critical.rawValue
    var result = FilesAPI.CheckResult()
    let report = try await call.withFiles { files in
      try await files.administrator.check(options) { found in
        let issue = FilesAPI.Issue(found)
        result.count(issue)
        if result.issues.count < findingsMaximum {
          result.issues.append(issue)
        } else if issue.severity == critical,
          let index = result.issues.lastIndex(where: { $0.severity != critical })
        {
          result.issues[index] = issue
        }
      } progress: {
        progress.advance(to: $0.files)
      }
    }
    // A check that was stopped must not pass for a complete one.
    try Task.checkCancellation()
    warnOfUnlisted(result.summary.issues, "issues", call)
    result.summary.files = report.files
    result.summary.stripes = report.stripes
    result.summary.chunks = report.chunks
    result.summary.lostStripes = report.lostStripes
    return result
  }

  // MARK: Deleted files

  package static let listDeleted = NodeOperation(
    "files restore list", .get, "/files/deleted", right: .node,
    "List the deleted files that can be restored, the oldest first.", example: Nothing(), kind: .writesLines
  ) { (_, call) -> Nothing in
    try await call.withFiles { files in
      var page: [DeletedFileSummary] = []
      repeat {
        page = try await files.administrator.deletedFiles(after: page.last?.file, maximum: 500)
        var lines = ""
        for summary in page {
          let file = FilesAPI.DeletedFile(summary)
          lines += try JSONValue(encoding: file).text() + "\n"
        }
        try await call.write(ByteBuffer(lines))
      } while !page.isEmpty
      return Nothing()
    }
  }

  package static let restoreFile = NodeOperation(
    "files restore file", .post, "/files/deleted/{file}/restoration", right: .node, "Restore a deleted file.",
    example: FilesAPI.FileRestore(file: "6b1f0c2e-2f0f-4b6c-9d58-0a7c52d6b7a1", destination: nil)
  ) { (request, call) -> FilesAPI.RestoredFile in
    let id = try fileID(request.file)
    return try await call.withFiles(about: request.destination ?? request.file) {
      FilesAPI.RestoredFile(path: try await $0.administrator.restore(id, as: request.destination))
    }
  }

  package static let restoreTree = NodeOperation(
    "files restore", .post, "/files/restoration", right: .node,
    "Restore what was deleted at and below a path.",
    example: FilesAPI.TreeRestore(path: "/photos", destination: nil, asOf: nil), kind: .job, subject: ["path"]
  ) { (request, call) -> FilesAPI.RestoredTree in
    guard request.path.beginsWithSlash else { throw CommandFailure(.usage, "the path must begin with /") }
    var result = FilesAPI.RestoredTree()
    var progress = JobStep?.none
    try await call.withFiles(about: request.path) { files in
      let restore = RestoreRequest(request.path, asOf: request.asOf, destination: request.destination)
      try await files.administrator.restore(restore) { report in
        for problem in report.problems {
          result.problemCounts[problem.kind.rawValue, default: 0] += 1
          guard result.problems.count < findingsMaximum else { continue }
          result.problems.append(
            FilesAPI.RestoreProblem(
              problem: problem.kind.rawValue, path: problem.path, description: problem.description))
        }
        result.total = report.total
        result.summary = FilesAPI.RestoredTree.Summary(
          since: report.since, restored: report.restored, skipped: report.skipped,
          restoredBefore: report.restoredBefore, older: report.older)
        progress =
          progress ?? call.progress(ProgressState("restoring", unit: .items("names"), total: report.total))
        progress?.advance(to: report.restored + report.skipped)
      }
    }
    try Task.checkCancellation()
    warnOfUnlisted(result.problemCounts.values.reduce(0, +), "problems", call)
    return result
  }

  package static func fileID(_ text: String) throws -> UUID {
    guard let id = UUID(text) else {
      throw CommandFailure(.usage, "\(Quoting.quoted(text)) is not a valid ID of a file")
    }
    return id
  }

  private static func warnOfUnlisted(_ count: Int, _ name: String, _ call: NodeCall) {
    if count <= findingsMaximum { return }
    call.warn("only \(findingsMaximum) of \(count) \(name) are listed")
  }
}

extension NodeCall {
  /// Runs `body` on the file system, which a command opens for it.
  func withFiles<Output>(
    about subject: String? = nil, _ body: (FilesFeature.Running) async throws -> Output
  ) async throws -> Output {
    try node.configuration.effectiveFiles.requireEnabled()
    _ = try await node.log(mayCreate: true)
    let files = try await node.running(FilesFeature.self)
    do { return try await body(files) } catch let error as FileOperationError {
      try Task.checkCancellation()
      throw CommandFailure(error.status, about: subject)
    }
  }
}

extension FilesConfiguration {
  package func requireEnabled() throws {
    if !isEnabled { throw CommandFailure(.configuration, "there is no file system", hint: "set files.disks") }
  }
}
