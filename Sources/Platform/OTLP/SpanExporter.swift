import Core
import HTTP
import HTTPClient
public import Observability
import Protobuf
public import Runtime
import TLS

/// The service that sends the spans of a tracer to a collector, in batches.
public final class SpanExporter: Service {
  /// A batch that the collector has not accepted.
  private struct Failure: Error, CustomStringConvertible {
    let description: String
    let isTemporary: Bool
  }

  /// The statuses after which OTLP allows a batch to be sent again.
  private static let temporaryStatuses = [429, 502, 503, 504]
  private static let backoff = Backoff(.seconds(1), upTo: .seconds(30))
  private static let responseBytesMaximum = 64 << 10
  /// The time that a collector which hangs can add to the stop of the process.
  private static let stopTime = Duration.milliseconds(500)

  public let name = "tracing"
  private let settings: TracingSettings
  private let tracer: Tracer
  private let client: HTTPClient
  private let loop: EventLoop
  private let logger: Logger
  private let throttle = LogThrottle(every: .seconds(60))
  private let exported: Counter
  private let refused: Counter
  /// Woken by new spans, and by the stop.
  private let arrivals: AsyncCondition
  private let state = LockedValue<(task: Task<Void, Never>?, isStopping: Bool)>((nil, false))

  /// Starts the tracer. Its spans wait in its queue until the service starts.
  public init(
    _ settings: TracingSettings, of tracer: Tracer, on group: EventLoopGroup, metrics: MetricRegistry,
    logger: Logger
  ) throws {
    var http = HTTPClient.Configuration(name: "tracing")
    http.tls = settings.url.scheme == .https ? try TLSClientContext(settings.tls) : nil
    http.timeouts.request = settings.timeout
    self.settings = settings
    self.tracer = tracer
    self.logger = logger
    client = HTTPClient(http, on: group, metrics: metrics)
    loop = group.loops[0]
    arrivals = AsyncCondition(loop)
    exported = metrics.counter("varve_spans_exported_total", help: "Spans that the collector has accepted.")
    refused = metrics.counter("varve_spans_refused_total", help: "Spans that the collector has refused.")
    metrics.counter("varve_spans_dropped_total", help: "Sampled spans for which the queue had no room.") {
      Double(tracer.droppedCount)
    }
    tracer.start(settings.sampler, settings.limits) { [loop, arrivals] in loop.post { _ in arrivals.wake() } }
  }

  public func start() async {
    logger.info("exporting spans", ["collector": .string(settings.url.authority)])
    state.withLock { $0.task = loop.spawn { await self.exportUntilStopped() } }
  }

  /// Sends the remaining spans, unless the collector is failing.
  public func stop(deadline: MonotonicInstant) async {
    let task = state.withLock { state in
      state.isStopping = true
      return state.task
    }
    let limit = loop.spawn { [self] in
      arrivals.wake()
      // The sleep is cancelled if the export ends earlier.
      try? await loop.sleep(until: min(deadline, loop.deadline(in: Self.stopTime)))
      task?.cancel()
    }
    await task?.value
    limit.cancel()
    await client.shutDown(within: .zero)
  }

  private var isStopping: Bool { state.withLock { $0.isStopping } }

  private func exportUntilStopped() async {
    while true {
      await wait(until: .never) { tracer.queuedCount > 0 }
      await wait(until: loop.deadline(in: settings.delay)) {
        tracer.queuedCount >= settings.limits.spansPerBatch
      }
      let batch = tracer.takeBatch()
      guard !batch.isEmpty, await export(batch) else { return }
    }
  }

  /// Returns early at the stop.
  private func wait(until deadline: MonotonicInstant, for condition: () -> Bool = { false }) async {
    while !condition() && !isStopping {
      guard await arrivals.wait(until: deadline) == .woken else { return }
    }
  }

