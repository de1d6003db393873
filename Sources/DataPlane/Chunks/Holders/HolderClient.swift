import Core
import Disk
import Protobuf
public import Runtime

/// The leader's side of the protocol with one `ChunkHolder`. There is one client for each node and epoch.
///
/// A holder that cannot be reached counts as stalled until its next heartbeat, so that reads and writes go
/// around its disks without waiting. After `offlineAfter` the disks are offline, and the calls that depend on
/// them fail.
public final class HolderClient: Sendable {
  private struct State {
    var session: UInt64 = 0
    /// The time since which the holder has been unreachable, or nil while it responds.
    var unreachableSince: MonotonicInstant?
    var disks: [ChunkResponse.Disk] = []
    var assignment: Varve_Chunk_V1_Assignment?
    /// The names of the disks that the last heartbeat or a later response has reported as stalled.
    var stalled: Set<String> = []
  }

  static let offlineAfter = Duration.seconds(30)
  private static let heartbeatTimeout = Duration.seconds(2)
  /// The timeout of a request. It is longer than the deadline of a disk, so that a holder reports a stalled
  /// disk itself.
  private static let timeout = Duration.seconds(10)
  private static let pollInterval = Duration.milliseconds(100)
  /// The throughput that the timeouts assume. A slower network misses them.
  private static let bytesPerSecondMinimum = 4 << 20

  /// The ID by which other nodes find the holder.
  let id: String
  private let transport: any ChunkTransport
  private let epoch: UInt32
  private let time: any TimeSource
  private let state = LockedValue(State())
  private let budget = AsyncSemaphore(permits: ChunkProtocol.bytesInFlightMaximum)
  private let bytesInFlight = LockedValue(0)

  public init(of id: String, _ transport: any ChunkTransport, epoch: UInt32, time: any TimeSource) {
    self.id = id
    self.transport = transport
    self.epoch = epoch
    self.time = time
  }

  /// The disks of the holder's configuration, as of its last heartbeat.
  public var disks: [ChunkResponse.Disk] { state.withLock { $0.disks }.filter(\.isConfigured) }

  public func isStalled(_ disk: String) -> Bool {
    state.withLock { $0.unreachableSince != nil || $0.stalled.contains(disk) }
  }

  var isOffline: Bool {
    state.withLock { $0.unreachableSince }.map { time.monotonic.since($0) >= Self.offlineAfter } ?? false
  }

  var isBusy: Bool { bytesInFlight.withLock { $0 } > ChunkProtocol.bytesInFlightMaximum / 16 }

  /// Sets the disks that the holder has apart from its configuration. Every heartbeat repeats them, since the holder may restart.
  public func assign(_ disks: [ChunkResponse.Disk]) async {
    let isUrgent = state.withLock { state in
      if state.assignment?.disks == disks { return false }
      var assignment = state.assignment ?? Varve_Chunk_V1_Assignment()
      assignment.version += 1
      assignment.disks = disks
      state.assignment = assignment
      return state.unreachableSince == nil
    }
    if isUrgent { await sendHeartbeat() }
  }

  /// Finds out whether the holder responds, and which disks it has.
  public func sendHeartbeat() async {
    var request = ChunkRequest()
    request.operation = .heartbeat
    request.epoch = epoch
    if let assignment = state.withLock({ $0.assignment }) { request.assignment = assignment }
    do {
      let disks = try await transport.send(request, content: [], within: Self.heartbeatTimeout).response.disks
      let stalled = Set(disks.filter(\.isStalled).map(\.name))
      state.withLock {
        $0.unreachableSince = nil
        $0.disks = disks
        $0.stalled = stalled
      }
    } catch {
      recordUnreachable()
    }
  }

  /// Returns nil for a disk without a marker.
  public func marker(of disk: String) async throws(ChunkError) -> DiskMarker? {
    let request = ChunkRequest(.readMarker, on: DiskMarker(diskID: disk, nodeID: "", clusterID: ""))
    let content = try await call(request, on: DiskNumber(0)).content
    do { return content.isEmpty ? nil : try DiskMarker(parsing: content) } catch { throw .marker(error) }
  }

