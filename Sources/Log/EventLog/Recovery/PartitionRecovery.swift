import Core
import Disk
import Observability
import Runtime

/// Opens a partition's directory for writing.
///
/// After a clean shutdown the records are not read. After a crash temporary files are removed, an incomplete
/// batch at the end is truncated, and missing or invalid indexes are rebuilt. Any other corruption makes the
/// partition read-only.
struct PartitionRecovery {
  let directory: SegmentDirectory
  let settings: TopicSettings
  let logger: Logger
  /// Records at or after this offset are truncated even if they are valid: the sync that should have made
  /// them durable failed, and they were never acknowledged. Nil when a new process opens the partition.
  var cutAt: Int64?
  /// An offset before which the records are known to be committed. Nil outside a cluster, where all synced
  /// records are committed.
  var committed: Int64?
  /// The leader epoch of a log outside a cluster.
  var restoredEpoch: Int32 = 0
  var epochFile: EpochFile?
  var writeAhead: WriteAheadLog?
  /// True if another node or a backup has a copy of the partition.
  var heals = false
  /// True if write-ahead entries were lost. Such a loss looks like an interrupted write, but the batches after it may have been
  /// acknowledged.
  var hasLostEntries = false

  private var files: any FileSystem { directory.files }

  func run() throws(LogError) -> RecoveredPartition {
    let manifest = try LogError.wrapFileErrors { () throws(FileError) in
      try writeAhead?.release(directory.partition)
      try PartitionReset.finish(in: directory, epochs: epochFile)
      return try PartitionManifest.read(directory)
    }
    try manifest?.requirePlace(directory)
    var recovered = try LogError.wrapFileErrors { () throws(FileError) in try recover() }
    if heals, case .damaged(var damage) = recovered.failure {
      // Nothing can be read, but healing needs to know the segments.
      damage.isReplicated = committed != nil
      recovered.damage = damage
      recovered.failure = .damaged(damage)
      recovered.writer = nil
    } else if let failure = recovered.failure {
      throw failure
    }
    recovered.damage?.isReplicated = committed != nil
    if let damage = recovered.damage {
      logger.error("partition corrupt, now read-only", ["partition": name, "damage": .describing(damage)])
    }
    return recovered
  }

  private func recover() throws(FileError) -> RecoveredPartition {
    let removed = try files.removeTemporaryFiles(in: directory.path)
    if removed > 0 { logger.info("temporary files removed", ["partition": name, "files": .int(removed)]) }
    try InterruptedCompactions(directory: directory).finish()
    let segments = try listSegments()
    // Read after the listing, because retention may still be running when a partition is reopened.
    let manifest = try PartitionManifest.read(directory)
    // Outside a cluster, no other copy could replace a file that the fingerprints reject.
    if committed == nil { try Fingerprints.remove(from: directory) }
    let fingerprints = committed == nil ? nil : try Fingerprints(of: directory)
    var recovered = try open(segments, manifest, fingerprints)
    if recovered.end > LogOffset.maximum.value {
      recovered.failure = .malformedFile(
        path: directory.path,
        reason: "ends at \(recovered.end), beyond the largest offset; check the names of its segments")
      return recovered
    }
    recovered.history.purgedEnd = try PurgedEnd.read(directory, sealedEnd: recovered.segments.last?.base ?? 0)
    try holdBackUncommitted(in: &recovered)
    try findEpochs(of: &recovered)
    try confirmAbortedTransactions(of: &recovered, manifest)
    if recovered.failure != nil { return recovered }
    try hideDeletedRecords(in: &recovered)
    guard let writer = recovered.writer else { return recovered }
    // The first append is written at the writer's position, over whatever is there.
    precondition(
      writer.base == recovered.segments.last?.base && writer.bytes == recovered.segments.last?.bytes,
      "the writer continues at the end of the last segment")
    precondition(recovered.damage == nil, "a damaged partition has no writer")
    precondition(
      recovered.first <= recovered.end && writer.base <= recovered.end, "the end is in the last segment")
    // From the first append on, other processes read up to the published high watermark.
    try HighWatermark.publish(recovered.highWatermark, directory)
    try writer.closeFile()
    do throws(FileError) {
      try storeDerivedFiles(of: recovered, manifest)
      try fingerprints?.complete(for: recovered, in: directory)
    } catch {
      // A full disk must not keep the partition from opening. The next start finds the same outdated files,
      // and tries again.
      guard error.isOutOfSpace else { throw error }
      logger.warning("storing the manifest failed", ["partition": name, "cause": .error(error)])
    }
    return recovered
  }

