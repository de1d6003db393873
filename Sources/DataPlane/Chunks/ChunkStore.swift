public import Core
import Crypto
public import Disk
import ErasureCoding
public import Observability
import Protobuf
public import Runtime

public struct ChunkStoreConfiguration: Sendable {
  public var nodeID: String
  public var clusterID: String
  public var disks: [DiskConfiguration]
  public var monitoring = DiskMonitoringPolicy()
  public var placement = PlacementPolicy()
  /// The maximum number of threads for a disk's reads, and separately for its writes.
  public var threadsPerDisk = 4
  /// True to store small chunks in packs. Tests turn it off, so that their small chunks get separate files as
  /// large chunks do.
  public var packsChunks = true
  var generation: UUID?

  public init(nodeID: String, clusterID: String, disks: [DiskConfiguration]) {
    self.nodeID = nodeID
    self.clusterID = clusterID
    self.disks = disks
  }

  /// The settings for the leader of a cluster, which gets its disks by `ChunkStore.setDisks`.
  ///
  /// - Parameter generation: changes with each recovery of the cluster.
  public init(generation: UUID) {
    self.init(nodeID: "", clusterID: "", disks: [])
    self.generation = generation
  }
}

/// A store of erasure-coded chunks on several disks.
///
/// The store keeps no metadata about files: the caller stores a `StoredStripe` and passes it to every later
/// call. The store reaches each disk through a `ChunkDisk`, and avoids a disk that fails or stalls.
///
/// Nothing refers to the chunks of a stripe before its content is durable, in the chunks or in the caller's
/// journal. So chunks are written under their final names.
public final class ChunkStore: Sendable {
  struct State {
    var monitor: DiskMonitor
    var disks: [DiskNumber: any ChunkDisk] = [:]
    var strategy: PlacementStrategy
    /// Cached codecs, keyed by the numbers of data and parity chunks.
    var codecs: [SIMD2<Int>: StripeCodec] = [:]
    /// Disks that are being checked because a chunk is missing.
    var checking: Set<DiskNumber> = []
    var arrivals = 0
    var generation: UUID?
  }

  let files: any FileSystem
  let pool: BlockingPool
  let time: any TimeSource
  let random: any RandomSource
  let log: Logger
  let configuration: ChunkStoreConfiguration
  let state: LockedValue<State>
  let syncs = SyncRounds()
  let deferred = DeferredStripes()
  /// Disks that `monitorDisks` is to check at once.
  private let checkRequests = AsyncStream.makeStream(of: DiskNumber.self)
  private let onChange: @Sendable (DiskChange) -> Void

