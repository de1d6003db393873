import AdminGateway
import Core
import Disk
import Features
import JSON
import Observability
import Runtime

/// Keeps each ended job in a file of the directory `jobs`. They are not in the log, because a follower has jobs of its own.
final class JobHistory: Sendable {
  private static let fileBytesMaximum = 1 << 20

  private let jobs: JobTable
  private let node: OperatedNode
  private let directory: FilePath
  private let logger: Logger
  private let mutex = AsyncMutex()
  private let isLoaded = LockedValue(false)

  static func start(_ jobs: JobTable, of node: OperatedNode, _ scope: FeatureScope) async {
    let history = JobHistory(jobs, node, scope)
    await history.update()
    scope.spawn { for await _ in jobs.endings { await history.update() } }
    scope.every(.seconds(3600), "job-history") { await history.update() }
    scope.onStop { _ in await history.update() }
  }

  private init(_ jobs: JobTable, _ node: OperatedNode, _ scope: FeatureScope) {
    self.jobs = jobs
    self.node = node
    directory = scope.data / "jobs"
    logger = scope.logger
  }

  /// After an error, such as a full disk, the next update writes what is missing.
  private func update() async {
    await mutex.lock()
    defer { mutex.unlock() }
    do { try await node.blocking { try self.updateFiles() } } catch {
      if !Task.isCancelled { logger.warning("saving jobs failed", ["cause": .error(error)]) }
    }
  }

  private func updateFiles() throws {
    let files = LocalFileSystem()
    let names: [String] = try files.exists(directory) ? files.list(directory).map(\.name) : []
    var unused = Set(
      names.filter { $0.hasSuffix(".json") && $0.dropLast(5).allSatisfy(\.isHexDigit) || isTemporaryName($0) }
    )
    if !isLoaded.withLock({ $0 }) && !unused.isEmpty {
      let routes = OperatedNode.operations.map { $0.bound(to: node).route }
      jobs.restore(unused.compactMap(read), routes: routes)
    }
    isLoaded.withLock { $0 = true }
    let missing = jobs.history().filter { unused.remove($0.fileName) == nil }
    for name in unused { try files.remove(directory / name) }
    for record in missing {
      try files.createDirectories(directory)
      let text = try JSONValue(encoding: record.abridged).text()
      try files.replace(atomically: directory / record.fileName, with: ByteBuffer(text))
    }
  }

  private func read(_ name: String) -> JobRecord? {
    do {
      let bytes = try LocalFileSystem().contents(of: directory / name, bytesMaximum: Self.fileBytesMaximum)
      let record = try JSONValue(parsing: bytes.readable).decoded(as: JobRecord.self)
      return record.fileName == name ? record : nil
    } catch {
      logger.info("earlier job discarded", ["file": .string(name), "cause": .error(error)])
      return nil
    }
  }
}

extension JobRecord {
  fileprivate var fileName: String { "\(job.id).json" }
}