  /// Finds the high watermark of a replicated partition. The file `durable-end` is not synced, so the result
  /// is a lower bound.
  private func holdBackUncommitted(in recovered: inout RecoveredPartition) throws(FileError) {
    let ends = exchange(&recovered.uncommittedEnds, with: [])
    guard let committed, let active = recovered.segments.last else { return }
    // Segments are sealed, producer snapshots are written and records are deleted only up to the high
    // watermark, so each gives a lower bound.
    var bounds = [active.base, try HighWatermark.examine(directory).offset ?? 0]
    bounds += try ProducerSnapshots(directory: directory).offsets().filter { $0 <= recovered.end }
    var used = committed
    if case .offset(let start) = try LogStart.load(directory) { used = max(used, start) }
    if bounds.allSatisfy({ $0 < used }) {
      // This offset may be inside a batch, and batches are committed whole.
      let scanner = SegmentScanner(checksums: false, isContiguous: false)
      _ = try scanner.run(try files.open(directory.log(active.base), .read), offset: active.base) {
        header, _ in
        if header.baseOffset < used { used = max(used, header.nextOffset) }
      }
    }
    let end = min(recovered.end, bounds.reduce(used, max))
    recovered.committedEnd = end
    recovered.uncommittedEnds = ends.filter { $0.marker >= end }
    recovered.history.remoteStart = try RemoteStart.load(directory)
  }

  private func findEpochs(of recovered: inout RecoveredPartition) throws(FileError) {
    guard let epochFile, committed != nil || restoredEpoch > 0 else { return }
    var epochs =
      if let stored = epochFile[directory.partition] { stored } else {
        try LeaderEpochCheckpoint(scanning: recovered.segments, in: directory)
      }
    // A new epoch begins at the end of the restored records, so that a Kafka consumer that has read further
    // notices the truncation.
    if restoredEpoch > 0 && recovered.writer != nil {
      epochs = epochs.adding(restoredEpoch, at: recovered.end)
    }
    recovered.history.epochs = epochs
    epochFile[directory.partition] = epochs
  }

  private func storeDerivedFiles(of recovered: RecoveredPartition, _ old: PartitionManifest?)
    throws(FileError)
  {
    let bases = recovered.segments.map(\.base)
    if recovered.hasReplayed {
      try AbortedTransactionFiles(directory: directory).replaceAll(recovered.aborted, bases: bases)
    }
    // Maintenance may be changing the manifest of a partition that is reopened.
    guard cutAt == nil else { return }
    if old == nil, try files.exists(directory.manifest) {
      logger.warning("rewriting damaged manifest", ["partition": name])
    }
    let first = max(old?.firstSegment ?? 0, bases[0])
    // Without a manifest, any sealed segment may have been compacted under earlier settings.
    let manifest = PartitionManifest(
      partition: directory.partition.index, firstSegment: first,
      compactedEnd: old?.compactedEnd ?? bases[bases.count - 1],
      abortedChecksum: recovered.aborted.checksum(from: first))
    if old == nil || recovered.hasReplayed { try manifest.store(in: directory) }
  }

