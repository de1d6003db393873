import AdminGateway
import CommandLine
import DeclaredProjections
import Disk
import EventLog
import Features
import FileService
import Glibc
import Namespace
import Node
package import Projections
import Publishing
package import Runtime

/// Tables of the past may take as much space as the current ones, and have a single directory.
private let pastTablesLimit = ConcurrencyLimit.exclusive(
  "past tables",
  refusal: CommandFailure(
    .temporary, "the node is busy with another request for the past", hint: "try again later",
    reason: "too_many_requests"))

extension NodeCall {
  /// Replays a projection into a temporary SQLite file, and runs `body` with the file and the number of offsets in it.
  func withTables(
    of projection: some Projection, asOf bound: String,
    _ body: (FilePath, _ offsets: Int64, EventLoop) async throws -> Void
  ) async throws {
    if projection is NamespaceDomain {
      // The last changes are still in the journal. A node that cannot flush them reports that, and its past stays readable.
      try? await node.serving?.started(FilesFeature.self)?.service.flushJournal()
    }
    try await withTables(asOf: bound, body) { file, end, loop in
      let log = try node.configuration.storedEvents(on: loop, writer: node.startedLog)
      let ends = try await Replay(projection, from: log).build(file, to: end, on: loop)
      return ends.values.reduce(0) { $0 + $1.value }
    }
  }

  /// The same for a built-in or a declared projection.
  func withTables(
    named name: String, asOf bound: String,
    _ body: (FilePath, _ offsets: Int64, EventLoop) async throws -> Void
  ) async throws {
    if try Features.hasProjection(named: name) {
      return try await withTables(of: Features.projection(named: name), asOf: bound, body)
    }
    let projection = try await declared(name)
    try await withTables(asOf: bound, body) { file, end, _ in
      try await projection.build(asOf: end, into: file.string, from: []) { _ in }.version.positions.offsets
    }
  }

  private func withTables(
    asOf bound: String, _ body: (FilePath, _ offsets: Int64, EventLoop) async throws -> Void,
    build: (FilePath, ReplayEnd, EventLoop) async throws -> Int64
  ) async throws {
    let end = try ReadBound(bound, member: "as_of").replayEnd(now: SystemTime().wall)
    try await withPlace(in: pastTablesLimit) {
      let directory = try await node.blocking { [node] in try node.createPastDirectory() }
      try await withCleanup {
        try await TemporaryEventLoop.with { loop in
          let file = directory / "tables.sqlite"
          try await body(file, build(file, end, loop), loop)
        }
      } cleanup: {
        try await node.loop.runUncancelled { [node] in
          try await node.blocking { try LocalFileSystem().removeTree(directory) }
        }
      }
    }
  }
}

extension OperatedNode {
  fileprivate func createPastDirectory() throws -> FilePath {
    let files = LocalFileSystem()
    guard serving != nil else {
      // A command that only reads may be unable to write to the data directory.
      let temporary = getenv("TMPDIR").map { String(cString: $0) } ?? "/tmp"
      return try files.createTemporaryDirectory(in: FilePath(temporary), prefix: "varve-files-")
    }
    // The name is fixed, so that what crashes leave behind does not pile up.
    let directory = dataPath / ".tmp-past"
    if try files.exists(directory) { try files.removeTree(directory) }
    try files.createDirectory(directory)
    return directory
  }
}

extension ReadBound {
  package func replayEnd(now: Timestamp) -> ReplayEnd {
    switch readEnd(now: now) {
    case nil: .newest
    case .offset(let offset): .offset(offset)
    case .time(let time): .time(time)
    }
  }
}
