import Core
import Disk
import Needles
import Observability
import Protobuf
import Runtime
import VolumeProtocol

/// The persistent state of a volume server, in the file `state.pb` beside the indexes of the first directory.
final class ServerState: Sendable {
  private static let name = "state.pb"
  private static let bytesMaximum = 64 << 10

  private let files: any FileSystem
  private let pool: BlockingPool
  private let path: FilePath
  private let value: LockedValue<VolumeServerPb_VolumeServerState>
  /// Serializes changes.
  private let mutex = AsyncMutex()

  private init(_ store: VolumeStore, _ path: FilePath, _ state: VolumeServerPb_VolumeServerState) {
    files = store.parts.files
    pool = store.parts.pool
    self.path = path
    value = LockedValue(state)
  }

  /// Reads the state of a server. Without a file it is empty.
  static func load(_ store: VolumeStore, logger: Logger) async throws(NeedleError) -> ServerState {
    let path = store.locations[0].indexPath / name
    let files = store.parts.files
    let state = try await store.parts.pool.perform(
      whenFull: .wait, refusal: { NeedleError.notRun($0) },
      { () throws(NeedleError) in try read(path, files, logger) })
    return ServerState(store, path, state)
  }

  private static func read(
    _ path: FilePath, _ files: any FileSystem, _ logger: Logger
  ) throws(NeedleError) -> VolumeServerPb_VolumeServerState {
    let bytes: ByteBuffer
    do {
      guard try files.exists(path) else { return VolumeServerPb_VolumeServerState() }
      bytes = try files.contents(of: path, bytesMaximum: bytesMaximum)
    } catch {
      throw .file(error)
    }
    do {
      return try VolumeServerPb_VolumeServerState(serializedBytes: bytes)
    } catch {
      // The server may have been in maintenance mode, in which it still serves reads.
      logger.error(
        "server state is damaged, starting in maintenance mode",
        [
          "path": .string(path.string), "cause": .error(error),
          "hint": "turn maintenance mode off, which writes the file again",
        ])
      var state = VolumeServerPb_VolumeServerState()
      state.maintenance = true
      return state
    }
  }

  var current: VolumeServerPb_VolumeServerState { value.withLock { $0 } }

  enum StateError: Error {
    /// The state has another version than the requested change.
    case version(current: UInt32, requested: UInt32)
    case needles(NeedleError)
  }

  /// Replaces the state if the new one has its version. The change is durable when this returns.
  func change(
    to newState: VolumeServerPb_VolumeServerState
  ) async throws(StateError) -> VolumeServerPb_VolumeServerState {
    await mutex.lock()
    defer { mutex.unlock() }
    let version = current.version
    guard newState.version == version else {
      throw .version(current: version, requested: newState.version)
    }
    var next = newState
    next.version = version &+ 1
    do {
      let bytes = try Self.bytes(of: next)
      let path = path
      let files = files
      try await pool.perform(
        whenFull: .wait, refusal: { NeedleError.notRun($0) },
        { () throws(NeedleError) in
          try NeedleError.wrapFileErrors { () throws(FileError) in
            try files.replace(atomically: path, with: bytes)
          }
        })
    } catch {
      throw .needles(error)
    }
    value.withLock { $0 = next }
    return next
  }

  private static func bytes(
    of state: VolumeServerPb_VolumeServerState
  ) throws(NeedleError) -> ByteBuffer {
    do {
      return try state.serializedBytes()
    } catch {
      throw .malformed("\(error)")
    }
  }
}
