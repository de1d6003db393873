import GRPC
import Observability
import Runtime
public import VolumeProtocol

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