  /// Prepares a new disk, see `DiskMarker.initialize`.
  public func initialize(_ marker: DiskMarker, isRestricted: Bool = false) async throws(ChunkError) {
    var request = ChunkRequest(.initialize, on: marker)
    request.isRestricted = isRestricted
    _ = try await call(request, on: DiskNumber(0))
  }

  // MARK: Calls

  /// - Parameter number: names the disk in errors.
  func call(
    _ request: ChunkRequest, content: [ByteBuffer] = [], on number: DiskNumber,
    _ patience: Patience = .untilStalled
  ) async throws(ChunkError) -> ChunkReply {
    if case .beyondStall(let duration) = patience { await wait(for: request.disk, atMost: duration) }
    var request = request
    request.epoch = epoch
    request.contentBytes = UInt32(content.reduce(0) { $0 + $1.count })
    let cost = request.operation == .sync ? 0 : ChunkProtocol.cost(of: request)
    // A sync serves many writers, so it neither waits for other requests nor fails with its task.
    if cost > 0 {
      do { try await budget.acquire(cost) } catch { throw .notRun(.cancelled) }
    }
    bytesInFlight.withLock { $0 += cost }
    defer {
      bytesInFlight.withLock { $0 -= cost }
      budget.release(cost)
    }
    while true {
      if isStalled(request.disk) { throw .disk(.stalled(number)) }
      request.session = state.withLock { $0.session }
      guard let reply = await send(request, content, patience) else { throw .disk(.stalled(number)) }
      guard let error = reply.response.error(of: request, on: number) else { return reply }
      // The request is retried if another change has raised the session while the request was in flight.
      if error == .fenced, state.withLock({ $0.session }) != request.session { continue }
      if error.isStall { _ = state.withLock { $0.stalled.insert(request.disk) } }
      throw error
    }
  }

  /// Sends a request once. Returns nil if no response has arrived.
  private func send(_ request: ChunkRequest, _ content: [ByteBuffer], _ patience: Patience) async
    -> ChunkReply?
  {
    // The timeout covers all bytes in flight, since the requests to a holder share one connection.
    let bytes = max(bytesInFlight.withLock { $0 }, Int(request.contentBytes), Int(request.fileBytesMaximum))
    let policy = DiskMonitoringPolicy()
    let timeout =
      switch request.operation {
      case .initialize, .sample, .readHeaders: policy.syncDeadline
      default: patience == .untilLate ? policy.readDeadline : Self.timeout
      }
    do {
      return try await transport.send(
        request, content: content, within: timeout + .seconds(bytes / Self.bytesPerSecondMinimum))
    } catch {
      if [.write, .delete, .initialize].contains(request.operation) { giveUpChanges() }
      if patience != .untilLate || error as? NetworkError != .timedOut { recordUnreachable() }
      return nil
    }
  }

  var token: ChunkFence.Token { ChunkFence.Token(epoch: epoch, session: state.withLock { $0.session }) }

  /// Starts a new session after a change was given up. That change may still arrive, and the disk refuses it
  /// once a later change has begun.
  func giveUpChanges() { state.withLock { $0.session += 1 } }

  private func recordUnreachable() {
    state.withLock { $0.unreachableSince = $0.unreachableSince ?? time.monotonic }
  }

  private func wait(for disk: String, atMost duration: Duration) async {
    let end = time.monotonic.advanced(by: duration)
    while isStalled(disk) && time.monotonic < end {
      do { try await time.sleep(for: Self.pollInterval) } catch { return }
      if isOffline { return }
    }
  }
}

extension ChunkRequest {
  init(_ operation: Operation, on marker: DiskMarker, _ names: [ChunkFileName] = []) {
    self.init()
    self.operation = operation
    self.names = names.map(\.message)
    disk = marker.diskID
    nodeID = marker.nodeID
    clusterID = marker.clusterID
  }

  /// Turns a READ into a READ_PART.
  func limited(to range: Range<Int>, dataBytes: Int) -> ChunkRequest {
    var request = self
    request.operation = .readPart
    request.dataBytes = UInt32(clamping: dataBytes)
    request.offset = UInt32(clamping: range.lowerBound)
    request.length = UInt32(clamping: range.count)
    request.fileBytesMaximum = UInt32(clamping: range.count + ChunkHeader.bytesMaximum)
    return request
  }
}