  /// - Parameters:
  ///   - pool: threads for encoding and decoding. They never wait for a disk.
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
    do {
      monitor = try DiskMonitor(configuration.disks, policy: configuration.monitoring)
    } catch {
      throw .disk(error)
    }
    state = LockedValue(
      State(
        monitor: monitor, strategy: PlacementStrategy(configuration.placement),
        generation: configuration.generation))
    for disk in configuration.disks { try attach(disk) }
  }

  /// The disks with their states, in the order of their numbers.
  public var disks: [DiskInfo] { state.withLock { $0.monitor.disks } }

  public var placement: PlacementPolicy { state.withLock { $0.strategy.policy } }

  /// The ID of the log's generation, which is written into new chunks. It changes whenever the log may have
  /// lost events that were durable.
  public var generation: UUID? {
    get { state.withLock { $0.generation } }
    set { state.withLock { $0.generation = newValue } }
  }

  public var isInCluster: Bool { configuration.generation != nil }

  public var diskStatistics: DiskStatistics { state.withLock { $0.monitor.statistics } }

  /// The number of times that a disk has become online.
  public var diskArrivals: Int { state.withLock { $0.arrivals } }

  /// True while operations wait for a thread.
  public var isBusy: Bool {
    pool.statistics.queued > 0 || state.withLock { Array($0.disks.values) }.contains { $0.isBusy }
  }

  func codec(dataChunks: Int, parityChunks: Int) -> StripeCodec {
    let key = SIMD2(dataChunks, parityChunks)
    if let codec = state.withLock({ $0.codecs[key] }) { return codec }
    let codec = StripeCodec(dataChunks: dataChunks, parityChunks: parityChunks)
    state.withLock { $0.codecs[key] = codec }
    return codec
  }

  /// Below this number of bytes, waking a thread costs more than the computation.
  private static let inlineBytesMaximum = 64 << 10

  /// Runs a computation over `bytes` bytes, on the thread pool if the input is large and inline otherwise.
  private func compute<Output: Sendable>(
    bytes: Int, _ work: @escaping @Sendable () throws(ChunkError) -> Output
  ) async throws(ChunkError) -> Output {
    if bytes <= Self.inlineBytesMaximum { return try work() }
    return try await pool.perform(whenFull: .wait, refusal: { .notRun($0) }, work)
  }

  /// Calls a disk that is not offline, and records its failure.
  func onDisk<Output>(
    _ number: DiskNumber, _ call: (any ChunkDisk) async throws(ChunkError) -> Output
  ) async throws(ChunkError) -> Output {
    let (info, disk) = state.withLock { ($0.monitor[number], $0.disks[number]) }
    guard let info, let disk else { throw .disk(.notFound(number)) }
    guard info.state != .offline else { throw .disk(.offline(number, reason: info.lastError)) }
    do { return try await call(disk) } catch {
      recordFailure(of: number, in: error)
      throw error
    }
  }

  private func recordFailure(of disk: DiskNumber, in error: ChunkError) {
    if case .file(let cause) = error { recordFailure(of: disk, cause) }
    if case .holder(let reason) = error { recordFailure(of: disk, reason: reason) }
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

// MARK: Disks

extension ChunkStore {
  /// The read and write counts of the local disks, keyed by disk name. In a cluster, the holders have these
  /// counts.
  public var transfers: [String: DiskTransfers] {
    localDisks.reduce(into: [:]) { $0[$1.name] = $1.transfers }
  }

  private var localDisks: [LocalChunkDisk] {
    state.withLock { $0.disks }.values.compactMap { $0 as? LocalChunkDisk }
  }

  /// Reclaims the space of removed chunks, and writes indexes and locators. Call it about every second, from one task.
  public func maintainPacks() async throws(ChunkError) {
    try await LocalChunkDisk.maintainPacks(of: localDisks)
  }

  /// Creates the `ChunkDisk` for a disk of the monitor.
  private func attach(_ disk: DiskConfiguration) throws(ChunkError) {
    let local = try LocalChunkDisk(
      disk, of: configuration, files: files, time: time, random: random, log: log
    ) {
      [weak self] isStalled in self?.recordStall(of: disk.number, isStalled)
    }
    state.withLock { $0.disks[disk.number] = local }
  }

  /// Returns a disk in whatever state it is.
  func disk(_ number: DiskNumber) throws(ChunkError) -> any ChunkDisk {
    guard let disk = state.withLock({ $0.disks[number] }) else { throw .disk(.notFound(number)) }
    return disk
  }

  /// Returns a disk for the work that only a single node does: copies of the log, and folders with an index.
  func localDisk(_ number: DiskNumber) throws(ChunkError) -> LocalChunkDisk {
    guard let disk = try disk(number) as? LocalChunkDisk else {
      throw .invalid("disk \(number) is not local")
    }
    return disk
  }

  /// Prepares a new disk. Call it once in the life of a disk, see `DiskMarker.initialize`.
  public func initialize(_ number: DiskNumber) async throws(ChunkError) {
    try await disk(number).initialize()
    await check(number)
  }

  /// Rewrites the markers of disks that have lost only their marker, and returns these disks. Only an
  /// operator can tell whether a disk without any content was erased or is just not mounted.
  public func restoreMarkers(where isWanted: (DiskInfo) -> Bool = { _ in true }) async throws(ChunkError)
    -> [DiskInfo]
  {
    var initialized: [DiskInfo] = []
    for info in disks where isWanted(info) {
      do {
        guard try await disk(info.number).hasLostMarker() else { continue }
      } catch {
        log.debug("disk not examined", ["disk": .string(info.id), "cause": .error(error)])
        continue
      }
      try await initialize(info.number)
      log.warning("disk marker written again", ["disk": .string(info.id)])
      initialized.append(info)
    }
    return initialized
  }

  /// Sets the disks that the store writes directly. Returns when the new disks have been checked.
  public func setLocalDisks(_ wanted: [DiskConfiguration]) async throws(ChunkError) {
    let present = Set(disks.map(\.number))
    for number in present.subtracting(wanted.map(\.number)) { try removeDisk(number) }
    let new = wanted.filter { !present.contains($0.number) }
    let results = await concurrently(new) { [self] disk throws(ChunkError) in try await add(disk) }
    for result in results { try result.get() }
  }

  /// Adds a disk that was initialized before, or is to be initialized next.
  public func add(_ disk: DiskConfiguration) async throws(ChunkError) {
    do {
      try state.withLock { state throws(DiskError) in try state.monitor.add(disk) }
    } catch {
      throw .disk(error)
    }
    do { try attach(disk) } catch {
      try removeDisk(disk.number)
      throw error
    }
    await check(disk.number)
  }

  /// Stops using a disk. Its files stay.
  public func removeDisk(_ number: DiskNumber) throws(ChunkError) {
    do {
      try state.withLock { state throws(DiskError) in try state.monitor.remove(number) }
    } catch {
      throw .disk(error)
    }
    (state.withLock { $0.disks.removeValue(forKey: number) } as? LocalChunkDisk)?.close()
  }

  /// Starts or ends the draining of a disk, which gets no new chunks while `move` empties it.
  public func setDraining(_ number: DiskNumber, _ isDraining: Bool) {
    state.withLock { $0.monitor.setDraining(number, isDraining) }
  }

  /// Checks all disks, and returns when their states are known. Call it once before other operations.
  public func checkDisks() async {
    _ = await concurrently(disks.map(\.number)) { [self] in await check($0) }
  }

  /// Checks all disks at every interval of the policy, and a failed disk immediately, until the task is
  /// cancelled.
  public func monitorDisks() async {
    await withDiscardingTaskGroup { group in
      group.addTask { [self] in
        let interval = configuration.monitoring.checkInterval
        await PeriodicJob("disk-checks", every: interval, after: .zero, time: time).run { await checkDisks() }
      }
      for await number in checkRequests.stream {
        group.addTask { [self] in
          await check(number)
          _ = state.withLock { $0.checking.remove(number) }
        }
      }
    }
  }

  /// Checks the marker and the space of a disk, and after errors also whether it stores a file.
  func check(_ number: DiskNumber) async {
    let (info, disk) = state.withLock { ($0.monitor[number], $0.disks[number]) }
    guard let info, let disk else { return }
    let change: DiskChange?
    do {
      let space = try await disk.check(
        writes: info.state == .suspect || info.state == .offline && info.wasOnline)
      change = state.withLock { state in
        state.monitor.checkSucceeded(
          number, totalBytes: space.totalBytes, availableBytes: space.availableBytes,
          availableInodes: space.availableInodes, device: disk.device, at: time.wall)
      }
    } catch {
      // A stalled disk is checked when it responds again.
      if error.isStall || error == .notRun(.cancelled) { return }
      if case .disk(.remounted) = error {
        report(state.withLock { $0.monitor.accessFailed(number, reason: "\(error)") })
        close(disk, number, reason: "\(error)")
        return await check(number)
      }
      if error.isOutOfResources {
        // A lack of resources is not the disk's fault, so its state stays until the next check.
        return log.warning(
          "disk not checked", ["path": .describing(info.configuration.path), "cause": .error(error)])
      }
      change = state.withLock { $0.monitor.checkFailed(number, reason: "\(error)", at: time.wall) }
    }
    // Only the open disk can report whether its last chunks are durable, so it stays open until they are
    // synced.
    if state.withLock({ $0.monitor[number]?.state }) == .offline && !syncs.isPending(number) {
      close(disk, number, reason: "\(DiskError.offline(number, reason: nil))")
    }
    report(change)
    if change?.to == .validating {
      let failure = await validate(disk)
      report(state.withLock { $0.monitor.validated(number, failure: failure) })
    }
  }

  private func close(_ disk: any ChunkDisk, _ number: DiskNumber, reason: String) {
    guard let disk = disk as? LocalChunkDisk, disk.device != nil else { return }
    syncs.recordLoss(on: number, reason: reason)
    disk.close()
  }

  /// A disk passes validation if at most one in this many sampled chunks is corrupt.
  private static let corruptFraction = 10
  /// The number of corrupt chunks that any sample may have. They say little about the disk, and are repaired
  /// once it is online.
  private static let corruptTolerated = 2

  /// Reads a sample of the chunks on a disk that is back. The caller compares the disk with the metadata,
  /// after `onChange`.
  ///
  /// - Returns: the reason why the disk should take no writes.
  private func validate(_ disk: any ChunkDisk) async -> String? {
    do {
      let (chunks, corrupt) = try await disk.sample()
      return corrupt > max(Self.corruptTolerated, chunks / Self.corruptFraction)
        ? "\(corrupt) of \(chunks) chunks are corrupt" : nil
    } catch {
      return "\(error)"
    }
  }

  // MARK: Failures

  /// Records that a call of a disk has failed, and requests a check.
  private func recordFailure(of disk: DiskNumber, _ error: FileError) {
    if error.isOutOfDescriptors { return }
    if error.isOutOfSpace { return state.withLock { $0.monitor.wasFull(disk) } }
    guard error.isNotFound || error.isCorruption else { return recordFailure(of: disk, reason: "\(error)") }
    // The error may concern one chunk or the whole disk. One check at a time is enough to find out.
    let isDue = state.withLock { $0.monitor[disk]?.state == .online && $0.checking.insert(disk).inserted }
    if isDue { requestCheck(of: disk) }
  }

  private func recordFailure(of disk: DiskNumber, reason: String) {
    guard let change = state.withLock({ $0.monitor.accessFailed(disk, reason: reason) }) else { return }
    report(change)
    requestCheck(of: disk)
  }

  func recordStall(of disk: DiskNumber, _ isStalled: Bool) {
    report(state.withLock { $0.monitor.setStalled(disk, isStalled) })
    if !isStalled { requestCheck(of: disk) }
  }

  private func requestCheck(of disk: DiskNumber) { checkRequests.continuation.yield(disk) }
}

// MARK: Writing

extension ChunkStore {
  /// A stripe that is not part of a sync round yet, and the `SyncRounds.epoch` in which its first chunk was
  /// written.
  private typealias Written = (stripe: StoredStripe, epoch: Int)

  /// Writes a stripe and makes it durable.
  public func write(_ content: [ByteBuffer], of stripe: NewStripe) async throws(ChunkError) -> StoredStripe {
    let written = try await writeUnsynced(content, of: stripe)
    do { return try await sync([written])[0] } catch {
      await remove([written.stripe])
      throw error
    }
  }

  /// Encodes the content of a stripe and writes its chunks, with fewer data chunks if there are too few disks
  /// for its coding.
  ///
  /// - Parameter content: the bytes of the stripe, in pieces. A chunk's data is not copied if it lies within
  ///   one piece.
  public func writeUnsynced(
    _ content: [ByteBuffer], of stripe: NewStripe
  ) async throws(ChunkError) -> UnsyncedStripe {
    let (stored, epoch) = try await writeAroundStalledDisks(content, of: stripe)
    return UnsyncedStripe(
      stripe: stored, epoch: epoch, round: syncs.add(stored.disks.compactMap(\.self)))
  }

  /// Writes a stripe, and retries if a disk stalls. The first retry leaves out that disk. If too few disks
  /// remain, further retries follow whenever a disk stalls or returns. A disk that is only slow must not make
  /// a write fail.
  private func writeAroundStalledDisks(
    _ content: [ByteBuffer], of stripe: NewStripe
  ) async throws(ChunkError) -> Written {
    let needed = stripe.coding.parityChunks + 1
    let end = time.monotonic.advanced(by: HolderClient.offlineAfter)
    var patience = Patience.untilStalled
    while !Task.isCancelled {
      let stalled = disks.filter(\.isStalled).map(\.number)
      let arrivals = diskArrivals
      do { return try await write(content, of: stripe, patience) } catch {
        if error.isStall { continue }
        guard case .placement = error else { throw error }
        if disks.filter(\.isStalled).map(\.number) != stalled { continue }
        if isInCluster {
          // A node that restarts is soon back, and its disks take writes after their checks.
          let isUnsettled = disks.contains { $0.state == .suspect || $0.state == .validating }
          guard isUnsettled || diskArrivals != arrivals, time.monotonic < end else { throw error }
          do { try await time.sleep(for: .milliseconds(200)) } catch { break }
          continue
        }
        let usable = disks.filter {
          $0.checkedState == .online && !$0.isDraining && $0.hasSpace(for: 1 << 20)
        }
        guard usable.contains(where: \.isStalled), usable.count >= needed else { throw error }
      }
      patience = patience.extended
      while disks.filter(\.isStalled).map(\.number) == stalled {
        do { try await time.sleep(for: .milliseconds(200)) } catch { break }
      }
    }
    throw .notRun(.cancelled)
  }

  /// Writes the widest stripe that the disks can store with full parity.
  private func write(
    _ content: [ByteBuffer], of stripe: NewStripe, _ patience: Patience
  ) async throws(ChunkError) -> Written {
    let coding = stripe.coding
    let contentBytes = content.reduce(0) { $0 + $1.count }
    guard contentBytes <= coding.stripeBytes else {
      throw .invalid("\(contentBytes) bytes do not fit into a stripe of \(coding.stripeBytes)")
    }
    var failedWidth = Int.max
    while let width = placement.dataChunks(
      upTo: coding.dataChunks, parityChunks: coding.parityChunks, contentBytes: contentBytes, on: disks,
      below: failedWidth)
    {
      do {
        return try await write(
          content, of: stripe, dataChunks: width, spareChunks: coding.parityChunks, patience)
      } catch {
        // A disk has turned out to be full or faulty.
        guard case .placement = error else { throw error }
        failedWidth = width
      }
    }
    try requireNodes(FailureDomains(disks).nodes)
    // This fails unless the configuration allows reduced parity.
    let spareChunks = placement.parityChunksRequired(of: coding.parityChunks, on: disks)
    return try await write(content, of: stripe, dataChunks: 1, spareChunks: spareChunks, patience)
  }

  /// Writes the content of a stripe again as a new version, as wide as its policy and the disks allow, and makes it durable.
  ///
  /// The caller stores the result, and then removes the old version.
  public func recode(
    _ stripe: StoredStripe, version: UInt64, stripeBytes: Int
  ) async throws(ChunkError) -> StoredStripe {
    let coding: StripeCoding
    do {
      coding = try StripeCoding(
        dataChunks: max(stripe.dataChunks, stripe.policyDataChunks), parityChunks: stripe.parityChunks,
        stripeBytes: stripeBytes)
    } catch {
      throw .invalid("\(error)")
    }
    let content = try await read(stripe).content
    let calculated = CRC32.checksum(of: content.readable)
    guard calculated == stripe.checksum else {
      throw .contentMismatch(expected: stripe.checksum, calculated: calculated)
    }
    // The description stays as old as the content, since a salvage orders versions by the time in their
    // descriptions.
    let new = NewStripe(
      fileID: stripe.fileID, folder: stripe.folder, index: stripe.index, version: version,
      offset: stripe.offset,
      coding: coding, description: await description(of: stripe))
    let (recoded, epoch) = try await writeAroundStalledDisks([content], of: new)
    do { try await sync(rewritten: Array(recoded.disks.indices), of: recoded, since: epoch) } catch {
      await remove([recoded])
      throw error
    }
    return recoded
  }

  private func write(
    _ content: [ByteBuffer], of stripe: NewStripe, dataChunks: Int, spareChunks: Int, _ patience: Patience
  ) async throws(ChunkError) -> Written {
    let coding = stripe.coding
    let contentBytes = content.reduce(0) { $0 + $1.count }
    let codec = codec(dataChunks: dataChunks, parityChunks: coding.parityChunks)
    let encoded = try await compute(bytes: contentBytes) { () throws(ChunkError) in
      do throws(StripeCodecError) { return try codec.encode(content) } catch { throw .invalid("\(error)") }
    }
    var stored = StoredStripe(
      stripe, contentBytes: contentBytes, dataChunks: dataChunks, checksum: encoded.checksum)
    var description = stripe.description
    description.stripeBytes = UInt64(coding.stripeBytes)
    let epoch = try await write(
      encoded, Array(0..<codec.chunks), of: &stored, description, spareChunks: spareChunks, patience)
    // Nodes may have failed during the write.
    do { try requireNodes(FailureDomains(disks) { stored.disks.contains($0.number) }.nodes) } catch {
      await remove([stored])
      throw error
    }
    return (stored, epoch)
  }

  func requireNodes(_ count: Int) throws(ChunkError) {
    let needed = placement.nodesMinimum
    if count < needed { throw .placement(.tooFewNodes(needed: needed, available: count)) }
  }

  /// Writes chunks of a stripe to disks that have no chunk of it yet, and records these disks in `stripe`.
  ///
  /// Disks that fail are replaced.
  ///
  /// - Parameter spareChunks: the number of spare chunks that the stripe must have afterwards. A repair adds
  ///   as many chunks as it can.
  /// - Returns: the `SyncRounds.epoch` before the first chunk, for the caller's sync.
  /// - Throws: `DiskError.stalled` if no other disk can take the chunk of a disk that has stalled meanwhile.
  func write(
    _ encoded: StripeCodec.EncodedStripe, _ chunks: [Int], of stripe: inout StoredStripe,
    _ description: FileDescription, spareChunks: Int = 0, _ patience: Patience = .untilStalled
  ) async throws(ChunkError) -> Int {
    let headers = try Self.headers(encoded, chunks, of: stripe, completed(description, for: stripe), random)
    let fileBytes = encoded.shardBytes + (headers.first?.count ?? 0)
    let epoch = syncs.epoch
    var pending = Array(chunks.indices)
    var failedDisks: Set<DiskNumber> = []
    var attempt = 0
    var stall = ChunkError?.none
    while !pending.isEmpty {
      let occupied = failedDisks.union(stripe.disks.compactMap(\.self))
      let placement: [DiskNumber]
      do {
        placement = try place(
          pending.count, of: stripe, fileBytes, occupied, attempt, spareChunks: spareChunks)
      } catch {
        if stripe.spareChunks >= spareChunks { break }
        await removeChunks(chunks, of: stripe)
        throw stall ?? .placement(error)
      }
      let assigned = zip(pending, placement).map { (position: $0, disk: $1) }
      let stripeNow = stripe
      let results = await concurrently(assigned) { [self] part throws(ChunkError) in
        let chunk = chunks[part.position]
        try await writeFile(
          [headers[part.position], encoded.shards[chunk]], chunk, of: stripeNow, to: part.disk, patience)
      }
      var unwritten = Array(pending.dropFirst(assigned.count))
      var ownFailure: ChunkError?
      for ((position, disk), result) in zip(assigned, results) {
        guard case .failure(let error) = result else {
          stripe.disks[chunks[position]] = disk
          continue
        }
        switch error {
        case .folderTaken, .fenced, .notRun(.cancelled): ownFailure = error
        // Another disk of this process would fail in the same way.
        case _ where error.isOutOfResources && (try? localDisk(disk)) != nil: ownFailure = error
        default: if error.isStall { stall = error }
        }
        failedDisks.insert(disk)
        unwritten.append(position)
      }
      if let ownFailure {
        await removeChunks(chunks, of: stripe)
        throw ownFailure
      }
      pending = unwritten.sorted()
      attempt += 1
    }
    return epoch
  }

  /// Chooses the width and the disks of a stripe with all its parity, without writing. The checksum is left to the caller.
  func place(_ new: NewStripe, contentBytes: Int, avoiding: Set<DiskNumber> = []) throws -> StoredStripe {
    let parity = new.coding.parityChunks
    guard
      let width = placement.dataChunks(
        upTo: new.coding.dataChunks, parityChunks: parity, contentBytes: contentBytes, on: disks)
    else { throw ChunkError.invalid("the disks take no stripe with all its parity") }
    var stripe = StoredStripe(new, contentBytes: contentBytes, dataChunks: width, checksum: 0)
    let fileBytes = PlacementPolicy.fileBytes(ofChunkWith: contentBytes, width)
    stripe.disks = try place(stripe.chunks, of: stripe, fileBytes, avoiding, 0, spareChunks: parity)
    try requireNodes(FailureDomains(disks) { stripe.disks.contains($0.number) }.nodes)
    return stripe
  }

  /// Chooses disks for `count` chunks. It may return fewer disks if the stripe still gets `spareChunks`.
  private func place(
    _ count: Int, of stripe: StoredStripe, _ fileBytes: Int, _ occupied: Set<DiskNumber>, _ attempt: Int,
    spareChunks: Int
  ) throws(PlacementError) -> [DiskNumber] {
    try state.withLock { state throws(PlacementError) in
      let disks = state.monitor.disks
      let kept = (stripe.disks.compactMap(\.self), stripe.parityChunks)
      let placement: [DiskNumber]
      do throws(PlacementError) {
        placement = try state.strategy.place(
          chunks: count, chunkBytes: fileBytes, on: disks, occupied: occupied, stripe: kept, attempt: attempt)
      } catch {
        guard case .tooFewDisks(_, let available) = error, available < count,
          stripe.spareChunks + available >= spareChunks
        else { throw error }
        placement = try state.strategy.place(
          chunks: available, chunkBytes: fileBytes, on: disks, occupied: occupied, stripe: kept,
          attempt: attempt)
      }
      let isPacked =
        Pack.takes(chunkOf: fileBytes, inStripe: stripe.index) && FolderHash.isPrefix(stripe.folder)
      for disk in placement { state.monitor.used(fileBytes, on: disk, isPacked: isPacked) }
      return placement
    }
  }

  /// Adds the fields that only the store knows to a description.
  func completed(_ description: FileDescription, for stripe: StoredStripe) -> FileDescription {
    var description = description
    description.stripeVersion = stripe.version == 1 ? nil : stripe.version
    description.policyDataChunks = stripe.policyDataChunks == 0 ? nil : UInt64(stripe.policyDataChunks)
    description.generation = generation
    description.blockChecksums = nil
    return description
  }

  /// The header of each chunk, in one allocation.
  static func headers(
    _ encoded: StripeCodec.EncodedStripe, _ chunks: [Int], of stripe: StoredStripe,
    _ description: FileDescription, _ random: any RandomSource
  ) throws(ChunkError) -> [ByteBuffer] {
    var description = description
    let fields = description.encoded()
    var randomBytes = [UInt64](repeating: 0, count: 2 * chunks.count)
    randomBytes.withUnsafeMutableBytes { random.fill($0) }
    var generator = WordSequence(words: randomBytes)
    let stripeID = UUID(version5: stripe.fileID, name: "\(stripe.index)")
    var bytes = ByteBuffer(capacity: chunks.count * (ChunkFormat.version2.headerBytesMinimum + fields.count))
    var ends = [0]
    do {
      for chunk in chunks {
        let header = try ChunkHeader(
          dataChecksum: encoded.shardChecksums[chunk], chunkID: UUID(version4: &generator),
          stripeID: stripeID, fileID: stripe.fileID, startOffset: stripe.offset,
          endOffset: stripe.offset + UInt64(stripe.contentBytes), chunkIndex: chunk,
          dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks, stripeChecksum: encoded.checksum,
          stripeIndex: stripe.index)
        description.blockChecksums = encoded.blockChecksums.dropFirst(chunk).first
        header.append(to: &bytes, fields: description.blockChecksums == nil ? fields : description.encoded())
        ends.append(bytes.count)
      }
    } catch {
      throw .invalid("\(error)")
    }
    return chunks.indices.map { bytes.slice(from: ends[$0], count: ends[$0 + 1] - ends[$0]) }
  }

  func writeFile(
    _ pieces: [ByteBuffer], _ chunk: Int, of stripe: StoredStripe, to number: DiskNumber, _ patience: Patience
  ) async throws(ChunkError) {
    try await onDisk(number) { disk throws(ChunkError) in
      do throws(ChunkError) {
        try await disk.write(pieces, as: stripe.fileName(ofChunk: chunk), of: stripe.fileID, patience)
      } catch {
        // The chunk's directory exists on every mounted disk, so "not found" is a failure of the disk.
        if case .file(let cause) = error, cause.isNotFound { recordFailure(of: number, reason: "\(cause)") }
        throw error
      }
    }
  }
}

/// Random words that were drawn together, since each draw is a system call.
private struct WordSequence: RandomNumberGenerator {
  let words: [UInt64]
  var index = 0

  mutating func next() -> UInt64 {
    defer { index += 1 }
    return words[index]
  }
}

// MARK: Deferring

/// The content of a deferred stripe, as the caller's journal keeps it.
public typealias JournaledStripe = Varve_Chunk_V1_JournaledStripe

/// Small stripes that have been assigned disks, but have no chunks yet. The caller keeps their content in a
/// journal until `storeDeferred` has written the chunks of many stripes at once. Until then reads get the
/// content from memory.
final class DeferredStripes: Sendable {
  struct Name: Hashable {
    let fileID: UUID
    let index: UInt64
    let version: UInt64

    init(_ stripe: StoredStripe) {
      fileID = stripe.fileID
      index = stripe.index
      version = stripe.version
    }
  }

  struct Entry {
    let stripe: StoredStripe
    let content: ByteBuffer
    let description: FileDescription
    /// The disks that have failed to store their chunks, or nil before the first attempt.
    var failedDisks: Set<DiskNumber>?
    /// True if no file has the stripe any more. A backup may still read the content.
    var isSuperseded = false

    var bytes: Int { content.count + 1024 }
  }

  struct State {
    private(set) var entries: [Name: Entry] = [:]
    private(set) var bytes = 0
    private(set) var failures = 0

    mutating func set(_ entry: Entry?, for stripe: StoredStripe) {
      let former = exchange(&entries[Name(stripe)], with: entry)
      bytes += (entry?.bytes ?? 0) - (former?.bytes ?? 0)
      failures += (entry?.failedDisks == nil ? 0 : 1) - (former?.failedDisks == nil ? 0 : 1)
    }
  }

  /// The limit on deferred content. A writer that finds more than this stores the deferred stripes first.
  static let bytesMaximum = 8 << 20

  let state = LockedValue(State())
  let storing = AsyncMutex()

  subscript(stripe: StoredStripe) -> Entry? { state.withLock { $0.entries[Name(stripe)] } }
}

/// A chunk for a pack, with its header.
typealias SmallChunk = (name: ChunkFileName, bytes: ByteBuffer)

extension ChunkStore {
  /// The maximum size of a deferred stripe's content.
  public static let deferredBytesMaximum = 64 << 10

  /// Chooses the disks of a small stripe, and keeps its content. Returns nil if the stripe has to be written at once, because the disks
  /// might refuse the chunks later.
  public func deferWriting(_ content: ByteBuffer, of new: NewStripe) async -> UnsyncedStripe? {
    guard configuration.packsChunks, FolderHash.isPrefix(new.folder),
      1...Self.deferredBytesMaximum ~= content.count
    else { return nil }
    if deferred.state.withLock({ $0.bytes >= DeferredStripes.bytesMaximum && $0.failures == 0 }) {
      await storeDeferred()
    }
    let (waiting, failures) = deferred.state.withLock { ($0.bytes, $0.failures) }
    // Free space does not account for the deferred stripes yet, so disks that are nearly full are avoided.
    let tight = Set(disks.filter { $0.isFull(for: 2 * waiting + (2 << 20)) }.map(\.number))
    // If there is no placement, the ordinary write that follows reports the reason.
    guard failures == 0, var stripe = try? place(new, contentBytes: content.count, avoiding: tight),
      PackedName(stripe.fileName(ofChunk: 0)) != nil
    else { return nil }
    stripe.checksum = CRC32.checksum(of: content.readable)
    var description = new.description
    var message = JournaledStripe()
    description.stripeBytes = UInt64(new.coding.stripeBytes)
    message.fileID = new.fileID.text()
    message.stripe = new.index
    message.version = new.version
    message.fields = description.encoded()
    message.content = content
    guard let record = try? message.serializedBytes() else { return nil }
    // A slice of the record, whose last field is the content, is kept because the caller's buffer may keep
    // much more memory alive.
    let kept = record.slice(from: record.count - content.count, count: content.count)
    deferred.state.withLock {
      $0.set(DeferredStripes.Entry(stripe: stripe, content: kept, description: description), for: stripe)
    }
    return UnsyncedStripe(stripe: stripe, epoch: 0, round: nil, journaled: record)
  }

  /// Takes a stripe from the journal of an earlier run or leader, which may not have stored the stripe.
  public func resume(_ journaled: JournaledStripe, as stripe: StoredStripe) {
    let content = journaled.content
    // An entry whose events a repair has given up may have other content for the same version.
    guard stripe.isValid, stripe.contentBytes == content.count, content.count <= Self.deferredBytesMaximum,
      stripe.checksum == CRC32.checksum(of: content.readable)
    else { return }
    // Only a salvage needs the description.
    let description =
      journaled.fields.withReadableBytes { try? FileDescription(parsing: $0) } ?? FileDescription()
    let entry = DeferredStripes.Entry(stripe: stripe, content: content, description: description)
    deferred.state.withLock { $0.set(entry, for: stripe) }
  }

  /// True while the disks of a stripe may lack its chunks.
  public func isDeferred(_ stripe: StoredStripe) -> Bool { deferred[stripe] != nil }

  /// The deferred stripes whose disks have failed to take a chunk.
  public var failedStripes: [StoredStripe] {
    deferred.state.withLock {
      $0.failures == 0 ? [] : $0.entries.values.filter { $0.failedDisks != nil }.map(\.stripe)
    }
  }

  /// True if a failed stripe that is not superseded lacks more chunks than its parity covers.
  public var isContentOnlyInJournal: Bool {
    deferred.state.withLock { state in
      state.failures > 0
        && state.entries.values.contains {
          !$0.isSuperseded && $0.failedDisks?.count ?? 0 > $0.stripe.spareChunks
        }
    }
  }

  /// Notes that no file has a deferred stripe any more, not even after a power failure.
  public func supersede(_ stripe: StoredStripe) {
    deferred.state.withLock { state in
      guard var entry = state.entries[DeferredStripes.Name(stripe)] else { return }
      entry.isSuperseded = true
      state.set(entry, for: stripe)
    }
  }

  /// Gives up the content of stripes that nothing refers to any more.
  public func forgetDeferred(_ stripes: [StoredStripe]) {
    deferred.state.withLock { state in for stripe in stripes { state.set(nil, for: stripe) } }
  }

  /// Makes the chunks of all deferred stripes durable, with one write for each disk. Returns false if there are `failedStripes`.
  @discardableResult
  public func storeDeferred() async -> Bool {
    // The stripes belong to all writers, so they must not fail because one caller is cancelled.
    guard let loop = EventLoop.current else { return await storeAllDeferred() }
    return await loop.runUncancelled { await self.storeAllDeferred() }
  }

  private func storeAllDeferred() async -> Bool {
    await deferred.storing.lock()
    defer { deferred.storing.unlock() }
    // Sorting keeps files that were created together next to each other, since they are also read together.
    let entries = deferred.state.withLock { Array($0.entries.values) }.sorted {
      ($0.stripe.fileID, $0.stripe.version) < ($1.stripe.fileID, $1.stripe.version)
    }
    if entries.isEmpty { return true }
    let failed = await write(entries)
    return deferred.state.withLock { state in
      for written in entries {
        guard var entry = state.entries[DeferredStripes.Name(written.stripe)] else { continue }
        entry.failedDisks = failed.intersection(
          entry.failedDisks ?? Set(entry.stripe.disks.compactMap(\.self)))
        state.set(entry.failedDisks == [] ? nil : entry, for: entry.stripe)
      }
      return state.failures == 0
    }
  }

  /// Writes the chunks of deferred stripes to packs, and returns the disks that have failed.
  private func write(_ entries: [DeferredStripes.Entry]) async -> Set<DiskNumber> {
    let parts: [(key: DiskNumber, value: [SmallChunk])]
    do {
      parts = try await compute(bytes: entries.reduce(0) { $0 + $1.bytes }) { [self] () throws(ChunkError) in
        Array(try chunks(of: entries))
      }
    } catch {
      log.warning("encoding small stripes failed", ["cause": .error(error)])
      return Set(entries.flatMap { $0.stripe.disks.compactMap(\.self) })
    }
    let results = await concurrently(parts) { [self] part throws(ChunkError) in
      var rest = part.value[...]
      while !rest.isEmpty {
        var bytes = 0
        let some = Array(
          rest.prefix(ChunkScan.batchMaximum).prefix { chunk in
            bytes += chunk.bytes.count
            return bytes <= Pack.appendBytesMaximum
          })
        try await onDisk(part.key) { disk throws(ChunkError) in try await disk.pack(some) }
        rest = rest.dropFirst(some.count)
      }
    }
    var failed: Set<DiskNumber> = []
    for case (let part, .failure(let error)) in zip(parts, results) {
      log.debug("small chunks not stored", ["disk": .describing(part.key), "cause": .error(error)])
      failed.insert(part.key)
    }
    return failed
  }

  private func chunks(of entries: [DeferredStripes.Entry]) throws(ChunkError) -> [DiskNumber: [SmallChunk]] {
    var chunks: [DiskNumber: [SmallChunk]] = [:]
    for entry in entries {
      let stripe = entry.stripe
      let encoded: StripeCodec.EncodedStripe
      do {
        encoded = try codec(dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks)
          .encode([entry.content], shardBytes: stripe.shardBytes)
      } catch {
        throw .invalid("\(error)")
      }
      let headers = try Self.headers(
        encoded, Array(stripe.disks.indices), of: stripe, completed(entry.description, for: stripe), random)
      for case (let chunk, let disk?) in stripe.disks.enumerated()
      where entry.failedDisks?.contains(disk) != false {
        var bytes = ByteBuffer(capacity: headers[chunk].count + stripe.shardBytes)
        bytes.append(headers[chunk])
        bytes.append(encoded.shards[chunk])
        chunks[disk, default: []].append((stripe.fileName(ofChunk: chunk), bytes))
      }
    }
    return chunks
  }
}

// MARK: Sync

/// A stripe that can be read, but is not durable yet. Nothing durable may refer to it before
/// `ChunkStore.sync` has returned the stripe.
public struct UnsyncedStripe: Sendable {
  public let stripe: StoredStripe
  /// The `SyncRounds.epoch` in which the write began.
  let epoch: Int
  /// The first round after the write; nil for a deferred stripe.
  let round: SyncRounds.Round?
  /// The serialized `JournaledStripe` of a deferred stripe, which must be durable no later than anything that names the stripe.
  public var journaled: ByteBuffer?
}

/// Groups concurrent calls of `ChunkStore.sync` into rounds. Each round syncs every disk with new chunks
/// once.
final class SyncRounds: Sendable {
  /// The outcome of a round, which is nil until the round has ended.
  typealias Round = LockedValue<Outcome?>
  /// For each disk the last event that may have cost the disk its unsynced chunks, and the epoch that this event has ended.
  typealias Losses = [DiskNumber: (epoch: Int, reason: String)]

  struct Outcome {
    let losses: Losses
    let stalled: Set<DiskNumber>
  }

  struct State {
    var next = Round(nil)
    /// The disks of the next round.
    var pending: [DiskNumber: Patience] = [:]
    var running: Round?
    var epoch = 0
    var losses = Losses()
    var rounds = 0
    var failures = 0
    /// Disks that have had a loss, or have stalled in a round, until `takeSyncFailure`.
    var unsyncedDisks: Set<DiskNumber> = []
  }

  let state = LockedValue(State())
  /// Held by the caller that runs a round.
  let mutex = AsyncMutex()

  /// A counter that rises whenever a disk may have lost unsynced chunks. A writer reads the counter before
  /// its first chunk.
  var epoch: Int { state.withLock { $0.epoch } }

  /// Records that no later sync of a disk covers the writes that have begun so far. The kernel reports a
  /// failed sync only once, and a file system that was mounted again knows nothing of the writes that it has
  /// lost. Reading the chunks would prove nothing either, since they may come from the page cache.
  func recordLoss(on disk: DiskNumber, reason: String) {
    state.withLock { state in
      state.unsyncedDisks.insert(disk)
      state.losses[disk] = (state.epoch, reason)
      state.epoch += 1
    }
  }

  /// True if a disk has chunks for the next round.
  func isPending(_ disk: DiskNumber) -> Bool { state.withLock { $0.pending[disk] != nil } }

  /// Adds disks to the next round, and returns that round.
  func add(_ disks: [DiskNumber], _ patience: Patience = .untilStalled) -> Round {
    state.withLock { state in
      for disk in disks where state.pending[disk] == nil || patience != .untilStalled {
        state.pending[disk] = patience
      }
      return state.next
    }
  }
}

extension ChunkStore {
  public var syncRounds: Int { syncs.state.withLock { $0.rounds } }

  /// The number of times that too few chunks of a new stripe have become durable.
  public var syncFailures: Int { syncs.state.withLock { $0.failures } }

  public func includeInNextSync(disk: DiskNumber) { _ = syncs.add([disk]) }

  /// Returns whether a `sync` has left out a disk since the last call.
  public func takeSyncFailure(of disk: DiskNumber) -> Bool {
    syncs.state.withLock { $0.unsyncedDisks.remove(disk) != nil }
  }

  /// Syncs everything that was written before, except on the disks that fail or stall.
  public func sync() async {
    // If no disk is pending, the running round covers all earlier writes.
    guard let round = syncs.state.withLock({ $0.pending.isEmpty ? $0.running : $0.next }) else { return }
    _ = await finish(round)
  }

  /// Makes stripes durable in one round, and returns them with only their durable chunks.
  ///
  /// A chunk is lost if its disk has failed, has been mounted again or is stalled. But if the content depends on a stalled disk,
  /// the call waits.
  ///
  /// - Throws: if a stripe has lost more chunks than it can spare. No later call can make that stripe durable.
  public func sync(_ written: [UnsyncedStripe]) async throws(ChunkError) -> [StoredStripe] {
    var stripes: [StoredStripe] = []
    for unsynced in written { stripes.append(try await durableChunks(of: unsynced)) }
    for (unsynced, stripe) in zip(written, stripes) where stripe.disks != unsynced.stripe.disks {
      await remove(unsynced.stripe, replacedBy: stripe)
    }
    return stripes
  }

  private func durableChunks(of written: UnsyncedStripe) async throws(ChunkError) -> StoredStripe {
    guard var round = written.round else { return written.stripe }
    var stripe = written.stripe
    var patience = Patience.untilStalled
    var awaited = stripe.disks.compactMap(\.self)
    while true {
      let outcome = await finish(round)
      let lost = outcome.losses(on: awaited, since: written.epoch)
      stripe.loseChunks(on: lost.keys)
      if stripe.spareChunks < 0 {
        syncs.state.withLock { $0.failures += 1 }
        throw ChunkError(unsynced: lost)
      }
      awaited = awaited.filter { outcome.stalled.contains($0) && lost[$0] == nil }
      if awaited.count <= stripe.spareChunks { break }
      patience = patience.extended
      round = syncs.add(awaited, patience)
    }
    stripe.loseChunks(on: awaited)
    return stripe
  }

  /// Syncs the chunks that a repair, a move or a new encoding has written since an epoch, and throws if one
  /// of their disks fails or stalls. The content is then still in the chunks that they were made from.
  func sync(rewritten chunks: [Int], of stripe: StoredStripe, since epoch: Int) async throws(ChunkError) {
    let disks = chunks.compactMap { stripe.disks[$0] }
    let outcome = await finish(syncs.add(disks))
    var unsynced = outcome.losses(on: disks, since: epoch)
    for disk in outcome.stalled.intersection(disks) { unsynced[disk] = "\(DiskError.stalled(disk))" }
    guard unsynced.isEmpty else { throw ChunkError(unsynced: unsynced) }
  }

  /// Returns the outcome of a round, and runs the round unless another caller has.
  private func finish(_ round: SyncRounds.Round) async -> SyncRounds.Outcome {
    if let outcome = round.withLock({ $0 }) { return outcome }
    await syncs.mutex.lock()
    defer { syncs.mutex.unlock() }
    if let outcome = round.withLock({ $0 }) { return outcome }
    let calls = syncs.state.withLock { state in
      state.running = round
      state.next = SyncRounds.Round(nil)
      state.rounds += 1
      return exchange(&state.pending, with: [:]).sorted { $0.key < $1.key }
    }
    let results = await concurrently(calls) { [self] call throws(ChunkError) in
      try await disk(call.key).sync(call.value)
    }
    var stalled: Set<DiskNumber> = []
    for case (let disk, .failure(let error)) in zip(calls.map(\.key), results) {
      if error.isStall { stalled.insert(disk) } else { syncs.recordLoss(on: disk, reason: "\(error)") }
      recordFailure(of: disk, in: error)
      if case .disk(.remounted) = error { recordFailure(of: disk, reason: "\(error)") }
    }
    let outcome = syncs.state.withLock { state in
      state.running = nil
      state.unsyncedDisks.formUnion(stalled)
      return SyncRounds.Outcome(losses: state.losses, stalled: stalled)
    }
    round.withLock { $0 = outcome }
    return outcome
  }
}

extension SyncRounds.Outcome {
  /// Returns the disks that may have lost writes which began in an epoch, with the reasons.
  fileprivate func losses(on disks: [DiskNumber], since epoch: Int) -> [DiskNumber: String] {
    losses.filter { $0.value.epoch >= epoch && disks.contains($0.key) }.mapValues(\.reason)
  }
}

extension StoredStripe {
  fileprivate mutating func loseChunks(on lost: some Collection<DiskNumber>) {
    disks = disks.map { $0.flatMap { lost.contains($0) ? nil : $0 } }
  }
}

extension ChunkError {
  fileprivate init(unsynced reasons: [DiskNumber: String]) {
    self = .notDurable(disks: reasons.keys.sorted(), reason: reasons.values.min() ?? "")
  }
}

// MARK: Reading

extension ChunkStore {
  /// Reads the content of a stripe, with up to `parityChunks` chunks missing or corrupt.
  ///
  /// - Returns: the content, and the damage that was found on the way. Only chunks that were needed are read.
  public func read(
    _ stripe: StoredStripe
  ) async throws(ChunkError) -> (content: ByteBuffer, damage: [ChunkDamage]) {
    try await read(stripe, chunks: nil)
  }

  /// Reads a part of a stripe's content. All bytes are verified, so the blocks or the chunks that hold the
  /// range are read whole.
  public func read(
    _ stripe: StoredStripe, range: Range<Int>
  ) async throws(ChunkError) -> (content: ByteBuffer, damage: [ChunkDamage]) {
    guard stripe.isValid else { throw .invalid("impossible metadata of a stripe: \(stripe)") }
    guard range.lowerBound >= 0, range.upperBound <= stripe.contentBytes else {
      throw .invalid("bytes \(range) of a stripe that has \(stripe.contentBytes)")
    }
    if range.isEmpty { return (ByteBuffer(), []) }
    let first = range.lowerBound / stripe.shardBytes
    let last = (range.upperBound - 1) / stripe.shardBytes
    let start = range.lowerBound - first * stripe.shardBytes
    if first == last, !isDeferred(stripe),
      let part = await readBlocks(around: start..<start + range.count, ofChunk: first, of: stripe)
    {
      return (part, [])
    }
    let result = try await read(stripe, chunks: first..<(last + 1))
    let content = result.content.slice(from: start, count: range.count)
    return (content, result.damage)
  }

  /// Reads the content of the data chunks in `wanted`, or of all data chunks if it is nil.
  func read(
    _ stripe: StoredStripe, chunks wanted: Range<Int>?
  ) async throws(ChunkError) -> (content: ByteBuffer, damage: [ChunkDamage]) {
    guard stripe.isValid else { throw .invalid("impossible metadata of a stripe: \(stripe)") }
    if Task.isCancelled { throw .notRun(.cancelled) }
    let shardBytes = stripe.shardBytes
    let chunks = wanted ?? 0..<stripe.dataChunks
    let start = chunks.lowerBound * shardBytes
    let count = min(chunks.count * shardBytes, stripe.contentBytes - start)
    if let entry = deferred[stripe] { return (entry.content.slice(from: start, count: count), []) }
    let memory = ShardBuffer.allocate(chunks.count * shardBytes)
    var found = FoundShards(stripe)
    await examine(Array(chunks), adding: &found) { [self] chunk throws(ChunkError) in
      let shard = ShardBuffer(bytes: memory.slice(from: chunk * shardBytes - start, count: shardBytes))
      return try await read(chunk, of: stripe, into: shard, .untilLate)
    }
    let isComplete = found.count == chunks.count
    // In version 2, each intact header has been matched against the content's checksum, so no further check
    // is needed.
    if isComplete, stripe.format != .version1 || chunks.count < stripe.dataChunks {
      return (memory.slice(from: 0, count: count), [])
    }
    try await complete(&found, .untilLate) { chunks, patience, found in
      await examine(chunks, adding: &found) { [self] chunk throws(ChunkError) in
        try await read(chunk, of: stripe, patience)
      }
    }
    let shards = found.shards
    let codec = codec(dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks)
    guard found.count >= stripe.dataChunks else {
      throw .tooFewChunks(needed: stripe.dataChunks, available: found.count, damage: chunkDamage(in: found))
    }
    let content = try await compute(bytes: stripe.contentBytes) { () throws(ChunkError) in
      let content: ByteBuffer
      do { content = try codec.decode(shards, contentBytes: stripe.contentBytes) } catch {
        throw .invalid("\(error)")
      }
      let calculated = CRC32.checksum(of: content.readable)
      guard calculated == stripe.checksum else {
        throw .contentMismatch(expected: stripe.checksum, calculated: calculated)
      }
      return content
    }
    // A chunk that was merely late is not damaged.
    let online = disks.filter { $0.state == .online }.map(\.number)
    let damage = chunkDamage(in: found).filter {
      $0.kind != .diskOffline || !($0.disk.map(online.contains) ?? false)
    }
    return (content.slice(from: start, count: count), damage)
  }

  /// The data of an intact chunk, or its damage.
  typealias ChunkReading = Result<ByteBuffer, ChunkDamage.Kind>

  /// The results of reading chunks of a stripe so far.
  struct FoundShards {
    let stripe: StoredStripe
    /// The data of each chunk, or nil for a chunk that is not known to be intact.
    var shards: [ByteBuffer?]
    var failures: [Int: ChunkDamage.Kind] = [:]
    /// Chunks whose disks did not respond in time. They are among the failures.
    var late: Set<Int> = []
    /// The error if a read failed for lack of file descriptors or threads. A check must not report that as
    /// damage.
    var shortage: ChunkError?
    /// The file description in the first intact chunk, after a deep examination.
    var description: FileDescription?

    init(_ stripe: StoredStripe) {
      self.stripe = stripe
      shards = stripe.disks.map { _ in nil }
    }

    var count: Int { shards.count { $0 != nil } }

    mutating func add(_ result: Result<ChunkReading, ChunkError>, of chunk: Int) {
      late.remove(chunk)
      switch result {
      case .success(.success(let shard)):
        shards[chunk] = shard
        failures[chunk] = nil
      case .success(.failure(let kind)): failures[chunk] = kind
      case .failure(let error):
        failures[chunk] = ChunkDamage.Kind(error)
        if error.isStall { late.insert(chunk) }
        if error.isOutOfResources { shortage = error }
      }
    }
  }

  func chunkDamage(in found: FoundShards) -> [ChunkDamage] {
    found.shards.indices.compactMap { chunk in
      found.failures[chunk].map { chunkDamage($0, at: chunk, of: found.stripe) }
    }
  }

  /// Calls `read` for chunks at the same time, and adds the results.
  private func examine(
    _ chunks: [Int], adding found: inout FoundShards,
    _ read: @escaping @Sendable (Int) async throws(ChunkError) -> ChunkReading
  ) async {
    for (chunk, result) in zip(chunks, await concurrently(chunks, read)) { found.add(result, of: chunk) }
  }

  /// Reads further chunks until there are enough to decode the content, or none are left. It waits for late
  /// disks only if the content depends on their chunks.
  func complete(
    _ found: inout FoundShards, _ firstPatience: Patience,
    _ read: ([Int], Patience, inout FoundShards) async -> Void
  ) async throws(ChunkError) {
    var untried = found.shards.indices.filter { found.shards[$0] == nil && found.failures[$0] == nil }
    var patience = firstPatience
    while case let needed = found.stripe.dataChunks - found.count, needed > 0 {
      if untried.isEmpty {
        guard found.late.count >= needed else { return }
        if Task.isCancelled { throw .notRun(.cancelled) }
        untried = found.late.sorted()
        patience = patience.extended
      }
      let chunks = Array(untried.prefix(needed))
      untried.removeFirst(chunks.count)
      await read(chunks, patience, &found)
    }
  }

  /// Reads and verifies the data of a chunk.
  private func read(
    _ chunk: Int, of stripe: StoredStripe, into shard: ShardBuffer? = nil, _ patience: Patience
  ) async throws(ChunkError) -> ChunkReading {
    guard let number = stripe.disks[chunk] else { return .failure(.lost) }
    let shard = shard ?? ShardBuffer(bytes: ShardBuffer.allocate(stripe.shardBytes))
    let header = try await onDisk(number) { disk throws(ChunkError) in
      try await disk.read(stripe.fileName(ofChunk: chunk), into: shard, patience)
    }
    return header.flatMap { stripe.has($0, asChunk: chunk) ? .success(shard.bytes) : .failure(.foreign) }
  }
}

extension ChunkDamage.Kind {
  /// The damage of a chunk whose disk has thrown an error.
  init(_ error: ChunkError) {
    switch error {
    case .disk: self = .diskOffline
    case .file(let cause) where cause.isNotFound: self = .missing
    default: self = .unreadable("\(error)")
    }
  }
}

extension StoredStripe {
  /// Compares the header of an intact chunk with the metadata. This comparison is the only protection of
  /// headers in version 1.
  func has(_ header: ChunkHeader, asChunk chunk: Int) -> Bool {
    // Repaired chunks may have a newer format than the rest of their stripe.
    let isEqual =
      header.format >= format && header.fileID == fileID && header.chunkIndex == chunk
      && header.dataChunks == dataChunks && header.parityChunks == parityChunks
      && header.startOffset == offset && header.endOffset == offset + UInt64(contentBytes)
    // WormFS writes the checksum of the whole file instead of the stripe's checksum.
    return isEqual
      && (format == .version1 || header.stripeIndex == index && header.stripeChecksum == checksum)
  }
}

// MARK: Index

extension ChunkStore {
  /// Returns the folder for a new file: the hash of its path, with a number appended if a disk or the caller
  /// already uses that folder. Returns nil if other nodes have the disks, since an unreachable node might have
  /// the folder.
  public func unusedFolder(for path: String, except used: Set<String>) async throws(ChunkError) -> String? {
    if localDisks.count < disks.count { return nil }
    let hash = FolderHash(ofPath: path)
    let writable = disks.filter(\.takesWrites).map(\.number)
    var collision = 0
    while true {
      let folder = hash.folder(collision: collision)
      var isUsed = used.contains(folder)
      let results = await concurrently(writable) { [self] disk throws(ChunkError) in
        try await onDisk(disk) { _ throws(ChunkError) in try await localDisk(disk).hasFolder(folder) }
      }
      for result in results {
        switch result {
        case .success(let exists): isUsed = isUsed || exists
        // The disk has stalled or gone offline meanwhile.
        case .failure(.disk): continue
        case .failure(let error): throw error
        }
      }
      if !isUsed { return folder }
      collision += 1
    }
  }

  /// Writes the index of a file's folder on each disk that has chunks of the file.
  ///
  /// Varve needs no index to read a file, since chunks describe themselves. The index is for other programs
  /// and for people. The index names the file by its ID, because a path would outlive its deletion.
  public func writeIndex(
    of fileID: UUID, fileBytes: UInt64, stripes: [StoredStripe]
  ) async throws(ChunkError) {
    guard let folder = stripes.first?.folder else { return }
    guard stripes.allSatisfy({ $0.folder == folder && $0.hasOwnFolder && $0.fileID == fileID }) else {
      throw .invalid("an index needs stripes of one file, with a folder of its own")
    }
    let index = ChunkIndex(fileID: fileID, path: "/\(fileID)", fileBytes: fileBytes, now: time.wall)
    let results = await concurrently(Array(Self.namesByDisk(stripes))) { [self] part throws(ChunkError) in
      try await onDisk(part.key) { _ throws(ChunkError) in
        try await localDisk(part.key).write(index, of: part.value, in: folder)
      }
    }
    for result in results { try result.get() }
  }
}

extension LocalChunkDisk {
  /// Writes the index of a folder.
  ///
  /// - Parameter new: describes the file, and has no entries yet.
  func write(_ new: ChunkIndex, of names: [ChunkFileName], in folder: String) async throws(ChunkError) {
    try await run(.change) { [self] progress throws(FileError) in
      let path = root / folder / ChunkIndex.fileName
      let now = new.modified
      var index = try files.readIndex(path).flatMap { $0.fileID == new.fileID ? $0 : nil } ?? new
      index.path = new.path
      index.fileBytes = new.fileBytes
      var outdated = Set(index.entries.keys)
      for name in names {
        progress.record()
        guard let found = try files.readChunkHeader(root / name.path),
          case .success(let header) = found.header
        else { continue }
        let id = ChunkIndex.ChunkID(stripe: name.name.stripe, chunk: name.name.chunk)
        var entry = ChunkIndex.Entry(
          fileBytes: UInt64(found.bytes), checksum: header.dataChecksum, fileName: name.name.text,
          created: found.modified)
        if let known = index.entries[id], known.fileName == entry.fileName, known.checksum == entry.checksum {
          entry.created = known.created
          entry.lastVerified = known.lastVerified
        }
        index.add(entry, as: id, now: now)
        outdated.remove(id)
      }
      for id in outdated { index.remove(id, now: now) }
      try files.replace(atomically: path, with: index.encoded())
    }
  }
}

// MARK: Removal

extension ChunkStore {
  /// Copies a chunk to another disk, for draining and balancing, and makes the copy durable.
  ///
  /// The caller stores the result, and then calls `remove(_:replacedBy:)`.
  ///
  /// - Parameter target: a disk that holds no chunk of the stripe; nil to let the placement choose.
  public func move(
    chunk: Int, of stripe: StoredStripe, to target: DiskNumber? = nil
  ) async throws(ChunkError) -> StoredStripe {
    guard stripe.isValid, stripe.disks.indices.contains(chunk) else {
      throw .invalid("there is no chunk \(chunk) of \(stripe)")
    }
    if isDeferred(stripe) { await storeDeferred() }
    let bytes = try await readWhole(chunk, of: stripe)
    let target = try checkTarget(target, for: bytes.count, chunk, of: stripe)
    let epoch = syncs.epoch
    try await writeFile([bytes], chunk, of: stripe, to: target, .untilStalled)
    var moved = stripe
    moved.disks[chunk] = target
    try await sync(rewritten: [chunk], of: moved, since: epoch)
    return moved
  }

  /// Reads the file of an intact chunk.
  private func readWhole(_ chunk: Int, of stripe: StoredStripe) async throws(ChunkError) -> ByteBuffer {
    @Sendable func damaged(_ kind: ChunkDamage.Kind) -> ChunkError {
      .tooFewChunks(
        needed: 1, available: 0,
        damage: [chunkDamage(kind, at: chunk, of: stripe)])
    }
    guard let number = stripe.disks[chunk] else { throw damaged(.lost) }
    let bytes: ByteBuffer
    do {
      bytes = try await onDisk(number) { disk throws(ChunkError) in
        try await disk.contents(
          of: stripe.fileName(ofChunk: chunk), bytesMaximum: stripe.shardBytes + ChunkHeader.bytesMaximum)
      }
    } catch {
      throw damaged(ChunkDamage.Kind(error))
    }
    try await compute(bytes: bytes.count) { () throws(ChunkError) in
      let file: ChunkFile
      do throws(ChunkFormatError) { file = try ChunkFile(parsing: bytes) } catch {
        throw damaged(.corrupt(error))
      }
      guard stripe.has(file.header, asChunk: chunk) else { throw damaged(.foreign) }
      guard file.data.count == stripe.shardBytes else { throw damaged(.wrongLength(bytes.count)) }
    }
    return bytes
  }

  private func checkTarget(
    _ target: DiskNumber?, for fileBytes: Int, _ chunk: Int, of stripe: StoredStripe
  ) throws(ChunkError) -> DiskNumber {
    let occupied = Set(stripe.disks.compactMap(\.self))
    let kept = stripe.disks.indices.compactMap { $0 == chunk ? nil : stripe.disks[$0] }
    do throws(PlacementError) {
      return try state.withLock { state throws(PlacementError) in
        let disks = state.monitor.disks
        let others = target == nil ? [] : disks.map(\.number).filter { $0 != target }
        if let target, occupied.contains(target) { throw .severalChunks(on: target) }
        let placement = try state.strategy.place(
          chunks: 1, chunkBytes: fileBytes, on: disks, occupied: occupied.union(others),
          stripe: (kept, stripe.parityChunks), attempt: target == nil ? 0 : 1)
        state.monitor.used(fileBytes, on: placement[0])
        return placement[0]
      }
    } catch {
      throw .placement(error)
    }
  }

  // MARK: Removal

  /// Removes the chunks of stripes, and the folders that this empties. A stalled local disk does so when it responds again. Chunks
  /// that cannot be removed are orphans, which `scan` finds.
  public func remove(_ stripes: [StoredStripe]) async {
    _ = await concurrently(Array(Self.namesByDisk(stripes))) { [self] part in
      for start in stride(from: 0, to: part.value.count, by: Self.removalsPerCall) {
        let names = Array(part.value[start...].prefix(Self.removalsPerCall))
        do throws(ChunkError) {
          try await onDisk(part.key) { disk throws(ChunkError) in try await disk.remove(names) }
        } catch {
          log.debug("chunks not removed", ["count": .int(names.count), "cause": .error(error)])
        }
      }
    }
  }

  /// The number of chunks that one call removes, so that other work gets a thread between two calls.
  private static let removalsPerCall = 64

  private static func namesByDisk(_ stripes: [StoredStripe]) -> [DiskNumber: [ChunkFileName]] {
    var names: [DiskNumber: [ChunkFileName]] = [:]
    for stripe in stripes {
      for case (let chunk, let disk?) in stripe.disks.enumerated() {
        names[disk, default: []].append(stripe.fileName(ofChunk: chunk))
      }
    }
    return names
  }

  /// Removes the chunks of a stripe that a repair or a move has replaced.
  public func remove(_ stripe: StoredStripe, replacedBy newer: StoredStripe) async {
    var replaced = stripe
    for (chunk, disk) in newer.disks.enumerated() where stripe.disks[chunk] == disk {
      replaced.disks[chunk] = nil
    }
    await remove([replaced])
  }

  /// Removes a chunk file that no stripe needs.
  ///
  /// A young file may belong to a stripe that is being written: compare `modified` with the longest time that a writer
  /// takes to store its metadata.
  public func remove(_ orphan: FoundChunk) async throws(ChunkError) {
    let name = ChunkFileName(folder: orphan.folder, name: orphan.name)
    try await onDisk(orphan.disk) { disk throws(ChunkError) in try await disk.remove([name]) }
  }

  func removeChunks(_ chunks: [Int], of stripe: StoredStripe) async {
    var part = stripe
    for chunk in part.disks.indices where !chunks.contains(chunk) { part.disks[chunk] = nil }
    await remove([part])
  }
}

// MARK: Repair

/// The depth of a check. The list of damage stores its number.
public enum CheckDepth: Int, Hashable, Sendable {
  /// Checks that each chunk has a file of the right length.
  case quick
  /// Also verifies the checksums of headers and data.
  case shallow
  /// Also verifies the checksum of the content, and that the parity matches the content.
  case deep
}

extension ChunkStore {
  /// Checks all chunks of the stripes, and returns the damaged chunks of each stripe.
  public func check(
    _ stripes: [StoredStripe], _ depth: CheckDepth
  ) async -> [Result<[ChunkDamage], ChunkError>] {
    let found = await examineAll(of: stripes, depth)
    guard depth == .deep else { return found.map { $0.map(chunkDamage(in:)) } }
    return await concurrently(found) { [self] found throws(ChunkError) in
      try await inspect(found.get()).damage
    }
  }

  public func check(_ stripe: StoredStripe, _ depth: CheckDepth) async throws(ChunkError) -> [ChunkDamage] {
    try await check([stripe], depth)[0].get()
  }

  /// Drops the chunks of stripes from the page cache, so that the next check reads from the devices. The
  /// kernel's cache would hide a failed write, or a bit that has flipped on the device. Pages that are still
  /// to be written stay in the cache.
  public func dropCache(of stripes: [StoredStripe]) async {
    let parts = Array(Self.namesByDisk(stripes.filter(\.isValid)))
    let results = await concurrently(parts) { [self] part throws(ChunkError) in
      try await onDisk(part.key) { disk throws(ChunkError) in try await disk.dropCache(of: part.value) }
    }
    // The check reports the disks that fail.
    for case .failure(let error) in results { log.debug("chunk cache not dropped", ["cause": .error(error)]) }
  }

  /// Examines all chunks of some stripes. Chunks on stalled disks count as offline, unless the content
  /// depends on them. Only a deep examination returns their data.
  private func examineAll(
    of stripes: [StoredStripe], _ depth: CheckDepth
  ) async -> [Result<FoundShards, ChunkError>] {
    if Task.isCancelled { return stripes.map { _ in .failure(.notRun(.cancelled)) } }
    if stripes.contains(where: isDeferred) { await storeDeferred() }
    let all = stripes.map { (FoundShards($0), $0.isValid ? Array($0.disks.indices) : []) }
    var results: [Result<FoundShards, ChunkError>] = []
    for var found in await examine(all, depth) {
      do throws(ChunkError) {
        guard found.stripe.isValid else { throw .invalid("impossible metadata of a stripe: \(found.stripe)") }
        try await complete(&found, .untilStalled) { chunks, patience, found in
          found = await examine([(found, chunks)], depth, patience)[0]
        }
        results.append(found.shortage.map(Result.failure) ?? .success(found))
      } catch {
        results.append(.failure(error))
      }
    }
    return results
  }

  /// The amount of data that one call of a disk examines, unless a single chunk has more.
  private static let examinedBytesMaximum = 1 << 20

  /// Examines the given chunks of each stripe, with few calls of each disk, and adds the results.
  private func examine(
    _ stripes: [(found: FoundShards, chunks: [Int])], _ depth: CheckDepth,
    _ patience: Patience = .untilStalled
  ) async -> [FoundShards] {
    struct Call {
      let disk: DiskNumber
      var places: [(stripe: Int, chunk: Int)] = []
      var probes: [ChunkProbe] = []
      var bytes = 0
    }
    var found = stripes.map(\.found)
    var calls = [Call]()
    var filling = [DiskNumber: Int]()
    for (index, (shards, chunks)) in stripes.enumerated() {
      let stripe = shards.stripe
      for chunk in chunks {
        guard let disk = stripe.disks[chunk] else {
          found[index].add(.success(.failure(.lost)), of: chunk)
          continue
        }
        let call = filling[disk] ?? calls.count
        if call == calls.count { calls.append(Call(disk: disk)) }
        calls[call].places.append((index, chunk))
        calls[call].probes.append(
          ChunkProbe(name: stripe.fileName(ofChunk: chunk), dataBytes: stripe.shardBytes))
        calls[call].bytes += stripe.shardBytes
        filling[disk] = calls[call].bytes >= Self.examinedBytesMaximum ? nil : call
      }
    }
    let results = await concurrently(calls) { [self] call throws(ChunkError) in
      try await onDisk(call.disk) { disk throws(ChunkError) in
        try await disk.examine(call.probes, depth, patience)
      }
    }
    for (call, result) in zip(calls, results) {
      for (position, (index, chunk)) in call.places.enumerated() {
        if case .success(let chunks) = result, case .failure(let error) = chunks[position] {
          recordFailure(of: call.disk, in: error)
        }
        found[index].add(result.flatMap { $0[position] }, of: chunk, depth)
      }
    }
    return found
  }

  /// The result of reading all chunks of a stripe.
  private struct Inspection {
    /// The content, encoded again.
    var encoded: StripeCodec.EncodedStripe
    var damage: [ChunkDamage]
  }

  /// Compares the chunks of a deep examination with each other.
  private func inspect(_ found: FoundShards) async throws(ChunkError) -> Inspection {
    try await compute(bytes: found.stripe.contentBytes) { [self] () throws(ChunkError) in try compare(found) }
  }

  private func compare(_ found: FoundShards) throws(ChunkError) -> Inspection {
    let stripe = found.stripe
    var shards = found.shards
    var damage = chunkDamage(in: found)
    let codec = codec(dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks)
    let available = shards.count { $0 != nil }
    guard available >= stripe.dataChunks else {
      throw .tooFewChunks(needed: stripe.dataChunks, available: available, damage: damage)
    }
    do {
      var encoded = try encode(shards, codec, stripe)
      if encoded.checksum != stripe.checksum, let wrong = try codec.code?.wrongShards(among: shards) {
        // A chunk that was written from damaged memory matches its own checksum, but is still wrong.
        for chunk in wrong { shards[chunk] = nil }
        encoded = try encode(shards, codec, stripe)
      }
      guard encoded.checksum == stripe.checksum else {
        throw ChunkError.contentMismatch(expected: stripe.checksum, calculated: encoded.checksum)
      }
      for chunk in stripe.disks.indices where !damage.contains(where: { $0.chunk == chunk }) {
        if shards[chunk] != encoded.shards[chunk] {
          damage.append(chunkDamage(.inconsistent, at: chunk, of: stripe))
        }
      }
      return Inspection(encoded: encoded, damage: damage)
    } catch let error as ChunkError {
      throw error
    } catch {
      throw .invalid("\(error)")
    }
  }

  private func encode(
    _ shards: [ByteBuffer?], _ codec: StripeCodec, _ stripe: StoredStripe
  ) throws(StripeCodecError) -> StripeCodec.EncodedStripe {
    let content = try codec.decode(shards, contentBytes: stripe.contentBytes)
    return try codec.encode([content], shardBytes: stripe.shardBytes)
  }

  /// Writes the missing and damaged chunks of some stripes again, to disks that hold no other chunk of their
  /// stripe, and verifies them.
  ///
  /// The caller stores the results, and then calls `remove(_:replacedBy:)`. With too few disks some chunks
  /// stay lost.
  ///
  /// - Parameter replacesOffline: true for a stripe whose chunks are also replaced on disks that are offline
  ///   and may come back.
  public func repair(
    _ stripes: [StoredStripe], replacesOffline: @escaping @Sendable (StoredStripe) -> Bool
  ) async -> [Result<StoredStripe, ChunkError>] {
    let rewritten = await concurrently(await examineAll(of: stripes, .deep)) {
      [self] found throws(ChunkError) in
      let found = try found.get()
      return try await rewrite(found, replacesOffline: replacesOffline(found.stripe))
    }
    let written = zip(stripes, rewritten).map { stripe, result in
      guard case .success(let (repaired, chunks)) = result else { return (FoundShards(stripe), [Int]()) }
      return (FoundShards(repaired), chunks)
    }
    return zip(rewritten, await examine(written, .shallow)).map { result, verified in
      verified.failures.isEmpty
        ? result.map(\.stripe) : .failure(verified.shortage ?? .notRepaired(chunkDamage(in: verified)))
    }
  }

  public func repair(_ stripe: StoredStripe, replacesOffline: Bool = true) async throws(ChunkError)
    -> StoredStripe
  {
    try await repair([stripe]) { _ in replacesOffline }[0].get()
  }

  /// Rewrites the damaged chunks of a stripe durably. Returns the updated stripe and the indexes of the new
  /// chunks.
  private func rewrite(_ examined: FoundShards, replacesOffline: Bool) async throws(ChunkError) -> (
    stripe: StoredStripe, chunks: [Int]
  ) {
    let inspection = try await inspect(examined)
    let found = inspection.damage.filter { replacesOffline || $0.kind != .diskOffline }
    var repaired = examined.stripe
    if found.isEmpty { return (repaired, []) }
    for damage in found { repaired.disks[damage.chunk] = nil }
    let chunks = found.map(\.chunk).sorted()
    let epoch = try await write(
      inspection.encoded, chunks, of: &repaired, examined.description ?? FileDescription())
    let written = chunks.filter { repaired.disks[$0] != nil }
    // Without a replacement, the chunk is needed when its disk comes back.
    for damage in found where !written.contains(damage.chunk) && !repaired.disks.contains(damage.disk) {
      if await mayComeBack(damage) { repaired.disks[damage.chunk] = damage.disk }
    }
    if !written.isEmpty { try await sync(rewritten: written, of: repaired, since: epoch) }
    return (repaired, written)
  }

  private func mayComeBack(_ damage: ChunkDamage) async -> Bool {
    guard damage.kind == .missing, let disk = damage.disk else { return damage.mayBeIntact }
    // All chunks seem to be missing from a disk that was unmounted since its last check.
    await check(disk)
    return state.withLock { $0.monitor[disk]?.state != .online }
  }

  /// The description in an intact chunk of a stripe.
  func description(of stripe: StoredStripe) async -> FileDescription {
    if let entry = deferred[stripe] { return entry.description }
    for (chunk, number) in stripe.disks.enumerated() {
      guard let number else { continue }
      let found = await Result { () async throws(ChunkError) in
        try await onDisk(number) { disk throws(ChunkError) in
          try await disk.headers(of: [stripe.fileName(ofChunk: chunk)])
        }
      }
      if case .success(let chunks) = found, case .success(let header)? = chunks.first?.header {
        return header.description
      }
    }
    return FileDescription()
  }
}

extension ChunkStore.FoundShards {
  fileprivate mutating func add(
    _ result: Result<ExaminedChunk, ChunkError>, of chunk: Int, _ depth: CheckDepth
  ) {
    let reading = result.map { examined -> ChunkStore.ChunkReading in
      switch examined {
      case .damaged(let kind): return .failure(kind)
      case .length(let fileBytes):
        let isRight =
          stripe.format.headerBytesMinimum...ChunkHeader.bytesMaximum ~= fileBytes - stripe.shardBytes
        return isRight ? .success(ByteBuffer()) : .failure(.wrongLength(fileBytes))
      case .intact(let header, let data):
        guard stripe.has(header, asChunk: chunk) else { return .failure(.foreign) }
        // Chunks that WormFS wrote have no description.
        if depth == .deep && header.format != .version1 { description = description ?? header.description }
        return .success(data)
      }
    }
    add(reading, of: chunk)
  }
}
