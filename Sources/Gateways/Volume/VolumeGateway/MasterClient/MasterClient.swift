import Core
public import GRPC
public import Observability
public import Runtime
public import TLS
public import VolumeProtocol

/// The client of a volume server for its masters: heartbeats, lookups and notifications. Any task may use it.
public final class MasterClient: Sendable {
  enum HeartbeatIntervals {
    /// Between regular heartbeats.
    static let pulse = LeaderDiscovery.pulse
    /// Between heartbeats with all erasure-coded volumes.
    static let shards = Duration.seconds(85)
    /// The pause after no master has returned its configuration.
    static let configurationPause = Duration.milliseconds(1790)
    /// The timeout of a request for the configuration.
    static let configurationTimeout = Duration.seconds(5)
  }

  struct Shared {
    var current: ServerAddress?
    var rules = MasterConfiguration()
    var hasLeft = false
    var isBeating = false
  }

  public let server: VolumeServerIdentity
  /// The masters from the command line.
  public let seeds: [ServerAddress]
  public let channels: MasterChannels
  let changes: ChangeQueue
  let shared = LockedValue(Shared())
  let locations: VolumeLookupCache
  private let shardLocations: ShardLookupCache
  private let disconnections: MetricFamily<Counter>
  let logger: Logger

  public init(
    _ server: VolumeServerIdentity, seeds: [ServerAddress], channels: MasterChannels, metrics: MetricRegistry,
    logger: Logger
  ) {
    precondition(!seeds.isEmpty, "there is a master to begin with")
    self.server = server
    self.seeds = seeds
    self.channels = channels
    self.logger = logger
    changes = ChangeQueue(channels.loop)
    locations = VolumeLookupCache(time: channels.loop.time)
    shardLocations = ShardLookupCache(time: channels.loop.time)
    disconnections = metrics.counter(
      "SeaweedFS_volumeServer_master_disconnections", help: "Heartbeat streams that failed, by master.",
      labels: ["address"], naming: .foreign)
  }

  /// The master that receives the heartbeats, or received the last one; before that the first seed.
  public var current: ServerAddress { shared.withLock { $0.current } ?? seeds[0] }

  /// The configuration that the master announced last.
  public var rules: MasterConfiguration { shared.withLock { $0.rules } }

  /// True after the server has left its master for good. It still serves clients.
  public var hasLeft: Bool { shared.withLock { $0.hasLeft } }

  /// True while a master receives the heartbeats.
  public var isBeating: Bool { shared.withLock { $0.isBeating } }

  // MARK: Configuration

  /// Requests the configuration of the cluster from one master after the other until one responds.
  ///
  /// - Throws: `cancelled` only.
  public func configuration() async throws(MasterError) -> MasterPb_GetMasterConfigurationResponse {
    while true {
      for seed in seeds {
        do {
          let response = try await channels.master(seed).getMasterConfiguration(
            .init(), .betweenServers(HeartbeatIntervals.configurationTimeout))
          shared.withLock { shared in
            shared.current = shared.current ?? seed
            shared.rules = MasterConfiguration(
              volumeBytesMaximum: UInt64(response.volumeSizeLimitMB) << 20,
              preallocates: response.volumePreallocate)
          }
          return response
        } catch {
          guard !Task.isCancelled else { throw .cancelled }
          logger.warning(
            "requesting configuration from master failed",
            ["master": .string(seed.description), "cause": .error(error)])
        }
      }
      do {
        try await channels.loop.time.sleep(for: HeartbeatIntervals.configurationPause)
      } catch {
        throw .cancelled
      }
    }
  }

  // MARK: The shell's lock