  /// Sends a batch until the collector accepts or refuses it. Returns false if the stop has ended the attempts.
  private func export(_ batch: [Span.Record]) async -> Bool {
    var backoff = Self.backoff
    while true {
      do throws(Failure) {
        let rejected = try await send(batch)
        exported.increment(by: UInt64(batch.count - rejected))
        refused.increment(by: UInt64(rejected))
        return true
      } catch {
        logger.limited(by: throttle)?.warning("exporting spans failed", ["cause": .error(error)])
        guard error.isTemporary else {
          refused.increment(by: UInt64(batch.count))
          return true
        }
      }
      await wait(until: loop.deadline(in: backoff.next()))
      if isStopping { return false }
    }
  }

  /// Returns the number of spans that the collector has rejected.
  private func send(_ batch: [Span.Record]) async throws(Failure) -> Int {
    let request: HTTPClientRequest
    do { request = try self.request(with: batch) } catch {
      throw Failure(description: "the spans cannot be encoded: \(error)", isTemporary: false)
    }
    let response: HTTPClientResponse
    do { response = try await client.execute(request) } catch {
      throw Failure(description: "\(error)", isTemporary: true)
    }
    let status = response.status.code
    guard (200..<300).contains(status) else {
      await response.cancel()
      throw Failure(
        description: "the collector responded with the status \(status)",
        isTemporary: Self.temporaryStatuses.contains(status))
    }
    do {
      let body = try await response.collect(limit: Self.responseBytesMaximum)
      let partial = try WireExportResponse(serializedBytes: body).partialSuccess
      if partial.rejectedSpans <= 0 { return 0 }
      logger.limited(by: throttle)?.warning(
        "collector rejected spans", ["cause": .string(partial.errorMessage)])
      return min(batch.count, Int(partial.rejectedSpans))
    } catch {
      // The status has already said that the batch is accepted.
      logger.debug("reading the collector's response failed", ["cause": .error(error)])
      return 0
    }
  }

  private func request(with batch: [Span.Record]) throws -> HTTPClientRequest {
    var fields = settings.fields
    fields.set("Content-Type", "application/x-protobuf")
    var body: ByteBuffer = try WireExportRequest(batch, of: settings.resource).serializedBytes()
    if settings.isCompressed {
      fields.set("Content-Encoding", "gzip")
      body = try ContentEncoder.encode(body, as: .gzip, level: 1)
    }
    return HTTPClientRequest(.post, settings.url, fields: fields, body: .bytes(body))
  }
}

// MARK: Encoding

extension WireExportRequest {
  fileprivate init(_ spans: [Span.Record], of resource: [String: String]) {
    var scope = WireScopeSpans()
    scope.scope.name = "varve"
    scope.spans = spans.map(WireSpan.init)
    var process = WireResourceSpans()
    process.resource.attributes = resource.map { WireAttribute($0, .string($1)) }
    process.scopeSpans = [scope]
    self.init()
    resourceSpans = [process]
  }
}

extension WireSpan {
  fileprivate init(_ span: Span.Record) {
    self.init()
    traceID = Self.bytes(span.context.traceID.high, span.context.traceID.low)
    spanID = Self.bytes(span.context.spanID)
    if let parent = span.parentID { parentSpanID = Self.bytes(parent) }
    name = span.name
    kind =
      switch span.kind {
      case .internal: .internal
      case .server: .server
      case .client: .client
      case .producer: .producer
      case .consumer: .consumer
      }
    startTime = UInt64(clamping: span.start.nanoseconds)
    endTime = UInt64(clamping: span.end.nanoseconds)
    attributes = span.attributes.map(WireAttribute.init)
    if span.hasFailed { status.code = .error }
  }

  private static func bytes(_ words: UInt64...) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: 8 * words.count)
    for word in words { bytes.append(bigEndian: word) }
    return bytes
  }
}

extension WireAttribute {
  fileprivate init(_ key: String, _ value: Span.Value) {
    self.init()
    self.key = key
    switch value {
    case .string(let text): self.value.stringValue = text
    case .int(let number): self.value.intValue = Int64(number)
    }
  }
}
