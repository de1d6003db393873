import CRdkafka
import Core
import Observability
import Runtime

/// An instance of librdkafka with a thread of its own, on which all blocking calls run, in order.
final class ClientHandle: Sendable {
  /// The timeout of requests that are not repeated.
  static let timeoutMilliseconds: Int32 = 10_000
  /// The timeout of one attempt of a request to a leader, so that time remains for finding another leader.
  static let attemptMilliseconds = timeoutMilliseconds / 2
  private static let retryDelay = Duration.milliseconds(100)
  /// The longest wait for the coordinator to confirm that a consumer has left its group.
  private static let leaveTimeout = Duration.seconds(2)

  /// The librdkafka client. `ThreadConfined` is safe here: librdkafka's functions are safe between threads,
  /// and `close` ends the calls first.
  private let client: ThreadConfined<OpaquePointer>
  private let pool: BlockingPool
  private let context: ClientContext
  private let isMember: Bool
  private let account: (user: String, password: Secret)?
  private let appliedPassword: LockedValue<String?>
  private let isClosed = LockedValue(false)
  /// The number of partitions that the client has last found, by the name of the topic.
  private let partitionCounts = LockedValue<[String: Int]>([:])

  /// - Parameters:
  ///   - deliveries: is updated by the delivery reports of a producer.
  ///   - isMember: true for a consumer that joins its group.
  init(
    _ kind: rd_kafka_type_t, _ settings: KafkaClientSettings, deliveries: DeliveryReports? = nil,
    isMember: Bool = false
  ) throws(KafkaClientError) {
    self.isMember = isMember
    account = settings.account
    let password = account?.password.reveal()
    appliedPassword = LockedValue(password)
    do {
      pool = try BlockingPool(name: "kafka", threads: 1, queueLimit: 64)
    } catch {
      throw KafkaClientError(RD_KAFKA_RESP_ERR__CRIT_SYS_RESOURCE, "starting a thread failed: \(error)")
    }
    let configuration = try settings.with(password.map { [("sasl.password", $0)] } ?? []).configuration()
    context = ClientContext(
      logger: settings.logger, deliveries: deliveries, access: AccessDiagnosis(settings, isMember: isMember))
    // The context outlives the client: `close` destroys the client, and the handle holds the context.
    rd_kafka_conf_set_opaque(configuration, Unmanaged.passUnretained(context).toOpaque())
    rd_kafka_conf_set_log_cb(configuration) { client, level, facility, text in
      guard let client, let facility, let text else { return }
      ClientContext.of(rd_kafka_opaque(client))?
        .log(level: Int(level), facility: String(cString: facility), String(cString: text))
    }
    rd_kafka_conf_set_error_cb(configuration) { _, code, reason, opaque in
      guard let reason else { return }
      ClientContext.of(opaque)?
        .log(
          level: 4, facility: String(cString: rd_kafka_err2name(rd_kafka_resp_err_t(code))),
          String(cString: reason))
    }
    if deliveries != nil {
      rd_kafka_conf_set_dr_msg_cb(configuration) { _, message, opaque in
        guard let message else { return }
        ClientContext.of(opaque)?.deliveries?.note(message.pointee)
      }
    }
    let (created, text) = withErrorText { rd_kafka_new(kind, configuration, $0, $1) }
    guard let client = created else {
      rd_kafka_conf_destroy(configuration)
      throw KafkaClientError(rd_kafka_last_error(), text)
    }
    // Route a consumer's errors to the queue of its records, so that polling delivers both.
    if kind == RD_KAFKA_CONSUMER { rd_kafka_poll_set_consumer(client) }
    self.client = ThreadConfined(client)
  }