  /// Runs `body` with the lock that `lock` takes in `weed shell`, and cancels it if the lock cannot be renewed.
  public func withShellLock<Output: Sendable>(_ body: @escaping @Sendable () async throws -> Output)
    async throws -> Output
  {
    let name = "shell"
    let loop = channels.loop
    let timeout = Duration.seconds(5)
    let lease = LockedValue(MasterPb_LeaseAdminTokenResponse())
    // The release needs the token of the last response, so a request is never cancelled.
    let renew: @Sendable () async throws -> Void = { [self] in
      var request = MasterPb_LeaseAdminTokenRequest()
      (request.previousToken, request.previousLockTime) = lease.withLock { ($0.token, $0.lockTsNs) }
      request.lockName = name
      request.clientName = "volume server \(server.id)"
      do throws(GRPCStatus) {
        let response = try await channels.master(current).leaseAdminToken(request, .betweenServers(timeout))
        lease.withLock { $0 = response }
      } catch {
        throw GRPCStatus(.unavailable, "the lock of weed shell is not available: \(error.message)")
      }
    }
    try await loop.runUncancelled { try await renew() }
    let result = await Result<Output, any Error> {
      try await withThrowingTaskGroup(of: Output.self) { group in
        group.addTask { try await loop.run { try await body() } }
        group.addTask {
          while true {
            try await loop.time.sleep(for: .seconds(3))
            try await loop.runUncancelled { try await renew() }
          }
        }
        defer { group.cancelAll() }
        guard let output = try await group.next() else { preconditionFailure("the group has tasks") }
        return output
      }
    }
    do {
      try await loop.runUncancelled { [self] () async throws -> Void in
        var request = MasterPb_ReleaseAdminTokenRequest()
        (request.previousToken, request.previousLockTime) = lease.withLock { ($0.token, $0.lockTsNs) }
        request.lockName = name
        _ = try await channels.master(current).releaseAdminToken(request, .betweenServers(timeout))
      }
    } catch {
      logger.warning(
        "releasing the lock of weed shell failed, it will expire", ["cause": .string("\(error)")])
    }
    return try result.get()
  }

  // MARK: Changes

  /// Reports a change at once, or with the next heartbeat when there is no stream. Never waits.
  public func announce(_ change: StoreChange) { changes.append(change) }

  /// Ends the heartbeats for good.
  public func leave() {
    shared.withLock { $0.hasLeft = true }
    changes.wake()
  }
}

/// The settings of the master that volume servers apply.
public struct MasterConfiguration: Hashable, Sendable {
  /// The volume size limit; 0 before a master has announced one.
  public var volumeBytesMaximum: UInt64
  /// True to reserve disk space for the full length of new volumes.
  public var preallocates: Bool

  public init(volumeBytesMaximum: UInt64 = 0, preallocates: Bool = false) {
    self.volumeBytesMaximum = volumeBytesMaximum
    self.preallocates = preallocates
  }
}

/// The failure of a request to a master.
public enum MasterError: Error, Hashable, Sendable {
  case call(String, master: ServerAddress, GRPCStatus)
  /// The master has no location for a volume.
  case unknownVolume(UInt32, reason: String)
  case cancelled
}

extension MasterError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .call(let call, let master, let status): "grpc \(call) with master \(master): \(status.message)"
    case .unknownVolume(let volume, let reason): "volume \(volume): \(reason)"
    case .cancelled: "cancelled"
    }
  }
}

/// The gRPC connections to masters and other volume servers. All calls to a server share one.
public final class MasterChannels: Sendable {
  /// The maximum length of messages in both directions.
  public static let messageBytesMaximum = 1 << 30

  /// The event loop of all connections.
  public let loop: EventLoop
  private let tls: TLSClientContext?
  private let logger: Logger
  private let channels = LockedValue<[String: GRPCChannel]>([:])

  /// - Parameter tls: nil for plaintext.
  public init(tls: TLSClientContext?, on loop: EventLoop, logger: Logger) {
    self.loop = loop
    self.tls = tls
    self.logger = logger
  }

  /// Opens a separate connection, which the caller has to close.
  ///
  /// - Parameter admits: filters the addresses to connect to; nil for all.
  public func open(
    _ address: ServerAddress, admits: (@Sendable (IPAddress) -> Bool)? = nil
  ) -> GRPCChannel {
    var configuration = GRPCChannel.Configuration(host: address.host, port: address.grpcPort)
    configuration.tls = tls
    configuration.admits = admits
    configuration.keepalive = .seconds(60)
    configuration.keepaliveTimeout = .seconds(20)
    configuration.backoffMaximum = .seconds(5)
    return GRPCChannel(configuration, on: loop, logger: logger)
  }

