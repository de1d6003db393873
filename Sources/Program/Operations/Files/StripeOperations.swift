package import AdminGateway
import CommandLine
import Core
import Database
import Disk
import FileInterface
package import FileService
import HTTP
import Namespace
import Node
package import Runtime
import Topology

/// The operations that show where the stripes of files are and how safe they are. They read no chunks, and do not wait for disks.
package enum StripeOperations {
  static let all: [AnyNodeOperation] = [redundancy, list, show, findings, departure, usage]

  private static let countedNamesMaximum = 100_000

  package static let redundancy = NodeOperation(
    "files redundancy", .get, "/files/redundancy", right: .describe, "Count the stripes by their health.",
    example: Nothing()
  ) { _, call in
    try await call.withFiles { StripeAPI.Redundancy(try await StripeSurvey($0.service)) }
  }

  package static let list = NodeOperation(
    "files stripe list", .get, "/stripes", right: .node, "List the stripes of files with their chunks.",
    example: StripeAPI.Selection(health: .degraded, place: nil)
  ) { (request, call) -> Page<StripeAPI.Stripe> in
    let limit = try request.checkedLimit()
    let start = try request.lastKey().map(position(ofKey:))
    return try await call.withFiles { files in
      let survey = try await StripeSurvey(files.service)
      let (found, last, total) = try await survey.stripes(
        request.health, at: request.place, after: start ?? .start, maximum: limit)
      return try Page(
        part: try await describe(found, survey, files.service), request,
        lastKey: last.map { "\($0.inode.rawValue) \($0.index)" }, total: total)
    }
  }

  package static let show = NodeOperation(
    "files stripe show", .get, "/stripes/{file}/{index}", right: .node, "Show a stripe with its chunks.",
    example: StripeAPI.Name(file: "6b1f0c2e-2f0f-4b6c-9d58-0a7c52d6b7a1", index: 0)
  ) { (request, call) -> StripeAPI.Stripe in
    let id = try FilesOperations.fileID(request.file)
    return try await call.withFiles { files in
      let listed = try await FileInspector(files.service).read {
        queries throws(DatabaseError) -> ListedStripe? in
        guard request.index >= 0, let file = try await queries.inode(withID: id) else { return nil }
        return try await queries.stripe(StripeID(inode: file.attributes.inode, index: UInt64(request.index)))
      }
      guard let listed else {
        throw CommandFailure.notFound(
          "there is no stripe \(request.index) of the file \(id)",
          hint: "the file may have been truncated or removed")
      }
      return try await describe([listed], try await StripeSurvey(files.service), files.service)[0]
    }
  }

  package static let findings = NodeOperation(
    "files findings", .get, "/files/findings", right: .node,
    "List the damage that the latest scrubs and checks have found in stripes, the worst first.",
    example: ListRequest()
  ) { (request, call) -> Page<StripeAPI.Finding> in
    let entries = try await call.withFiles { try await $0.service.findings() }
    let findings = entries.values.flatMap { entry in
      entry.issues.map {
        StripeAPI.Finding(foundAt: entry.time, issue: FilesAPI.Issue($0))
      }
    }
    return try Page(findings, request) { finding in
      let issue = finding.issue
      // The names of the severities sort from Critical to Warning.
      return "\(issue.repaired) \(issue.severity) \(issue.fileId ?? "") \(issue.stripe) \(issue.chunk)"
    }
  }

  package static let departure = NodeOperation(
    "files departure", .get, "/files/departure", right: .describe,
    "Show what draining a disk or a node would move, and what its loss would cost.",
    example: StripeAPI.Place(place: "b", exact: false)
  ) { (request, call) -> StripeSurvey.Departure in
    let survey = try await call.withFiles { try await StripeSurvey($0.service, isExact: request.exact) }
    guard let departure = survey.departure(of: request.place) else {
      throw CommandFailure.notFound(
        "the file system uses no disk or node named \(Quoting.quoted(request.place))",
        hint: "`varve files disk list` lists its disks")
    }
    return departure
  }

  package static let usage = NodeOperation(
    "files usage", .get, "/files/usage", right: .node, "Measure the content at and below a path.",
    example: ClusterAPI.PolicyPath(path: "/photos")
  ) { (request, call) -> StripeAPI.Usage in
    let names = try ScopePath(request.path).text.utf8.split(separator: UInt8(ascii: "/")).map {
      ByteBuffer(Array($0))
    }
    return try await call.withFiles { files in
      try await FileInspector(files.service).read { queries throws(DatabaseError) in
        var inode = InodeNumber.root
        for name in names {
          guard let child = try await queries.lookUp(name, in: inode) else {
            return StripeAPI.Usage(bytes: 0, complete: true)
          }
          inode = child.attributes.inode
        }
        let usage = try await queries.usage(below: inode, maximum: countedNamesMaximum)
        return StripeAPI.Usage(bytes: usage.bytes, complete: usage.names < countedNamesMaximum)
      }
    }
  }

  private static func position(ofKey key: String) throws -> StripeID {
    let numbers = key.split(separator: " ").map { Int64($0) ?? -1 }
    guard numbers.count == 2, numbers.allSatisfy({ $0 >= 0 }) else {
      throw CommandFailure.invalidCursor
    }
    return StripeID(inode: InodeNumber(UInt64(numbers[0])), index: UInt64(numbers[1]))
  }

  private static func describe(_ stripes: [ListedStripe], _ survey: StripeSurvey, _ service: FileService)
    async throws -> [StripeAPI.Stripe]
  {
    let inspector = FileInspector(service)
    let paths = try await inspector.read { queries throws(DatabaseError) in
      var paths: [InodeNumber: String] = [:]
      for inode in Set(stripes.map(\.id.inode)) { paths[inode] = try await queries.path(of: inode) }
      return paths
    }
    return stripes.map { listed in
      let stripe = listed.stripe
      return StripeAPI.Stripe(
        fileId: listed.file.attributes.fileID.description, path: paths[listed.id.inode], index: stripe.index,
        bytes: stripe.contentBytes, chunkBytes: stripe.chunkBytes, dataChunks: stripe.dataChunks,
        health: survey.health(of: stripe), spareDisks: inspector.spareDisks(of: stripe),
        chunks: inspector.chunks(of: stripe).map { StripeAPI.Chunk(disk: $0.disk, available: $0.isSound) })
    }
  }
}

