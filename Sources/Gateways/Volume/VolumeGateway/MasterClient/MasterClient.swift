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
  let shardLocations: ShardLookupCache
  let disconnections: MetricFamily<Counter>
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
    let (name, loop, timeout) = ("shell", channels.loop, Duration.seconds(5))
    let lease = LockedValue(MasterPb_LeaseAdminTokenResponse())
    // The release needs the token of the last response, so a request is never cancelled.
    let renew: @Sendable () async throws -> Void = { [self] in
      var request = MasterPb_LeaseAdminTokenRequest()
      (request.previousToken, request.previousLockTime) = lease.withLock { ($0.token, $0.lockTsNs) }
      (request.lockName, request.clientName) = (name, "volume server \(server.id)")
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
