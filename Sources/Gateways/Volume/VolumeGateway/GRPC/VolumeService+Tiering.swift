import Core
public import GRPC
import Needles
import Observability
import Runtime
public import VolumeProtocol

extension VolumeService {
  /// The interval between progress messages.
  private static let progressPause = Duration.seconds(1)

  public func volumeTierMoveDatToRemote(
    _ request: VolumeServerPb_VolumeTierMoveDatToRemoteRequest,
    _ responses: GRPCResponseWriter<VolumeServerPb_VolumeTierMoveDatToRemoteResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    try admit(call)
    try checkMaintenance()
    let volume = try tieredVolume(request.volumeID, request.collection)
    if volume.isRemote { return }
    let remotes = server.store.parts.remotes
    guard let name = RemoteStorageName(request.destinationBackendName), remotes[name] != nil else {
      throw GRPCStatus(
        .notFound,
        "destination \(request.destinationBackendName) not found, supported: [\(remotes.names.joined(separator: " "))]"
      )
    }
    guard !volume.info.files.contains(where: { $0.storage == name }) else {
      throw GRPCStatus(.alreadyExists, "destination \(request.destinationBackendName) already exists")
    }
    let key = UUID.random().description
    let throttle = ProgressThrottle(volume.statistics.dataBytes, call.loop.time, every: Self.progressPause)
    try await attempt("move volume \(volume.id) to \(name)") { () async throws(NeedleError) in
      try await volume.moveData(
        to: name, as: key, keepsFile: request.keepLocalDatFile,
        concurrency: Self.concurrency(request.concurrency)
      ) { (bytes) async throws(NeedleError) in
        guard let percentage = throttle.percentage(at: bytes) else { return }
        var progress = VolumeServerPb_VolumeTierMoveDatToRemoteResponse()
        progress.processed = Int64(bytes)
        progress.processedPercentage = percentage
        try await Self.notify(progress, responses)
      }
    }
    server.store.recordChange(of: volume.id)
    server.logger.info(
      "moved volume data to remote storage",
      ["volume": .describing(volume.id), "storage": .describing(name), "key": .string(key)])
  }

  /// Moves the data of a volume back from remote storage.
  public func volumeTierMoveDatFromRemote(
    _ request: VolumeServerPb_VolumeTierMoveDatFromRemoteRequest,
    _ responses: GRPCResponseWriter<VolumeServerPb_VolumeTierMoveDatFromRemoteResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    try admit(call)
    let volume = try tieredVolume(request.volumeID, request.collection)
    guard let object = volume.info.files.first else { throw GRPCStatus(.notTiered(volume.id)) }
    let remotes = server.store.parts.remotes
    guard remotes[object.storage] != nil else {
      throw GRPCStatus(
        .notFound,
        "remote storage \(object.storage) not found from supported: [\(remotes.names.joined(separator: " "))]"
      )
    }
    let throttle = ProgressThrottle(volume.statistics.dataBytes, call.loop.time, every: Self.progressPause)
    try await attempt("move volume \(volume.id) from \(object.storage)") { () async throws(NeedleError) in
      try await volume.moveDataBack(
        keepsObject: request.keepRemoteDatFile, concurrency: Self.concurrency(request.concurrency)
      ) { (bytes) async throws(NeedleError) in
        guard let percentage = throttle.percentage(at: bytes) else { return }
        var progress = VolumeServerPb_VolumeTierMoveDatFromRemoteResponse()
        progress.processed = Int64(bytes)
        progress.processedPercentage = percentage
        try await Self.notify(progress, responses)
      }
    }
    server.store.recordChange(of: volume.id)
    server.logger.info(
      "moved volume data back from remote storage",
      ["volume": .describing(volume.id), "storage": .describing(object.storage)])
  }

  private func tieredVolume(_ id: UInt32, _ collection: String) throws(GRPCStatus) -> NeedleVolume {
    let volume = try volume(id) { "volume \($0) not found" }
    guard volume.collection == collection else {
      throw GRPCStatus(
        .invalidArgument, "existing collection:\(volume.collection) unexpected input: \(collection)")
    }
    return volume
  }

  private static func concurrency(_ requested: Int32) -> Int? { requested > 0 ? Int(requested) : nil }

  private static func notify<Response>(
    _ progress: Response, _ responses: GRPCResponseWriter<Response>
  ) async throws(NeedleError) {
    do {
      try await responses.send(progress)
    } catch {
      // The caller has left.
      throw .notRun(.cancelled)
    }
  }
}

/// A limit on the frequency of progress messages.
private final class ProgressThrottle: Sendable {
  private let total: Int
  private let time: any TimeSource
  private let pause: Duration
  private let next: LockedValue<MonotonicInstant>

  init(_ total: Int, _ time: any TimeSource, every pause: Duration) {
    self.total = total
    self.time = time
    self.pause = pause
    next = LockedValue(time.monotonic.advanced(by: pause))
  }

  /// The progress in percent; nil until the next message is due.
  func percentage(at bytes: Int) -> Float? {
    let now = time.monotonic
    let isDue = next.withLock { next in
      guard now >= next else { return false }
      next = now.advanced(by: pause)
      return true
    }
    return isDue ? total == 0 ? 100 : Float(bytes) * 100 / Float(total) : nil
  }
}