  func master(_ address: ServerAddress) -> MasterPb_SeaweedServiceClient {
    MasterPb_SeaweedServiceClient(sharedChannel(address))
  }

  /// A client for short and frequent calls to another volume server.
  public func volumeServer(_ address: ServerAddress) -> VolumeServerPb_VolumeServerServiceClient {
    VolumeServerPb_VolumeServerServiceClient(sharedChannel(address))
  }

  /// The shared connection to a server. Only the operator and masters name servers, which limits their
  /// number.
  private func sharedChannel(_ address: ServerAddress) -> GRPCChannel {
    channels.withLock { channels in
      if let channel = channels[address.description] { return channel }
      let channel = open(address)
      channels[address.description] = channel
      return channel
    }
  }

  /// Closes the shared connections.
  public func close() async {
    let open = channels.withLock { channels in
      defer { channels = [:] }
      return Array(channels.values)
    }
    for channel in open { await channel.close(within: .seconds(1)) }
  }
}

extension GRPCCallOptions {
  /// The options of calls between servers.
  public static func betweenServers(_ timeout: Duration? = nil) -> GRPCCallOptions {
    var options = GRPCCallOptions()
    options.timeout = timeout
    options.limits.receivedMessageBytesMaximum = MasterChannels.messageBytesMaximum
    return options
  }
}

// MARK: Calls

extension MasterClient {
  /// The timeout of calls to a master.
  private static let timeout = Duration.seconds(30)

  // MARK: Lookup

  /// The servers with a copy of a volume, from the cache or else from the master.
  ///
  /// - Throws: `unknownVolume` when the master knows none. That is not cached.
  public func locations(of volume: UInt32) async throws(MasterError) -> [VolumeAddress] {
    if let addresses = locations.addresses(of: volume) { return addresses }
    return try await currentLocations(of: volume)
  }

  /// The servers with a copy of a volume, from the master.
  ///
  /// - Throws: `unknownVolume` when the master knows none.
  public func currentLocations(of volume: UInt32) async throws(MasterError) -> [VolumeAddress] {
    var request = MasterPb_LookupVolumeRequest()
    request.volumeOrFileIds = [String(volume)]
    let master = current
    let response: MasterPb_LookupVolumeResponse
    do {
      response = try await channels.master(master).lookupVolume(request, .betweenServers(Self.timeout))
    } catch {
      throw .call("LookupVolume", master: master, error)
    }
    guard let result = response.volumeIDLocations.first, result.error.isEmpty, !result.locations.isEmpty
    else {
      throw .unknownVolume(
        volume, reason: response.volumeIDLocations.first?.error ?? "the master knows no server")
    }
    let addresses = result.locations.map { VolumeAddress($0) }
    locations.store(addresses, of: volume)
    return addresses
  }

  /// Removes cached locations of a volume that are outdated, or suspected to be.
  ///
  /// - Parameter age: younger entries are kept.
  /// - Returns: true when the next lookup goes to a master.
  @discardableResult
  public func invalidateLocations(of volume: UInt32, olderThan age: Duration = .zero) -> Bool {
    locations.remove(volume, olderThan: age)
  }

  /// The servers with each shard of an erasure-coded volume, from the cache or else from the master.
  ///
  /// - Parameters:
  ///   - dataShards: a result with fewer shards expires soon.
  ///   - allShards: the number of data and parity shards.
  /// - Returns: the addresses by shard number; empty for an unknown volume. While no master responds, expired
  ///   entries are used.
  public func shardAddresses(
    of volume: UInt32, dataShards: Int, allShards: Int
  ) async throws(MasterError) -> [Int: [VolumeAddress]] {
    if let addresses = shardLocations.addresses(of: volume, dataShards: dataShards, allShards: allShards) {
      return addresses
    }
    var request = MasterPb_LookupEcVolumeRequest()
    request.volumeID = volume
    let master = current
    var addresses: [Int: [VolumeAddress]] = [:]
    do {
      let response = try await channels.master(master).lookupEcVolume(request, .betweenServers(Self.timeout))
      for shard in response.shardIDLocations where !shard.locations.isEmpty {
        addresses[Int(shard.shardID)] = shard.locations.map { VolumeAddress($0) }
      }
    } catch {
      if !error.message.contains("not found") {
        // Shards seldom move: an expired entry is better than none.
        if let old = shardLocations.staleAddresses(of: volume) { return old }
        throw .call("LookupEcVolume", master: master, error)
      }
    }
    shardLocations.store(addresses, of: volume)
    return addresses
  }

