public import GRPC
import Needles
public import VolumeProtocol

extension VolumeService {
  public func allocateVolume(
    _ request: VolumeServerPb_AllocateVolumeRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_AllocateVolumeResponse {
    try admit(call)
    try checkMaintenance()
    try VolumeFileName.check(collection: request.collection)
    let id = VolumeID(rawValue: request.volumeID)
    let placement = try placement(request.replication)
    let ttl: TimeToLive
    do {
      ttl = try TimeToLive.parse(request.ttl)
    } catch {
      throw GRPCStatus(.invalidArgument, "\(error)")
    }
    // Reported before an error in the requested version.
    if server.store.volume(id) != nil || server.shards.volume(id) != nil {
      throw GRPCStatus(.volumeExists(id))
    }
    try await attempt { () async throws(NeedleError) in
      try await server.store.allocate(
        id, collection: request.collection, placement: placement, ttl: ttl, version: request.version,
        diskType: request.diskType, preallocatedBytes: Int(clamping: request.preallocate))
    }
    return VolumeServerPb_AllocateVolumeResponse()
  }

  private func placement(_ text: String) throws(GRPCStatus) -> ReplicaPlacement {
    do {
      return try ReplicaPlacement(parsing: text)
    } catch {
      throw GRPCStatus(.invalidArgument, "\(error)")
    }
  }

  public func volumeMount(
    _ request: VolumeServerPb_VolumeMountRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeMountResponse {
    try admit(call)
    let id = VolumeID(rawValue: request.volumeID)
    try await attempt(notFound: "volume \(id) not found on disk") { () async throws(NeedleError) in
      try await server.store.mount(id)
      try await server.shards.applyLateDeletions(to: id)
    }
    return VolumeServerPb_VolumeMountResponse()
  }

  /// Closes a volume. Its files stay.
  public func volumeUnmount(
    _ request: VolumeServerPb_VolumeUnmountRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeUnmountResponse {
    try admit(call)
    try await attempt { () async throws(NeedleError) in
      try await server.store.unmount(VolumeID(rawValue: request.volumeID))
    }
    return VolumeServerPb_VolumeUnmountResponse()
  }

  /// Moves the index of a volume to the index directory.
  public func volumeConsolidateIndex(
    _ request: VolumeServerPb_VolumeConsolidateIndexRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeConsolidateIndexResponse {
    try admit(call)
    try checkMaintenance()
    let id = VolumeID(rawValue: request.volumeID)
    try await attempt(notFound: "volume \(id) not found on disk") { () async throws(NeedleError) in
      try await server.store.consolidateIndex(id)
    }
    return VolumeServerPb_VolumeConsolidateIndexResponse()
  }

  public func volumeDelete(
    _ request: VolumeServerPb_VolumeDeleteRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeDeleteResponse {
    try admit(call)
    let id = VolumeID(rawValue: request.volumeID)
    let condition: DeletionCondition =
      request.onlyEmpty ? .ifEmpty : request.onlyGarbage ? .ifGarbage : .always
    try await attempt(notFound: "delete volume \(id) not found on disk", "DeleteVolume \(id)") {
      () async throws(NeedleError) in
      try await server.store.delete(id, if: condition, keepsRemoteData: request.keepRemoteData)
    }
    await server.removeOrphanedObjects(of: id)
    return VolumeServerPb_VolumeDeleteResponse()
  }

  public func deleteCollection(
    _ request: VolumeServerPb_DeleteCollectionRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_DeleteCollectionResponse {
    try admit(call)
    try await attempt { () async throws(NeedleError) in
      try await server.store.deleteCollection(request.collection)
    }
    try await onShards { () async throws(ErasureError) in
      try await server.shards.deleteCollection(request.collection)
    }
    return VolumeServerPb_DeleteCollectionResponse()
  }

  /// Runs an operation on needles. A missing volume becomes `notFound` with this call's own text.
  private func attempt(
    notFound text: String, _ context: String = "", _ work: () async throws(NeedleError) -> Void
  ) async throws(GRPCStatus) {
    do {
      try await work()
    } catch .volumeNotFound {
      throw GRPCStatus(.notFound, text)
    } catch {
      throw GRPCStatus(error, context)
    }
  }

  // MARK: Read-only state

  public func volumeMarkReadonly(
    _ request: VolumeServerPb_VolumeMarkReadonlyRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeMarkReadonlyResponse {
    try admit(call)
    let volume = try volume(request.volumeID) { "volume \($0) not found" }
    try await markReadOnly(volume, canDelete: request.canDelete, persists: request.persist)
    return VolumeServerPb_VolumeMarkReadonlyResponse()
  }

  /// Makes a volume read-only.
  ///
  /// The master is notified before, so that it sends no more writers here, and again after, because a
  /// heartbeat in between may have reported the volume as writable.
  func markReadOnly(
    _ volume: NeedleVolume, canDelete: Bool = false, persists: Bool
  ) async throws(GRPCStatus) {
    try await notifyMaster(volume, isReadOnly: true)
    try await attempt { () async throws(NeedleError) in
      try await volume.markReadOnly(canDelete: canDelete, persists: persists)
    }
    server.store.recordChange(of: volume.id)
    try await notifyMaster(volume, isReadOnly: true)
  }

  public func volumeMarkWritable(
    _ request: VolumeServerPb_VolumeMarkWritableRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeMarkWritableResponse {
    try admit(call)
    let volume = try volume(request.volumeID) { "volume \($0) not found" }
    try checkMaintenance()
    try await attempt { () async throws(NeedleError) in try await volume.markWritable() }
    server.store.recordChange(of: volume.id)
    try await notifyMaster(volume, isReadOnly: false)
    return VolumeServerPb_VolumeMarkWritableResponse()
  }

  private func notifyMaster(_ volume: NeedleVolume, isReadOnly: Bool) async throws(GRPCStatus) {
    guard let summary = server.store.summaries.first(where: { $0.id == volume.id }) else {
      throw GRPCStatus(.notFound, "volume \(volume.id) not found")
    }
    do {
      try await server.master.notify(
        readOnly: isReadOnly, MasterPb_VolumeInformationMessage(summary).short)
    } catch {
      let word = isReadOnly ? "read only" : "writable"
      throw GRPCStatus(.unavailable, "\(error): set volume \(volume.id) to \(word) on master")
    }
  }

  // MARK: Settings

  /// Changes the replica placement of a volume. Errors are part of the response.
  public func volumeConfigure(
    _ request: VolumeServerPb_VolumeConfigureRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeConfigureResponse {
    try admit(call)
    try checkMaintenance()
    let id = VolumeID(rawValue: request.volumeID)
    var response = VolumeServerPb_VolumeConfigureResponse()
    let context = "volume configure replication volume_id:\(id) replication:\"\(request.replication)\""
    let placement: ReplicaPlacement
    do {
      placement = try ReplicaPlacement(parsing: request.replication)
    } catch {
      response.error = "\(context): \(error)"
      return response
    }
    do {
      try await server.store.configure(id, placement: placement)
    } catch .volumeNotFound {
      let missing = "volume \(id) not found on disk"
      response.error = "\(context): \(missing). Also failed to restore mount: \(missing)"
    } catch {
      response.error = "\(context): \(error)"
    }
    return response
  }
}