  /// Like `run`, but an error stops only this partition.
  func runOrStop() -> RecoveredPartition {
    do throws(LogError) {
      return try run()
    } catch {
      logger.error("opening partition failed, now stopped", ["partition": name, "cause": .error(error)])
      let failure: LogError =
        if case .file(let cause) = error { .stopped(directory.partition, cause: cause) } else { error }
      return RecoveredPartition(
        segments: [], writer: nil, first: 0, end: 0,
        producers: ProducerTable(entriesMaximum: settings.producersMaximum),
        damage: nil, hasMarker: false, failure: failure)
    }
  }

  private func open(
    _ segments: ContiguousArray<SegmentInfo>, _ manifest: PartitionManifest?, _ fingerprints: Fingerprints?
  ) throws(FileError) -> RecoveredPartition {
    for path in try fingerprints?.foreignSideFiles(in: directory) ?? [] {
      logger.warning("removing a file that the partition has not written", ["path": .string(path.string)])
      try files.removeDurably(path)
    }
    for segment in segments.reversed() {
      guard let damage = try fingerprints?.damage(ofSegment: segment.base, in: directory) else { continue }
      guard segment == segments.last else {
        return try openByScanning(segments, manifest, knownDamage: damage)
      }
      return try openDamaged(
        segments, damage, validEnd: segment.base, durableEnd: try HighWatermark.examine(directory).offset ?? 0
      )
    }
    let first = manifest?.firstSegment ?? fingerprints?.firstSegment
    let lostStart = try lostStart(segments, from: first)
    if cutAt == nil, lostStart == nil, let clean = try CleanShutdown.read(directory),
      isCredible(clean, segments)
    {
      if let recovered = try openClean(clean, segments) { return recovered }
    }
    var recovered = try openByScanning(segments, manifest, knownDamage: lostStart)
    // Readers from the beginning must meet the damage, and must not mistake the loss for retention.
    if lostStart != nil, let first { recovered.first = first }
    return recovered
  }

  private func lostStart(
    _ segments: ContiguousArray<SegmentInfo>, from expected: Int64?
  ) throws(FileError) -> Corruption? {
    guard let expected, let first = segments.first,
      let missing = PartitionManifest.missing(
        from: expected, before: first.base, logStart: try LogStart.load(directory))
    else { return nil }
    return Corruption(
      partition: directory.partition, segment: directory.log(expected), position: 0,
      expected: "records from offset \(missing.lowerBound) on, which retention has not deleted",
      found: "no segment before offset \(first.base)")
  }

  private func hideDeletedRecords(in recovered: inout RecoveredPartition) throws(FileError) {
    switch try LogStart.load(directory) {
    case .missing: return
    case .malformed where committed != nil:
      logger.warning("log start unreadable, taking that of the other nodes", ["partition": name])
      try files.removeDurably(directory.logStart)
    case .malformed: logger.error("log start unreadable, showing deleted records", ["partition": name])
    case .offset(let start):
      // A repair has truncated the partition before its log start, so that these offsets are assigned again.
      if start > recovered.end && recovered.writer != nil {
        try LogStart.replace(with: recovered.end, in: directory)
      }
      recovered.first = max(recovered.first, min(start, recovered.end))
      recovered.history.deletedBefore = min(start, recovered.end)
    }
  }

  private var name: LoggingValue { .string(directory.partition.description) }

  private func listSegments() throws(FileError) -> ContiguousArray<SegmentInfo> {
    var segments: ContiguousArray<SegmentInfo> = []
    for entry in try files.list(directory.path) {
      guard let parsed = SegmentFileName.parse(entry.name), parsed.kind == .log else { continue }
      let bytes = try files.status(of: directory.path / entry.name).bytes
      segments.append(SegmentInfo(base: parsed.base, bytes: bytes))
    }
    return segments
  }

  // MARK: After a clean shutdown

  private func isCredible(_ clean: CleanShutdown, _ segments: ContiguousArray<SegmentInfo>) -> Bool {
    guard let first = segments.first, let last = segments.last else { return false }
    return clean.segments == segments.count && clean.firstOffset >= first.base
      && clean.activeBase == last.base && clean.activeBytes == last.bytes
      && clean.nextOffset >= last.base
  }