  /// Removes a server that failed to return a shard from the cache.
  public func invalidate(_ address: VolumeAddress, ofShard shard: Int, of volume: UInt32) {
    shardLocations.remove(address, ofShard: shard, of: volume)
  }

  /// Removes the cached locations of a volume's shards.
  public func invalidateShards(of volume: UInt32) { shardLocations.remove(volume) }

  // MARK: Read-only state

  /// Notifies the leader that a volume has become read-only or writable.
  public func notify(
    readOnly: Bool, _ volume: MasterPb_VolumeShortInformationMessage
  ) async throws(MasterError) {
    var request = MasterPb_VolumeMarkReadonlyRequest()
    request.ip = server.host
    request.port = UInt32(server.port)
    request.volumeID = volume.id
    request.collection = volume.collection
    request.replicaPlacement = volume.replicaPlacement
    request.ttl = volume.ttl
    request.diskType = volume.diskType
    request.isReadonly = readOnly
    let master = current
    do {
      _ = try await channels.master(master).volumeMarkReadonly(request, .betweenServers(Self.timeout))
    } catch {
      guard error.message.contains("Not current leader"), let leader = await leader() else {
        throw .call("VolumeMarkReadonly", master: master, error)
      }
      do {
        _ = try await channels.master(leader).volumeMarkReadonly(request, .betweenServers(Self.timeout))
      } catch {
        throw .call("VolumeMarkReadonly", master: leader, error)
      }
    }
  }

  /// The leader according to the first master that knows it.
  private func leader() async -> ServerAddress? {
    for seed in seeds {
      do {
        let response = try await channels.master(seed).getMasterConfiguration(
          .init(), .betweenServers(HeartbeatIntervals.configurationTimeout))
        if let leader = ServerAddress(response.leader) { return leader }
      } catch {
        logger.info(
          "requesting leader from master failed",
          ["master": .string(seed.description), "cause": .error(error)])
      }
    }
    return nil
  }

  // MARK: Ping

  /// Returns whether `target` is a known master. Callers must not make this server connect to any other.
  public func mayPing(_ target: ServerAddress) -> Bool { target == current || seeds.contains(target) }

  /// Pings a master.
  ///
  /// - Returns: its time, in nanoseconds since 1970.
  public func ping(_ master: ServerAddress) async throws(MasterError) -> Int64 {
    do {
      return try await channels.master(master).ping(.init(), .betweenServers(Self.timeout)).startTimeNs
    } catch {
      throw .call("Ping", master: master, error)
    }
  }
}

extension VolumeAddress {
  fileprivate init(_ location: MasterPb_Location) {
    self.init(
      url: location.url, publicURL: location.publicURL,
      grpcPort: location.grpcPort == 0 ? nil : UInt16(exactly: location.grpcPort),
      dataCenter: location.dataCenter, allowsWrites: !location.readOnly,
      allowsDeletions: !location.readOnly || location.readOnlyCanDelete)
  }
}

// MARK: Heartbeat

extension MasterClient {
  /// The reason why the heartbeats ended.
  public enum End: Hashable, Sendable {
    /// The server has left its master, or the task was cancelled.
    case left
    /// Another server uses the same data directories.
    case duplicateDirectories([String])
  }

  /// Sends heartbeats until the server leaves. May be called only once.
  public func heartbeat(for store: any HeartbeatSource) async -> End {
    await channels.loop.run { await self.heartbeatOnLoop(store) }
  }

