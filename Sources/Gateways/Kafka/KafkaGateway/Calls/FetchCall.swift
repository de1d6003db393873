import Core
import EventLog
import KafkaProtocol
import Runtime

extension KafkaBroker {
  /// Returns stored batches, after waiting until there are enough.
  func fetch(_ request: FetchRequest, _ context: CallContext) async -> FetchResponse {
    var request = request
    let session = context.session
    let error = session.fetches.complete(&request, version: context.version, for: context.rights.account)
    if request.sessionEpoch > 0 {
      session.watches.remove(request.forgottenKeys)
    } else {
      session.watches.removeAll()
    }
    defer { if !session.fetches.hasSession { session.watches.removeAll() } }
    guard error == .none else { return FetchResponse { $0.errorCode = error } }
    var read = await fetch(all: &request, context)
    if session.fetches.hasSession {
      session.fetches.reduce(&read.response, resting: Set(read.ends.filter(session.watches.add).map(\.key)))
    }
    session.fileParts = read.fileParts
    return read.response
  }

  private func fetch(all request: inout FetchRequest, _ context: CallContext) async -> FetchedData {
    let session = context.session
    let wait = min(.milliseconds(Int64(max(0, request.maxWaitMs))), Self.fetchWaitMaximum)
    let deadline = session.loop.deadline(in: wait)
    var work = 0
    while true {
      session.fetches.wake(session.watches.takeDue(), in: &request)
      var read = FetchedData(request)
      for topic in request.topics {
        read.response.topics.append(await fetch(topic, &read, context))
      }
      // Every wakeup reads all partitions of the request again.
      work += read.work
      let isEnough = read.bytes >= read.bytesMinimum || read.hasFailure || work >= Self.fetchWorkMaximum
      if isEnough || session.loop.now >= deadline || session.requests.isFinished { return read }
      for end in read.ends { session.watches.add(end) }
      if await !session.watches.wait(until: deadline) { return read }
    }
  }

  private static let fetchWaitMaximum = Duration.seconds(60)
  private static let fetchBytesMaximum = 32 << 20
  /// A fetch responds with what it has after this much work, which is counted in bytes that were read.
  private static let fetchWorkMaximum = 128 << 20
  /// The work of looking at a partition, and of opening a reader of it.
  private static let lookupWork = 256
  private static let readerWork = 16 << 10

  /// The response as it is filled.
  private struct FetchedData {
    var response = FetchResponse()
    var fileParts = FileParts()
    var bytes = 0
    var work = 0
    var hasFailure = false
    /// The result of `confirmsLeadership`, once it was needed.
    var isConfirmed: Bool?
    /// The positions from which readers wait for more.
    var ends: [RecordWatches.End] = []
    let bytesMinimum, bytesMaximum: Int
    /// The client reads no records of open or aborted transactions.
    let isCommitted: Bool

    /// A client with a lower limit gets one batch for each request.
    init(_ request: FetchRequest) {
      bytesMinimum = Int(request.minBytes)
      bytesMaximum = max(0, min(Int(request.maxBytes), KafkaBroker.fetchBytesMaximum))
      isCommitted = request.isolationLevel == IsolationLevel.readCommitted
    }
  }

  private func fetch(
    _ requested: FetchRequest.Topic, _ read: inout FetchedData, _ context: CallContext
  ) async -> FetchResponse.Topic {
    var response = FetchResponse.Topic {
      $0.name = requested.name
      $0.topicID = requested.topicID
    }
    let topic = self.topic(requested.name, id: requested.topicID, context)
    for partition in requested.partitions {
      var result = FetchResponse.Topic.Partition {
        $0.partition = partition.partition
        $0.records = ByteBuffer()
      }
      do {
        let source = try self.partition(partition.partition, of: topic).get()
        try Self.check(partition.currentLeaderEpoch, of: source)
        let key = FetchSession.Key(
          topicID: requested.topicID, name: requested.name, partition: partition.partition)
        try await fetch(partition, key, from: source, &read, &result, context)
      } catch {
        result.errorCode = error.error
        read.hasFailure = true
      }
      response.partitions.append(result)
    }
    return response
  }