  /// Runs a call that may block on the client's thread.
  func perform<Output: Sendable>(
    _ work: @escaping @Sendable (OpaquePointer) throws(KafkaClientError) -> Output
  ) async throws(KafkaClientError) -> Output {
    let client = client
    let account = account
    let applied = appliedPassword
    let access = context.access
    return try await pool.perform(whenFull: .wait, refusal: { KafkaClientError($0) }) {
      () throws(KafkaClientError) in
      if let account, case let password = account.password.reveal(),
        applied.withLock({ exchange(&$0, with: password) }) != password,
        let error = KafkaClientError(
          consuming: rd_kafka_sasl_set_credentials(client.value, account.user, password))
      {
        throw error
      }
      do throws(KafkaClientError) { return try work(client.value) } catch { throw access.explaining(error) }
    }
  }

  /// Runs a request to the leader of a partition of `topic`, and repeats it while the leader changes.
  ///
  /// librdkafka takes the leader from its cache. A client that neither produces nor consumes the topic keeps a wrong entry there for
  /// 15 minutes, unless it requests the metadata itself.
  func performOnLeader<Output: Sendable>(
    of topic: String, _ work: @escaping @Sendable (OpaquePointer) throws(KafkaClientError) -> Output
  ) async throws(KafkaClientError) -> Output {
    let time = SystemTime()
    let end = time.monotonic.advanced(by: .milliseconds(Self.timeoutMilliseconds))
    while true {
      let failure: KafkaClientError
      do { return try await perform(work) } catch { failure = error }
      let isRepeated = failure.isLeaderUnavailable && time.monotonic < end
      _ = try await perform { Self.refreshMetadata(of: topic, $0) }
      guard isRepeated else { throw failure.needing("Describe", on: [topic]) }
      do { try await time.sleep(for: Self.retryDelay) } catch {
        throw KafkaClientError(PoolError.cancelled)
      }
    }
  }

  /// Finds the leaders of partitions that the client is about to use for the first time. librdkafka would find a new topic only at its
  /// next scan, up to a second later, and would refuse a partition that has been added to a known topic.
  func lookUp(_ partitions: [(topic: String, index: Int)]) async throws(KafkaClientError) {
    let unknown = partitionCounts.withLock { counts in partitions.filter { $0.index >= counts[$0.topic] ?? 0 }
    }
    if unknown.isEmpty { return }
    let needed = Dictionary(unknown.map { ($0.topic, $0.index + 1) }, uniquingKeysWith: max)
    try await perform { [partitionCounts] client in
      for (topic, count) in needed {
        let found = Self.refreshMetadata(of: topic, client)
        partitionCounts.withLock { $0[topic] = max(count, found ?? 0) }
        if found == nil { return }
      }
    }
  }

  /// Updates the client's metadata cache, and returns the topic's number of partitions. If that fails, so does the request that needs
  /// the metadata, with a more specific error.
  private static func refreshMetadata(of name: String, _ client: OpaquePointer) -> Int? {
    guard let topic = rd_kafka_topic_new(client, name, nil) else { return nil }
    defer { rd_kafka_topic_destroy(topic) }
    var metadata: UnsafePointer<rd_kafka_metadata>?
    rd_kafka_metadata(client, 0, topic, &metadata, attemptMilliseconds)
    guard let metadata else { return nil }
    defer { rd_kafka_metadata_destroy(metadata) }
    return metadata.pointee.topic_cnt > 0 ? Int(metadata.pointee.topics[0].partition_cnt) : 0
  }

  /// The first offset of a partition, and the end of what the client may read.
  func extent(topic: String, partition: Int) async throws(KafkaClientError) -> (first: Int64, end: Int64) {
    let first = try await offsets(
      at: KafkaPosition.beginning, topic: topic, partitions: partition..<partition + 1)[0]
    let end = try await end(topic: topic, partition: partition)
    return (first, max(first, end))
  }

  func end(topic: String, partition: Int) async throws(KafkaClientError) -> Int64 {
    try await offsets(at: KafkaPosition.end, topic: topic, partitions: partition..<partition + 1)[0]
  }

