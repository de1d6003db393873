import Core
public import Files
public import Observability
public import Runtime

/// Settings of a `ChunkStore`.
public struct ChunkStoreConfiguration: Sendable {
  public var nodeID: String
  public var clusterID: String
  public var disks: [DiskConfiguration]
  public var monitoring = DiskMonitoringPolicy()
  public var placement = PlacementPolicy()
  /// Writes a stripe also when there are disks for its data and not for all of its parity, unless a disk is left out because
  /// it is full. `repair` adds the missing chunks when there are disks again.
  public var allowsMissingParity = true

  public init(nodeID: String, clusterID: String, disks: [DiskConfiguration]) {
    self.nodeID = nodeID
    self.clusterID = clusterID
    self.disks = disks
  }
}

/// Erasure-coded chunk files on several disks.
///
/// It knows nothing of files but what it is told with each stripe: the caller stores a `StoredStripe` and passes it to
/// every other call. All file system calls run on a thread pool.
///
/// A written stripe is durable after `sync`. Nothing refers to its chunks before the caller has stored the
/// `StoredStripe`, so they are written under their final names.
public final class ChunkStore: Sendable {
  struct State {
    var monitor: DiskMonitor
    var strategy: PlacementStrategy
    var placements = PlacementStatistics()
    /// By the numbers of data and parity chunks.
    var codecs: [SIMD2<Int>: StripeCodec] = [:]
    /// Disks for which a check runs or is queued.
    var checking: Set<DiskNumber> = []
    var arrivals = 0
  }

  let files: any FileSystem
  let pool: BlockingPool
  let time: any TimeSource
  let random: any RandomSource
  let log: Logger
  let configuration: ChunkStoreConfiguration
  let state: LockedValue<State>
  let syncs = SyncRounds()
  private let onChange: @Sendable (DiskChange) -> Void

  /// - Parameters:
  ///   - pool: threads for all calls of the file system, at least two for each disk.
  ///   - onChange: called on any thread when the state of a disk has changed.
  public init(
    _ configuration: ChunkStoreConfiguration, files: any FileSystem = LocalFileSystem(), pool: BlockingPool,
    time: any TimeSource = SystemTime(), random: any RandomSource = SystemRandom(), log: Logger = .disabled,
    onChange: @escaping @Sendable (DiskChange) -> Void = { _ in }
  ) throws(ChunkError) {
    self.configuration = configuration
    self.files = files
    self.pool = pool
    self.time = time
    self.random = random
    self.log = log
    self.onChange = onChange
    let monitor: DiskMonitor
    let strategy: PlacementStrategy
    do { monitor = try DiskMonitor(configuration.disks, policy: configuration.monitoring) } catch {
      throw .disk(error)
    }
    do { strategy = try PlacementStrategy(configuration.placement) } catch { throw .placement(error) }
    state = LockedValue(State(monitor: monitor, strategy: strategy))
  }

  /// The disks with their states, in the order of their numbers.
  public var disks: [DiskInfo] { state.withLock { $0.monitor.disks } }

  /// Returns whether all chunks of a stripe have a place when all disks work.
  public func hasDisks(for coding: StripeCoding) -> Bool {
    configuration.placement.allowsDegraded || disks.count >= coding.chunks
  }

  public var diskStatistics: DiskStatistics { state.withLock { $0.monitor.statistics } }

  /// The number of times that a disk has become online.
  public var diskArrivals: Int { state.withLock { $0.arrivals } }

  /// True while operations wait for a thread.
  public var isBusy: Bool { pool.statistics.queued > 0 }

  public var placementStatistics: PlacementStatistics { state.withLock { $0.placements } }

  /// The path of a chunk's file on one of its disks.
  func path(_ chunk: Int, of stripe: StoredStripe, on disk: DiskInfo) -> FilePath {
    disk.configuration.path / stripe.filePath(ofChunk: chunk)
  }

  func codec(dataChunks: Int, parityChunks: Int) -> StripeCodec {
    let key = SIMD2(dataChunks, parityChunks)
    if let codec = state.withLock({ $0.codecs[key] }) { return codec }
    let codec = StripeCodec(dataChunks: dataChunks, parityChunks: parityChunks)
    state.withLock { $0.codecs[key] = codec }
    return codec
  }

  /// Runs work that blocks on the thread pool.
  func perform<Output: Sendable>(
    _ work: @escaping @Sendable () throws(ChunkError) -> Output
  ) async throws(ChunkError) -> Output {
    try await pool.perform(whenFull: .wait, refusal: { .notRun($0) }, work)
  }

  func report(_ change: DiskChange?) {
    guard let change else { return }
    let reason = change.reason ?? ""
    if change.to == .online {
      state.withLock { $0.arrivals += 1 }
      log.info("disk online", ["disk": .string(change.id)])
    } else {
      log.warning(
        "disk \(change.to.rawValue)", ["disk": .string(change.id), "reason": .string(reason)])
    }
    onChange(change)
  }
}