  private func openClean(
    _ clean: CleanShutdown, _ segments: ContiguousArray<SegmentInfo>
  ) throws(FileError) -> RecoveredPartition? {
    guard
      var index = try IndexFiles.load(directory, base: clean.activeBase, segmentBytes: clean.activeBytes),
      let snapshot = try producerSnapshot(at: clean.nextOffset)
    else { return nil }
    // New entries continue from the last timestamp. If that timestamp were too low, the new entries would
    // look right and hide later records.
    let reader = SegmentIndexReader(directory: directory, base: clean.activeBase)
    if let last = index.times.last, try !reader.confirms(last) { index = try reader.scan().index }
    let file = try files.open(directory.log(clean.activeBase), [.read, .write])
    let writer = SegmentWriter(
      directory, file: file, index: ActiveIndex(index), bytes: clean.activeBytes,
      preallocatedEnd: clean.activeBytes)
    return RecoveredPartition(
      segments: segments, writer: writer, first: clean.firstOffset, end: clean.nextOffset,
      producers: ProducerTable(snapshot, entriesMaximum: settings.producersMaximum),
      damage: nil, hasMarker: true)
  }

  private func producerSnapshot(at offset: Int64) throws(FileError) -> ProducerSnapshot? {
    do {
      let bytes = try files.contents(
        of: directory.snapshot(offset), bytesMaximum: ProducerSnapshots.bytesMaximum)
      return try ProducerSnapshot.parse(bytes.readable, before: offset)
    } catch let error as FileError {
      if error.isNotFound { return nil }
      throw error
    } catch {
      logger.warning(
        "rebuilding unreadable producer snapshot",
        [
          "partition": name, "offset": .int(Int(offset)), "cause": .error(error),
        ])
      return nil
    }
  }

  // MARK: After a crash