/// The requests and responses of `StripeOperations`. A place is the name of a disk, or of a node of a cluster.
package enum StripeAPI {
  package struct Selection: PageRequest {
    let health: StripeSurvey.Health?
    let place: String?
    package var limit: Int?
    package var cursor, filter, order: String?

    package init(health: StripeSurvey.Health?, place: String?) {
      self.health = health
      self.place = place
    }
  }

  package struct Name: Codable, Sendable {
    let file: String
    let index: Int

    package init(file: String, index: Int) {
      self.file = file
      self.index = index
    }
  }

  package struct Place: Codable, Sendable {
    let place: String
    /// Also counts the writes of the last seconds, which takes longer.
    let exact: Bool

    package init(place: String, exact: Bool) {
      self.place = place
      self.exact = exact
    }
  }

  package struct Redundancy: Codable, Sendable {
    /// By the states of their disks.
    package let stripes: [String: Int]
    /// Includes those that a check has found corrupt.
    package let unreadableStripes: Int
    /// The number of disks that every readable stripe can lose.
    package let spareDisks: Int?
    /// The work in the background.
    package let activity: String?
    package let examinedStripes, stripesToExamine: Int

    fileprivate init(_ survey: StripeSurvey) {
      let counts = survey.counts
      let progress = survey.progress
      stripes = StripeSurvey.Health.allCases.reduce(into: [:]) { $0[$1.rawValue] = counts[$1] ?? 0 }
      unreadableStripes = survey.redundancy.lostStripes
      spareDisks = survey.redundancy.bySpareDisks.keys.min()
      activity = progress?.activity.rawValue
      examinedStripes = progress?.examinedStripes ?? 0
      stripesToExamine = progress?.totalStripes ?? 0
    }
  }

  package struct Chunk: Codable, Sendable {
    /// Null if its disk has left the cluster.
    package let disk: String?
    package let available: Bool
  }

  package struct Stripe: Codable, Sendable {
    package let fileId: String
    /// Null for a deleted file.
    package let path: String?
    package let index: UInt64
    package let bytes, chunkBytes, dataChunks: Int
    package let health: StripeSurvey.Health
    package let spareDisks: Int?
    /// The data chunks, and then the parity.
    package let chunks: [Chunk]
  }

  package struct Finding: Codable, Sendable {
    package let foundAt: Timestamp
    package let issue: FilesAPI.Issue
  }

  package struct Usage: Codable, Sendable {
    package let bytes: Int
    /// False if there are more names than one request counts.
    package let complete: Bool
  }
}