  private func heartbeatOnLoop(_ store: any HeartbeatSource) async -> End {
    var discovery = LeaderDiscovery(seeds)
    var step = discovery.begin()
    var duplicates: [String] = []
    while true {
      guard case .connect(let master, let wait) = step else {
        logger.critical(
          "another server uses the same data directories",
          ["uuids": .string(duplicates.joined(separator: ","))])
        return .duplicateDirectories(duplicates)
      }
      let start = channels.loop.now.advanced(by: wait)
      while !hasLeft && channels.loop.now < start {
        if await changes.signal.wait(until: start) == .cancelled { return .left }
      }
      if hasLeft { return .left }
      let stream = HeartbeatStream(self, master, store)
      let end = await stream.run()
      shared.withLock { $0.isBeating = false }
      switch end {
      case nil: return .left
      case .broken(let status):
        disconnections.with(master.http).increment()
        logger.warning(
          "heartbeat stream failed",
          ["master": .string(master.description), "cause": .error(status)])
        step = discovery.step(after: .broken, with: master)
      case .redirected(let leader):
        logger.info(
          "leader changed",
          ["master": .string(master.description), "leader": .string(leader.description)])
        step = discovery.step(after: .redirected(leader), with: master)
      case .duplicate(let uuids):
        duplicates = uuids
        step = discovery.step(after: .duplicate, with: master)
      }
    }
  }
}

/// One heartbeat stream. Confined to its event loop.
private final class HeartbeatStream {
  enum End {
    case broken(GRPCStatus)
    case redirected(ServerAddress)
    case duplicate([String])
  }

  /// The responses that were received but not processed yet.
  private final class ReceivedResponses: Sendable {
    let state = LockedValue<(responses: [MasterPb_HeartbeatResponse], end: GRPCStatus?)>(([], nil))
  }

  private let client: MasterClient
  private let master: ServerAddress
  private let store: any HeartbeatSource
  private var machine: HeartbeatStateMachine

  init(_ client: MasterClient, _ master: ServerAddress, _ store: any HeartbeatSource) {
    self.client = client
    self.master = master
    self.store = store
    machine = HeartbeatStateMachine(client.server, to: master)
  }

  /// - Returns: nil when the server has left its master.
  func run() async -> End? {
    let loop = client.channels.loop
    do throws(GRPCStatus) {
      let call = try await client.channels.master(master).sendHeartbeat(.betweenServers())
      // The full heartbeat that comes first covers the pending changes.
      _ = client.changes.take()
      let report = await store.report()
      try await call.requests.send(machine.heartbeat(report))
      try await call.requests.send(machine.shardHeartbeat(report))
      client.shared.withLock { $0.current = master }
      let received = ReceivedResponses()
      let responses = call.responses
      let signal = client.changes.signal
      let receiver = loop.spawn {
        do throws(GRPCStatus) {
          while let response = try await responses.next() {
            received.state.withLock { $0.responses.append(response) }
            signal.wake()
          }
          received.state.withLock { $0.end = GRPCStatus(.unavailable, "the master has ended the stream") }
        } catch {
          received.state.withLock { $0.end = error }
        }
        signal.wake()
      }
      defer { receiver.cancel() }
      return try await sendHeartbeats(call.requests, received, loop)
    } catch {
      return Task.isCancelled ? nil : .broken(error)
    }
  }

  private func sendHeartbeats(
    _ requests: GRPCRequestWriter<MasterPb_Heartbeat>, _ received: ReceivedResponses, _ loop: EventLoop
  ) async throws(GRPCStatus) -> End? {
    var pulse = loop.now.advanced(by: MasterClient.HeartbeatIntervals.pulse)
    var shards = loop.now.advanced(by: MasterClient.HeartbeatIntervals.shards)
    while true {
      let (responses, end) = received.state.withLock { state in
        defer { state.responses = [] }
        return (state.responses, state.end)
      }
      for response in responses {
        switch machine.receive(response, rules: client.rules) {
        case .duplicate(let uuids): return .duplicate(uuids)
        case .redirect(let leader): return .redirected(leader)
        case .goOn(let rules):
          client.shared.withLock {
            $0.rules = rules
            $0.isBeating = true
          }
          if await store.adopt(rules) { pulse = loop.now }
        }
      }
      if let end { return .broken(end) }
      if client.hasLeft || Task.isCancelled {
        try await requests.send(machine.finalHeartbeat())
        try await requests.finish()
        return nil
      }
      if let changes = client.changes.take() {
        for heartbeat in machine.deltaHeartbeats(for: changes) { try await requests.send(heartbeat) }
      } else {
        machine.resetReportedState()
        pulse = loop.now
      }
      if loop.now >= pulse {
        try await requests.send(machine.heartbeat(await store.report()))
        pulse = loop.now.advanced(by: MasterClient.HeartbeatIntervals.pulse)
      }
      if loop.now >= shards {
        try await requests.send(machine.shardHeartbeat(await store.report()))
        shards = loop.now.advanced(by: MasterClient.HeartbeatIntervals.shards)
      }
      // Nothing else runs on the loop between this check and the wait: later events wake it by a task there.
      if !client.hasLeft, client.changes.isEmpty,
        received.state.withLock({ $0.responses.isEmpty && $0.end == nil })
      {
        _ = await client.changes.signal.wait(until: min(pulse, shards))
      }
    }
  }
}