  /// Checks the leader epoch that a client knows, which is -1 if it knows none. Returns the partition's.
  @discardableResult
  private static func check(_ epoch: Int32, of partition: Partition) throws(CallFailure) -> Int32 {
    guard let current = partition.leaderEpoch else { throw CallFailure(.notLeaderOrFollower) }
    if epoch < 0 || epoch == current { return current }
    throw CallFailure(epoch < current ? .fencedLeaderEpoch : .unknownLeaderEpoch)
  }

  private func fetch(
    _ requested: FetchRequest.Topic.Partition, _ key: FetchSession.Key, from partition: Partition,
    _ read: inout FetchedData,
    _ result: inout FetchResponse.Topic.Partition, _ context: CallContext
  ) async throws(CallFailure) {
    read.work += Self.lookupWork
    // A leader has all that its predecessors have shown. But the client may come from its successor, and would reset its position.
    if requested.fetchOffset > partition.extent().end.value {
      if read.isConfirmed == nil { read.isConfirmed = await confirmsLeadership() }
      if read.isConfirmed == false { throw CallFailure(.notLeaderOrFollower) }
    }
    let extent = partition.extent()
    result.highWatermark = extent.end.value
    let stable = partition.lastStableOffset
    result.lastStableOffset = stable.value
    result.logStartOffset = extent.first.value
    if read.isCommitted { result.abortedTransactions = [] }
    guard requested.fetchOffset >= extent.first.value && requested.fetchOffset <= extent.end.value else {
      throw CallFailure(.offsetOutOfRange)
    }
    let offset = LogOffset(requested.fetchOffset)
    let end = read.isCommitted ? stable : extent.end
    if offset >= end {
      // An open transaction ends with a marker, which comes after all records.
      read.ends.append((key, partition, extent.end))
      return
    }
    // The first partition with data returns at least one batch, however large it is.
    let memory = context.session.responseMemory
    let remaining = min(max(1, read.bytesMaximum), memory.fetchBytesMaximum) - read.bytes
    if remaining <= 0 || read.work >= Self.fetchWorkMaximum { return }
    let limit = min(remaining, Int(max(1, requested.partitionMaxBytes)))
    do {
      guard let (records, next) = try await batches(of: partition, in: offset..<end, limit, &read, context)
      else { return }
      read.work += Self.readerWork + records.count
      // The client has to request these batches again.
      if read.bytes > 0 && records.count > limit { return }
      read.bytes += records.count
      memory.resize(to: read.bytes)
      result.records = records
      if read.isCommitted {
        result.abortedTransactions = partition.abortedTransactions(in: offset..<next).map { aborted in
          FetchResponse.Topic.Partition.AbortedTransaction {
            $0.producerID = aborted.producerID
            $0.firstOffset = aborted.firstOffset
          }
        }
      }
    } catch {
      throw CallFailure(error)
    }
  }

  /// - Parameter limit: in bytes. Only a single batch exceeds it.
  private func batches(
    of partition: Partition, in offsets: Range<LogOffset>, _ limit: Int, _ read: inout FetchedData,
    _ context: CallContext
  ) async throws(LogError) -> (bytes: ByteBuffer, next: LogOffset)? {
    let first = offsets.lowerBound
    let end = offsets.upperBound
    // A range may leave out the last batches, which must not make the client wait.
    let least = max(FileParts.bytesMinimum, read.bytesMinimum - read.bytes)
    let most = min(FileParts.bytesMaximum, limit)
    if context.session.sendsFiles, least <= most,
      let range = await partition.recentBatches(from: first, before: end, bytes: least...most)
    {
      return (read.fileParts.add(range), range.next)
    }
    return try await partition.batches(from: first, before: end, bytesMaximum: limit)
  }

  // MARK: Offsets