  private func openByScanning(
    _ found: ContiguousArray<SegmentInfo>, _ manifest: PartitionManifest?, knownDamage: Corruption?
  ) throws(FileError) -> RecoveredPartition {
    var segments = found
    // The marker is invalid and must not be used later either.
    if try files.exists(directory.cleanShutdown) { try files.removeDurably(directory.cleanShutdown) }
    let highWatermark = try HighWatermark.examine(directory)
    switch highWatermark {
    case .offset, .missing: break
    case .restored, .torn, .damaged: logger.warning("high watermark unreadable", ["partition": name])
    }
    var durableEnd = highWatermark.offset ?? 0
    guard let active = segments.last else { return try openEmpty(durableEnd) }
    let gaps = try acceptedGaps()
    // After a repair, the last segment may have been compacted.
    let isContiguous = !settings.cleanup.compacts && active.base >= manifest?.compactedEnd ?? 0
    let scanner = SegmentScanner(
      isContiguous: isContiguous, acceptedGaps: gaps, durableEnd: durableEnd,
      epochs: committed == nil ? nil : epochFile?[directory.partition])
    var earlier = knownDamage
    if earlier == nil { earlier = try damageBefore(active, in: segments, gaps) }
    if let damage = earlier {
      let valid = try scanner.run(try files.open(directory.log(active.base), .read), offset: active.base) {
        _, _ in
      }
      return try openDamaged(segments, damage, validEnd: valid.nextOffset, durableEnd: durableEnd)
    }

    var builder = IndexBuilder(base: active.base)
    let file = try files.open(directory.log(active.base), [.read, .write])
    let cut = cutAt
    var cutPosition: Int?
    var end = try scanner.run(file, offset: active.base) { header, position in
      if let cut, header.nextOffset > cut {
        if cutPosition == nil { cutPosition = position }
      } else {
        builder.note(header, at: position)
      }
    }
    if let cutPosition, let cut {
      end = SegmentScanner.End(position: cutPosition, nextOffset: cut, remainder: .zeros)
    }
    if cut == nil, end.remainder != .nothing, let early = try shortenedBatch(in: file, active, before: end),
      early.nextOffset < durableEnd
    {
      end = early
    }
    var reason = "records before \(durableEnd) were durable"
    let scope = SegmentIterator.Scope(
      base: active.base, isContiguous: isContiguous, acceptedGaps: gaps, records: false)
    let tail = cut == nil ? try SegmentTail(after: end.position, in: file, scope) : nil
    // A power cut neither removes nor damages the file with the high watermark.
    let mayBeTorn =
      end.nextOffset >= durableEnd && highWatermark != .missing && highWatermark != .damaged
      && !hasLostEntries
    if let tail, tail.end > durableEnd, !(tail.isTorn && mayBeTorn) {
      durableEnd = tail.end
      reason = "valid records up to \(tail.end) follow"
    } else if cut == nil, highWatermark == .damaged, case .broken = end.remainder {
      durableEnd = end.nextOffset + 1
      reason = "\(SegmentDirectory.durableEndName) is damaged too and it may have been durable"
    }
    if end.nextOffset < durableEnd {
      let damage = Corruption(
        partition: directory.partition, segment: directory.log(active.base), position: end.position,
        expected: "a batch with offset \(end.nextOffset), because \(reason)",
        found: end.remainder.description)
      try file.close()
      segments[segments.count - 1].bytes = end.position
      return try openDamaged(segments, damage, validEnd: end.nextOffset, durableEnd: durableEnd)
    }
    if let tail {
      let path = try directory.setAside(end.position..<tail.endPosition, of: file)
      logger.warning(
        "batches behind an interrupted write set aside",
        [
          "partition": name, "from": .int(Int(end.nextOffset)), "to": .int(Int(tail.end)),
          "path": .string(path.string),
        ])
    } else if case .broken(let error) = end.remainder {
      logger.warning(
        "incomplete batch truncated",
        [
          "partition": name, "segment": .string(file.path.name), "position": .int(end.position),
          "bytes": .int(active.bytes - end.position), "found": .error(error),
        ])
    }
    let writer: SegmentWriter
    if end.position == 0 {
      try file.close()
      writer = try restart(active)
    } else {
      try repairTail(file, end, fileBytes: active.bytes)
      writer = SegmentWriter(
        directory, file: file, index: ActiveIndex(builder), bytes: end.position, preallocatedEnd: end.position
      )
    }
    segments[segments.count - 1].bytes = end.position
    let (producers, ends) = try producers(segments, end: end.nextOffset)
    return RecoveredPartition(
      segments: segments, writer: writer, first: segments[0].base, end: end.nextOffset, producers: producers,
      aborted: AbortedTransactions(ends.compactMap(\.aborted)), damage: nil, hasMarker: false,
      uncommittedEnds: ends)
  }

  /// Finds a batch whose damaged length has ended it early. A client can craft a batch whose checksum matches
  /// even then, and the scan has then continued inside the batch's records: what looks like a torn write
  /// after `end` is the rest of the log.
  private func shortenedBatch(
    in file: File, _ segment: SegmentInfo, before end: SegmentScanner.End
  ) throws(FileError) -> SegmentScanner.End? {
    // The rest of such a batch is followed by another header, so preallocated space need not be read further.
    let reach = end.position + settings.batchBytesMaximum + RecordBatchHeader.byteCount
    var bytes = SegmentFileReader(file, count: min(segment.bytes, reach))
    if try bytes.firstNonzero(from: end.position) >= bytes.count { return nil }
    bytes = SegmentFileReader(file, count: segment.bytes)
    var iterator = SegmentIterator(
      file, fileBytes: segment.bytes, SegmentIterator.Scope(base: segment.base, isContiguous: false))
    while iterator.position < end.position, let step = try iterator.next() {
      guard case .bad(let range, let expected, let error) = step,
        let batch = try DamagedBatch(at: range.lowerBound, in: &bytes),
        try batch.verifiedBytes(in: &bytes) ?? batch.statedBytes != batch.statedBytes
      else { continue }
      return SegmentScanner.End(position: range.lowerBound, nextOffset: expected, remainder: .broken(error))
    }
    return nil
  }