  /// Sends ListOffsets for `KafkaPosition.beginning`, `KafkaPosition.end` or a time. The offset is negative
  /// if no record is that late.
  ///
  /// `rd_kafka_query_watermark_offsets` cannot be used instead: before librdkafka 2.3 it ignores its timeout,
  /// and calls a stopped broker forever.
  func offsets(at time: Int64, topic: String, partitions: Range<Int>) async throws(KafkaClientError)
    -> [Int64]
  {
    try await performOnLeader(of: topic) { client throws(KafkaClientError) in
      let list = partitions.map { KafkaPosition(topic: topic, partition: $0, offset: time) }.list
      defer { rd_kafka_topic_partition_list_destroy(list) }
      let code = rd_kafka_offsets_for_times(client, list, Self.attemptMilliseconds)
      let results = (0..<partitions.count).map { list.pointee.elems[$0] }
      for code in [code] + results.map(\.err) where code != RD_KAFKA_RESP_ERR_NO_ERROR {
        throw KafkaClientError(code)
      }
      // Every partition has a first offset and an end, so a negative offset means that the response has left
      // the partition out.
      if time < 0 && results.contains(where: { $0.offset < 0 }) {
        throw KafkaClientError(RD_KAFKA_RESP_ERR__BAD_MSG)
      }
      return results.map(\.offset)
    }
  }

  /// Destroys the client after the calls that have begun. Later calls throw.
  func close() async {
    destroy()
    await pool.shutdown()
  }

  /// - Parameter release: frees the objects that refer to the client, on the client's thread.
  func destroy(after release: @escaping @Sendable () -> Void = {}) {
    let isFirst = isClosed.withLock { isClosed in
      defer { isClosed = true }
      return !isClosed
    }
    guard isFirst else { return }
    let client = client
    let context = context
    let isMember = isMember
    do {
      try pool.start {
        release()
        if isMember { Self.leaveGroup(client.value, context.logger) }
        rd_kafka_destroy_flags(client.value, RD_KAFKA_DESTROY_F_NO_CONSUMER_CLOSE)
        withExtendedLifetime(context) {}
      }
    } catch {
      preconditionFailure("only `close` stops the pool: \(error)")
    }
  }

  /// Leaves the consumer group. Without this, the group assigns the member's partitions to nobody else until
  /// its session has expired.
  ///
  /// `rd_kafka_consumer_close` cannot be used instead: it has no timeout.
  private static func leaveGroup(_ client: OpaquePointer, _ logger: Logger) {
    guard let queue = rd_kafka_queue_get_consumer(client) else { return }
    defer { rd_kafka_queue_destroy(queue) }
    if let error = KafkaClientError(consuming: rd_kafka_consumer_close_queue(client, queue)) {
      return logger.warning("leaving the consumer group failed", ["cause": .error(error)])
    }
    let time = SystemTime()
    let end = time.monotonic.advanced(by: leaveTimeout)
    while rd_kafka_consumer_closed(client) == 0 && time.monotonic < end {
      if let message = rd_kafka_consumer_poll(client, 10) { rd_kafka_message_destroy(message) }
    }
  }

  deinit { destroy() }
}

/// The receiver of a client's callbacks.
final class ClientContext: Sendable {
  /// The log facilities of transaction errors, which are not logged as warnings. These errors are also thrown
  /// to the caller, who knows whether they are routine, as being fenced by another node is.
  private static let transactionFacilities = ["ADDPARTS", "FATAL", "TXNERR"]

  let logger: Logger
  let deliveries: DeliveryReports?
  let access: AccessDiagnosis

  init(logger: Logger, deliveries: DeliveryReports?, access: AccessDiagnosis) {
    self.access = access
    self.logger = logger
    self.deliveries = deliveries
  }

  static func of(_ opaque: UnsafeMutableRawPointer?) -> ClientContext? {
    opaque.map { Unmanaged<ClientContext>.fromOpaque($0).takeUnretainedValue() }
  }

  /// - Parameter level: a syslog severity.
  func log(level: Int, facility: String, _ text: String) {
    let fields: LoggingFields = ["event": .string(facility), "cause": .string(access.note(text))]
    switch level {
    case ...3 where !Self.transactionFacilities.contains(facility):
      logger.warning("Kafka client error", fields)
    case ...5: logger.info("Kafka client notice", fields)
    default: logger.debug("Kafka client message", fields)
    }
  }
}