  func listOffsets(_ request: ListOffsetsRequest, _ context: CallContext) async -> ListOffsetsResponse {
    let isConfirmed = await confirmsLeadership()
    var response = ListOffsetsResponse()
    for requested in request.topics {
      let topic = self.topic(requested.name, context)
      var listed = ListOffsetsResponse.Topic { $0.name = requested.name }
      for partition in requested.partitions {
        var result = ListOffsetsResponse.Topic.Partition { $0.partition = partition.partition }
        do throws(CallFailure) {
          guard isConfirmed else { throw CallFailure(.notLeaderOrFollower) }
          let source = try self.partition(partition.partition, of: topic).get()
          let epoch = try Self.check(partition.currentLeaderEpoch, of: source)
          let isCommitted = request.isolationLevel == IsolationLevel.readCommitted
          if let found = try await Self.offset(at: partition.timestamp, in: source, isCommitted: isCommitted)
          {
            result.offset = found.offset.value
            result.timestamp = found.timestamp
            result.leaderEpoch = source.progress.epoch(at: found.offset.value, current: epoch)
          }
        } catch {
          result.errorCode = error.error
        }
        listed.partitions.append(result)
      }
      response.topics.append(listed)
    }
    return response
  }

  /// Times with a meaning of their own.
  private enum SpecialTime {
    static let latest: Int64 = -1
    static let earliest: Int64 = -2
    static let maximum: Int64 = -3
    static let earliestLocal: Int64 = -4
  }

  private static func offset(
    at time: Int64, in partition: Partition, isCommitted: Bool
  ) async throws(CallFailure) -> TimedOffset? {
    do {
      switch time {
      case SpecialTime.latest:
        let end = isCommitted ? partition.lastStableOffset : partition.extent().end
        return TimedOffset(offset: end, timestamp: -1)
      case SpecialTime.earliest, SpecialTime.earliestLocal:
        return TimedOffset(offset: partition.extent().first, timestamp: -1)
      case SpecialTime.maximum: return try await partition.latestRecord()
      case ..<0: return nil
      default:
        let found = try await partition.firstRecord(at: time)
        return found.flatMap { isCommitted && $0.offset >= partition.lastStableOffset ? nil : $0 }
      }
    } catch {
      throw CallFailure(error)
    }
  }

  func offsetsForLeaderEpochs(
    _ request: OffsetForLeaderEpochRequest, _ context: CallContext
  ) async -> OffsetForLeaderEpochResponse {
    let isConfirmed = await confirmsLeadership()
    return OffsetForLeaderEpochResponse {
      $0.topics = request.topics.map { requested in
        let topic = self.topic(requested.name, context)
        return OffsetForLeaderEpochResponse.Topic {
          $0.name = requested.name
          $0.partitions = requested.partitions.map { partition in
            var result = OffsetForLeaderEpochResponse.Topic.Partition { $0.partition = partition.partition }
            do throws(CallFailure) {
              guard isConfirmed else { throw CallFailure(.notLeaderOrFollower) }
              let source = try self.partition(partition.partition, of: topic).get()
              let epoch = try Self.check(partition.currentLeaderEpoch, of: source)
              if partition.leaderEpoch >= 0 {
                (result.leaderEpoch, result.endOffset) = source.progress.end(
                  of: partition.leaderEpoch, current: epoch)
              }
            } catch {
              result.errorCode = error.error
            }
            return result
          }
        }
      }
    }
  }
}

/// The epochs by which consumers find out whether records that they have read were replaced (KIP-320).
extension ReplicaProgress {
  /// The epoch of the record at an offset. The next record will have the `current` one.
  fileprivate func epoch(at offset: Int64, current: Int32) -> Int32 {
    offset >= highWatermark ? current : min(current, epochs.epoch(before: offset + 1))
  }

  /// The last epoch up to the given one in which the partition got records, and the offset after them.
  fileprivate func end(of epoch: Int32, current: Int32) -> (epoch: Int32, offset: Int64) {
    if epoch >= current { return (current, highWatermark) }
    let end = epochs.end(of: epoch, before: highWatermark)
    return (epochs.entries.last { $0.startOffset < end }?.epoch ?? epoch, end)
  }
}

/// Isolation levels of consumers.
private enum IsolationLevel {
  static let readCommitted: Int8 = 1
}
