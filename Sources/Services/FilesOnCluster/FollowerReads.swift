import Chunks
package import ClusterCalls
package import Core
import Database
import Disk
package import EventLog
package import Features
package import FileInterface
package import FileService
import LibP2P
import LogReplication
package import Namespace
import Observability
package import Projections
import Runtime

/// Lets a follower read files from its own tables and from the holders of their chunks.
///
/// A request first fetches the list of uncommitted writes from the leader, which needs no query there, and
/// then passes its read barrier. A write that has left the leader's memory before the first step is in the
/// tables after the second step, so the request misses no write.
package struct FollowerReads: Sendable {
  package typealias Calls = PeerMethod<Request, Response>

  package enum Request: Codable, Hashable, Sendable {
    case state(user: String, identity: String, unlessLocked: [ByteBuffer]?, needsRoutes: Bool)
    case statistics
    case recordAccess(inode: UInt64)
  }

  package struct Response: Codable, Sendable {
    /// The files with uncommitted writes, or nil if the leader has to serve the read.
    var written: [FileService.WrittenFile]?
    var routes: [DiskRoute]?
    var statistics: FileSystemStatistics?
  }

  /// The time for which disk routes are cached. An outdated route only makes a read fall back to the leader.
  private static let routesKept = Duration.seconds(1)

  fileprivate let calls: Calls
  fileprivate let namespace: DomainService<NamespaceDomain>
  fileprivate let content: ClusterReads
  fileprivate let scope: FeatureScope
  private let log: EventLog
  private let routes = LockedValue((all: [DiskRoute](), expiry: MonotonicInstant(nanoseconds: 0)))
  private let calling = KeyedMutex<Request>()
  private let lastCall = LockedValue<(request: Request, sent: MonotonicInstant, outcome: Calls.Outcome)?>(nil)

  /// - Parameter identity: describes the key and the rights of a user. A follower serves only users for whom
  ///   the leader has the same description.
  package init(
    _ calls: Calls, _ namespace: DomainService<NamespaceDomain>, _ content: ClusterReads, log: EventLog,
    service: FeatureReference<FileService>, identity: @escaping @Sendable (_ user: String) -> String?,
    _ scope: FeatureScope
  ) async throws {
    self.calls = calls
    self.namespace = namespace
    self.content = content
    self.log = log
    self.scope = scope
    try await calls.start(scope) { request, _ in
      guard let service = service.started() else { return nil }
      var response = Response()
      switch request {
      case .state(let user, let claimed, let path, let needsRoutes):
        if identity(user) == claimed { response.written = service.writtenFiles(unlessLocked: path) }
        try await service.flushJournal()
        if needsRoutes { response.routes = service.routes }
      case .statistics: response.statistics = try await service.statistics()
      case .recordAccess(let inode): await service.recordAccess(to: InodeNumber(inode))
      }
      return response
    }
  }

  /// Returns a view of the files for one request, or nil if the leader has to serve the request.
  package func begin(for user: String, identity: String, unlessLocked path: [ByteBuffer]?) async -> (
    any FileReading
  )? {
    do {
      let needsRoutes = routes.withLock { $0.expiry } < scope.time.monotonic
      let outcome = try await shareCall(
        .state(user: user, identity: identity, unlessLocked: path, needsRoutes: needsRoutes))
      if let new = outcome.response.routes {
        routes.withLock { $0 = (new, scope.time.monotonic.advanced(by: Self.routesKept)) }
      }
      guard let written = outcome.response.written else { return nil }
      try await log.passBarrier()
      // A deposed leader knows nothing of the locks and revocations of its successor.
      guard outcome.node == scope.features.clusterStatus?.activeLeader else { return nil }
      let partition = PartitionID(namespace.domain.topic, 0)
      let end = ConsistencyToken(partition, next: try log.partition(partition).extent().end)
      try await namespace.read(atLeast: end, isBrief: true) { _ in }
      return FollowerFiles(node: self, written: written, routes: LockedValue(routes.withLock { $0.all }))
    } catch {
      scope.logger.debug("read left to the leader", ["cause": .error(error)])
      return nil
    }
  }

  /// Equal requests that wait together share one call, which is sent after all of them have arrived.
  private func shareCall(_ request: Request) async throws -> Calls.Outcome {
    let arrival = scope.time.monotonic
    await calling.lock(request)
    defer { calling.unlock(request) }
    if let last = lastCall.withLock({ $0 }), last.request == request, last.sent > arrival {
      return last.outcome
    }
    let sent = scope.time.monotonic
    let outcome = try await calls.callLeader(request, isRepeatable: true, waits: false)
    lastCall.withLock { $0 = (request, sent, outcome) }
    return outcome
  }
}

/// The files as one request sees them. A handle is the number of an inode, and does not keep a deleted file from being removed.
private struct FollowerFiles: FileReading {
  let node: FollowerReads
  let written: [FileService.WrittenFile]
  /// The routes to the disks. They are cleared after a failed read, because the leader then knows better
  /// which disks work.
  let routes: LockedValue<[DiskRoute]>
  let hasRecordedAccess = LockedValue(false)

  func lookUp(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    let found = try await query { queries throws(DatabaseError) in
      try await queries.lookUp(name, in: directory, as: caller)
    }
    return current(try found.get())
  }

  func attributes(of inode: InodeNumber) async throws(FileOperationError) -> FileAttributes {
    let found = try await query { queries throws(DatabaseError) in try await queries.inode(inode) }
    guard let found else { throw FileOperationError(.stale) }
    return current(found.attributes)
  }