  private func acceptedGaps() throws(FileError) -> KnownGaps {
    let result = try KnownGaps.load(directory)
    if result == .malformed {
      logger.warning(
        "accepted gaps unreadable, reporting gaps as corruption", ["partition": name])
    }
    return result.gaps
  }

  private func openEmpty(_ durableEnd: Int64) throws(FileError) -> RecoveredPartition {
    let producers = ProducerTable(entriesMaximum: settings.producersMaximum)
    if durableEnd > 0 {
      let damage = Corruption(
        partition: directory.partition, segment: directory.log(0), position: 0,
        expected: "segments with all records before offset \(durableEnd)", found: "no segment")
      return RecoveredPartition(
        segments: [], writer: nil, first: 0, end: durableEnd, producers: producers, damage: damage,
        hasMarker: false)
    }
    let writer = try SegmentWriter.begin(directory, base: 0, preallocated: nil)
    if settings.preallocation == .segment { try writer.preallocate(settings.segmentBytes) }
    return RecoveredPartition(
      segments: [SegmentInfo(base: 0, bytes: 0)], writer: writer, first: 0, end: 0, producers: producers,
      damage: nil, hasMarker: false)
  }

  /// - Parameter validEnd: the offset after the last valid batch of the last segment.
  private func openDamaged(
    _ segments: ContiguousArray<SegmentInfo>, _ damage: Corruption, validEnd: Int64, durableEnd: Int64
  ) throws(FileError) -> RecoveredPartition {
    // Consumers of committed records still have to skip aborted records.
    let (producers, ends) = try producers(segments, end: validEnd)
    // The end stays where it was, so that readers meet the damage and do not mistake the partition for a
    // shorter one.
    return RecoveredPartition(
      segments: segments, writer: nil, first: segments[0].base, end: max(validEnd, durableEnd),
      producers: producers,
      aborted: AbortedTransactions(ends.compactMap(\.aborted)), damage: damage, hasMarker: false)
  }

  /// Replaces an empty segment by a new file. The directory sync after its creation may have failed, and the
  /// kernel then does not write the old name again.
  private func restart(_ empty: SegmentInfo) throws(FileError) -> SegmentWriter {
    let (file, path) = try files.createTemporaryFile(in: directory.path, for: "segment")
    try file.close()
    return try SegmentWriter.begin(
      directory, base: empty.base, preallocated: PreallocatedSegment(path: path, bytes: 0))
  }

  /// Truncates everything after the last valid batch and syncs the file.
  private func repairTail(_ file: File, _ end: SegmentScanner.End, fileBytes: Int) throws(FileError) {
    if fileBytes > end.position { try file.truncate(to: end.position) }
    // After a failed sync the kernel may consider pages clean that never reached the disk. Rewriting them
    // makes the following sync effective.
    try rewriteTail(file, end: end.position)
    try file.sync()
    try files.syncDirectory(directory.path)
  }

  /// Rewrites the end of the segment that may be unsynced: at most one group commit, plus `flushBytes` of
  /// records that no caller waited for.
  private func rewriteTail(_ file: File, end: Int) throws(FileError) {
    var position = max(0, end - min(end, settings.flushBytes) - settings.queueBytesMaximum) & ~4095
    var block = ByteBuffer(capacity: 1 << 20)
    while position < end {
      block.clear()
      try file.read(exactly: min(1 << 20, end - position), into: &block, at: position)
      try file.write(block, at: position)
      position += block.count
    }
  }

  // MARK: Sealed segments