/// The selection of the master that receives the heartbeats, without I/O and clock.
struct LeaderDiscovery {
  /// The reason why a heartbeat stream ended.
  enum End: Hashable {
    /// The connection failed.
    case broken
    /// The master named the leader.
    case redirected(ServerAddress)
    /// The master has the same data directories from another server.
    case duplicate
  }

  enum Step: Hashable {
    /// Open a stream after a pause.
    case connect(ServerAddress, after: Duration)
    /// Another server uses the same data directories, and one of the two has to be stopped.
    case giveUp
  }

  /// The interval between heartbeats, and the pause before the next master is tried.
  static let pulse = Duration.seconds(5)
  /// The pause before the leader is tried.
  static let redirectWait = Duration.seconds(3)
  /// The pauses after `duplicate`. For a moment a restarted server may conflict with its own former
  /// connection.
  static let duplicateWaits = [Duration.seconds(2), .seconds(4), .seconds(8)]

  private let seeds: [ServerAddress]
  private var next = 0
  private(set) var duplicates = 0

  init(_ seeds: [ServerAddress]) {
    precondition(!seeds.isEmpty, "there is a master to begin with")
    self.seeds = seeds
  }

  mutating func begin() -> Step { .connect(seed(), after: .zero) }

  /// The step that follows the end of a stream to `master`.
  mutating func step(after end: End, with master: ServerAddress) -> Step {
    switch end {
    case .broken:
      duplicates = 0
      return .connect(seed(), after: Self.pulse)
    case .redirected(let leader):
      duplicates = 0
      return .connect(leader, after: Self.redirectWait)
    case .duplicate:
      duplicates += 1
      guard duplicates <= Self.duplicateWaits.count else { return .giveUp }
      return .connect(master, after: Self.duplicateWaits[duplicates - 1])
    }
  }

  private mutating func seed() -> ServerAddress {
    defer { next = (next + 1) % seeds.count }
    return seeds[next]
  }
}

/// A queue of changes for the heartbeat task, in order.
final class ChangeQueue: Sendable {
  /// The maximum number of changes. One more drops them all, and the next heartbeat has the full state.
  static let countMaximum = 1024

  private struct PendingChanges {
    var changes: [StoreChange] = []
    var hasOverflowed = false
  }

  private let loop: EventLoop
  private let pending = LockedValue(PendingChanges())
  /// Wakes the heartbeat task. Used on the loop only.
  let signal: AsyncCondition

  init(_ loop: EventLoop) {
    self.loop = loop
    signal = AsyncCondition(loop)
  }

  func append(_ change: StoreChange) {
    pending.withLock { pending in
      if pending.changes.count >= Self.countMaximum {
        pending.changes = []
        pending.hasOverflowed = true
      }
      if !pending.hasOverflowed { pending.changes.append(change) }
    }
    wake()
  }

  var isEmpty: Bool { pending.withLock { $0.changes.isEmpty && !$0.hasOverflowed } }

  /// Removes and returns all changes; nil after an overflow.
  func take() -> [StoreChange]? {
    pending.withLock { pending in
      defer { pending = PendingChanges() }
      return pending.hasOverflowed ? nil : pending.changes
    }
  }

  func wake() { loop.spawn { self.signal.wake() } }
}