  func entries(
    of directory: InodeNumber, after cookie: UInt64, maximum: Int, keepsAccessTime: Bool, as caller: Caller
  )
    async throws(FileOperationError) -> [FileInterface.DirectoryEntry]
  {
    let attributes = try await open(directory, .read, as: caller).attributes
    if cookie == 0 && !keepsAccessTime { await recordAccess(attributes) }
    return try await query { queries throws(DatabaseError) in
      try await queries.entries(of: directory, after: cookie, maximum: maximum)
    }.map { .init(name: $0.name, cookie: $0.cookie, attributes: current($0.inode.attributes)) }
  }

  func open(_ inode: InodeNumber, _ mode: OpenMode, as caller: Caller) async throws(FileOperationError)
    -> OpenedFile
  {
    let attributes = try await attributes(of: inode)
    if attributes.links == 0 { throw FileOperationError(.stale) }
    try Permissions.check(.read, of: attributes, for: caller)
    return OpenedFile(handle: FileHandle(rawValue: inode.rawValue), attributes: attributes)
  }

  func close(_ handle: FileHandle) {}

  func read(_ handle: FileHandle, at offset: UInt64, count: Int) async throws(FileOperationError)
    -> ByteBuffer
  {
    let known = routes.withLock { $0 }
    let found = try await query { queries throws(DatabaseError) -> (FileAttributes, [ReadPart]?)? in
      guard let file = try await queries.inode(InodeNumber(handle.rawValue)) else { return nil }
      let parts = try await queries.locate(offset..<offset + UInt64(count), of: file, on: known)
      return (file.attributes, parts)
    }
    guard let (attributes, parts) = found else { throw FileOperationError(.stale) }
    await recordAccess(attributes)
    if let parts, !written.contains(where: { $0.inode == handle.rawValue }) {
      if let content = await node.content.content(of: parts) { return content }
      routes.withLock { $0 = [] }
    }
    return try await attempt {
      try await node.content.read(inode: handle.rawValue, at: offset, count: count)
    }
  }

  func extendedAttribute(_ name: ByteBuffer, of inode: InodeNumber) async throws(FileOperationError)
    -> ByteBuffer
  {
    let value = try await query { queries throws(DatabaseError) in
      try await queries.extendedAttribute(name, of: inode)
    }
    guard let value else { throw FileOperationError(.noData) }
    return value
  }

  func statistics() async throws(FileOperationError) -> FileSystemStatistics {
    let outcome = try await attempt { try await node.calls.callLeader(.statistics, isRepeatable: true) }
    guard let statistics = outcome.response.statistics else { throw FileOperationError(.inputOutput) }
    return statistics
  }

  private func current(_ stored: FileAttributes) -> FileAttributes {
    guard let file = written.first(where: { $0.inode == stored.inode.rawValue }) else { return stored }
    var attributes = stored
    attributes.size = file.size
    attributes.modified = Timestamp(nanoseconds: file.modifiedNanoseconds)
    return attributes
  }

  private func recordAccess(_ attributes: FileAttributes) async {
    guard attributes.isAccessDue(at: node.scope.time.wall),
      !hasRecordedAccess.withLock({ exchange(&$0, with: true) })
    else { return }
    let request = FollowerReads.Request.recordAccess(inode: attributes.inode.rawValue)
    do { _ = try await node.calls.callLeader(request, isRepeatable: true, waits: false) } catch {
      node.scope.logger.debug("recording an access failed", ["cause": .error(error)])
    }
  }

  private func query<Output: Sendable>(
    _ body: @escaping @Sendable (NamespaceQueries) async throws(DatabaseError) -> Output
  )
    async throws(FileOperationError) -> Output
  {
    try await attempt {
      try await node.namespace.read(isBrief: true) { tables throws(DatabaseError) in
        try await body(NamespaceQueries(tables))
      }
    }
  }

  /// Reports a failure of the cluster or of the tables as EINTR, since a repetition of the request may succeed.
  private func attempt<Output>(_ body: () async throws -> Output) async throws(FileOperationError) -> Output {
    do { return try await body() } catch {
      throw error as? FileOperationError ?? FileOperationError(.interrupted, "\(error)")
    }
  }
}

extension NamespaceQueries {
  /// Returns the locations of a range of a file, or nil unless the whole range is in stripes without patches
  /// whose data chunks all have routes.
  fileprivate func locate(_ range: Range<UInt64>, of file: StoredInode, on routes: [DiskRoute])
    async throws(DatabaseError) -> [ReadPart]?
  {
    let stripeBytes = UInt64(file.stripeBytes)
    guard stripeBytes > 0, !range.isEmpty, range.upperBound <= file.attributes.size else { return nil }
    let indexes = range.lowerBound / stripeBytes..<(range.upperBound - 1) / stripeBytes + 1
    guard let stripes = try await content(of: file.attributes.inode, in: indexes)?.stripes,
      stripes.map(\.index).elementsEqual(indexes)
    else { return nil }
    var parts: [ReadPart] = []
    for stripe in stripes {
      let stored = StoredStripe(stripe, of: file.origin(of: stripe), stripeBytes: file.stripeBytes)
      let start = stripe.index * stripeBytes
      let part = Int(max(range.lowerBound, start) - start)..<Int(min(range.upperBound - start, stripeBytes))
      guard part.upperBound <= stripe.contentBytes, let location = StripeLocation(stored, on: routes) else {
        return nil
      }
      parts.append(.stripe(location, part))
    }
    return parts
  }
}