  /// The first corruption in the sealed segments.
  private func damageBefore(
    _ active: SegmentInfo, in segments: ContiguousArray<SegmentInfo>, _ gaps: KnownGaps
  ) throws(FileError) -> Corruption? {
    for (segment, following) in zip(segments, segments.dropFirst()) {
      let check = SealedSegmentCheck(
        directory: directory, segment: segment, acceptedGaps: gaps)
      if let damage = try check.run(nextBase: following.base) { return damage }
    }
    return nil
  }

  // MARK: Producers

  /// Completes the aborted transactions from their files. If the manifest does not confirm the files, all
  /// segments are read.
  private func confirmAbortedTransactions(
    of recovered: inout RecoveredPartition, _ manifest: PartitionManifest?
  ) throws(FileError) {
    guard let first = recovered.segments.first?.base else { return }
    let stored = try AbortedTransactionFiles(directory: directory)
      .load(first: min(first, manifest?.firstSegment ?? first))
    if let stored, isReliable(stored, recovered, manifest) {
      // After a power cut the files may be ahead of the high watermark. The writer adds the later
      // transactions when it commits their markers again.
      let end = recovered.committedEnd ?? .max
      recovered.aborted = AbortedTransactions(
        (stored.entries + recovered.aborted.entries).filter { $0.lastOffset < end })
      return
    }
    logger.warning("rebuilding transaction indexes", ["partition": name])
    var replay = try TransactionReplay(directory, gaps: try KnownGaps.load(directory).gaps)
    try replay.run(recovered.segments.map { ($0.base, directory.log($0.base)) }, end: recovered.highWatermark)
    recovered.aborted = replay.aborted
    recovered.hasReplayed = true
    // The outcome of a transaction may be lost with both its `.txnindex` entry and its marker. Only a repair
    // may decide the outcome.
    if let damage = recovered.damage ?? replay.damage { recovered.failure = .damaged(damage) }
  }

  private func isReliable(
    _ stored: AbortedTransactions, _ recovered: RecoveredPartition, _ manifest: PartitionManifest?
  ) -> Bool {
    let hasNoProducers = recovered.producers.entries.isEmpty && stored.entries.isEmpty
    guard let manifest else { return hasNoProducers || recovered.damage != nil }
    guard manifest.confirms(stored) else { return false }
    // After an interrupted deletion the checksum does not cover the first segments.
    return hasNoProducers || recovered.damage != nil || manifest.firstSegment <= recovered.segments[0].base
  }

  /// The producers, from the last snapshot and the batches after it, and the transactions that these batches end.
  private func producers(
    _ segments: ContiguousArray<SegmentInfo>, end: Int64
  ) throws(FileError) -> (ProducerTable, [TransactionEnd]) {
    var table = ProducerTable(entriesMaximum: settings.producersMaximum)
    var from = segments[0].base
    for offset in try ProducerSnapshots(directory: directory).offsets().reversed() where offset <= end {
      if let snapshot = try producerSnapshot(at: offset) {
        table = ProducerTable(snapshot, entriesMaximum: settings.producersMaximum)
        from = offset
        break
      }
    }
    var ends: [TransactionEnd] = []
    let scanner = SegmentScanner(checksums: false, isContiguous: false)
    for (index, segment) in segments.enumerated() {
      let nextBase = index + 1 < segments.count ? segments[index + 1].base : end
      if nextBase <= from { continue }
      let file = try files.open(directory.log(segment.base), .read)
      // Only control batches are read whole, and they are small and rare.
      var failure: FileError?
      _ = try scanner.run(file, offset: segment.base) { header, position in
        guard header.baseOffset >= from && header.nextOffset <= end else { return }
        if header.attributes.isControl && table.openTransactions[header.producerID] != nil {
          var batch = ByteBuffer(capacity: header.totalBytes)
          do throws(FileError) { try file.read(exactly: header.totalBytes, into: &batch, at: position) } catch
          {
            failure = error
          }
          if let end = batch.withReadableBytes({ table.transactionEnd(at: header, $0) }) { ends.append(end) }
        }
        table.note(header)
      }
      if let failure { throw failure }
      try file.close()
    }
    return (table, ends)
  }
}
