import HTTP
import HTTPClient
import Observability
import Runtime
import TestKit
import Testing

@testable import OTLP

private func parent(sampled: Bool, trace: String = "4bf92f3577b34da6a3ce929d0e0e4736") -> TraceParent? {
  TraceParent("00-\(trace)-00f067aa0ba902b7-0\(sampled ? 1 : 0)".utf8)
}

@Suite("Tracer") struct TracerTests {
  let time = ManualTime()
  let notifications = LockedValue(0)

  func tracer(_ sampler: TraceSampler = TraceSampler(), queue: Int = 20_000, batch: Int = 20_000) -> Tracer {
    var limits = Tracer.Limits()
    limits.queuedSpans = queue
    limits.spansPerBatch = batch
    let tracer = Tracer(time: time)
    tracer.start(sampler, limits) { [notifications] in notifications.withLock { $0 += 1 } }
    return tracer
  }

  func unused<Value>(_ value: Value) -> Value {
    Issue.record("a span that is not recorded must not compute its name or its attributes")
    return value
  }

  @Test func withoutAnExporterOnlyPassesTheContextOn() {
    let tracer = Tracer(time: time)
    let span = tracer.beginRequest(unused("GET"), from: parent(sampled: true))
    span.add(unused(["a": "b"]))
    span.end()
    #expect(span.context == parent(sampled: true))
    #expect(tracer.beginRequest(unused("GET"), from: nil).context == nil)
    #expect(tracer.now == nil)
    #expect(tracer.takeBatch().isEmpty)
  }

  @Test func stepsAreChildrenOfTheirRequest() throws {
    let tracer = tracer()
    let request = tracer.beginRequest("POST", from: nil)
    let step = tracer.begin(.producer, "commit", under: request.context)
    time.advance(by: .milliseconds(3))
    step.fail("unavailable")
    step.end()
    step.end()
    request.end()
    tracer.begin(.internal, unused("background"), under: nil).end()

    let spans = tracer.takeBatch()
    try #require(spans.map(\.name) == ["commit", "POST"])
    #expect(spans[0].context.traceID == spans[1].context.traceID)
    #expect(spans.map(\.parentID) == [spans[1].context.spanID, nil])
    #expect(spans.map(\.hasFailed) == [true, false])
    #expect(spans[0].end.nanoseconds - spans[0].start.nanoseconds == 3_000_000)
  }

  @Test(arguments: [
    (ratio: 1.0, followsParent: true, recorded: [true, true, false]),
    (ratio: 0, followsParent: true, recorded: [false, true, false]),
    (ratio: 1, followsParent: false, recorded: [true, true, true]),
    (ratio: 0, followsParent: false, recorded: [false, false, false]),
  ])
  func samplingFollowsTheCallerUnlessConfiguredOtherwise(ratio: Double, followsParent: Bool, recorded: [Bool])
  {
    let tracer = tracer(TraceSampler(ratio: ratio, followsParent: followsParent))
    let requests = [nil, parent(sampled: true), parent(sampled: false)].map {
      tracer.beginRequest("GET", from: $0)
    }
    #expect(requests.map(\.isRecorded) == recorded)
    #expect(requests.map { tracer.begin(.client, "call", under: $0.context).isRecorded } == recorded)
  }

  @Test func aRatioRecordsItsShareOfNewTraces() {
    let tracer = tracer(TraceSampler(ratio: 0.1))
    let recorded = (0..<20_000).count { _ in tracer.beginRequest("GET", from: nil).isRecorded }
    // The standard deviation is 42.
    #expect((1700...2300).contains(recorded))
  }

  @Test func aFullQueueStopsRecordingUntilABatchIsTaken() {
    let tracer = tracer(queue: 4, batch: 3)
    let open = (0..<5).map { tracer.beginRequest("\($0)", from: nil) }
    for span in open { span.end() }
    #expect(notifications.withLock { $0 } == 2)
    #expect(tracer.beginRequest(unused("late"), from: parent(sampled: true)).context == parent(sampled: true))
    #expect(tracer.droppedCount == 2)
    #expect(tracer.takeBatch().map(\.name) == ["0", "1", "2"])
    tracer.beginRequest("next", from: nil).end()
    #expect(tracer.takeBatch().map(\.name) == ["3", "next"])
  }
}

@Suite("Variables of OpenTelemetry") struct TracingSettingsTests {
  static let endpoint = "OTEL_EXPORTER_OTLP_ENDPOINT"

  func read(_ variables: [String: String]) throws(TracingSettings.Invalid) -> TracingSettings? {
    let all = [Self.endpoint: "http://collector:4318"].merging(variables) { $1 }
    return try TracingSettings { all[$0] }
  }

  @Test(arguments: [[endpoint: ""], ["OTEL_SDK_DISABLED": "TRUE"], ["OTEL_TRACES_EXPORTER": "none"]])
  func tracingIsOff(variables: [String: String]) throws { #expect(try read(variables) == nil) }

  @Test(arguments: [
    ([:], "http://collector:4318/v1/traces"),
    ([endpoint: "https://collector/otlp/"], "https://collector/otlp/v1/traces"),
    (["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "http://other/spans"], "http://other/spans"),
  ])
  func onlyTheGeneralEndpointGetsAPath(variables: [String: String], url: String) throws {
    #expect(try read(variables)?.url.description == url)
  }

  @Test func readsListsSamplersAndLimits() throws {
    let settings = try #require(
      try read([
        "OTEL_EXPORTER_OTLP_HEADERS": "ignored=1",
        "OTEL_EXPORTER_OTLP_TRACES_HEADERS": " authorization = Basic%20YQ== ,x-tenant=a+b",
        "OTEL_RESOURCE_ATTRIBUTES": "service.name=other,zone=a", "OTEL_SERVICE_NAME": "shop",
        "OTEL_TRACES_SAMPLER": "parentbased_traceidratio", "OTEL_TRACES_SAMPLER_ARG": "0.01",
        "OTEL_BSP_MAX_QUEUE_SIZE": "100",
      ]))
    #expect(settings.fields["authorization"] == "Basic YQ==")
    #expect(settings.fields["x-tenant"] == "a+b")
    #expect(settings.fields["ignored"] == nil)
    #expect(settings.resource == ["service.name": "shop", "zone": "a"])
    #expect(settings.sampler == TraceSampler(ratio: 0.01, followsParent: true))
    #expect(settings.limits.queuedSpans == 100 && settings.limits.spansPerBatch == 100)
  }

  @Test(arguments: [
    (endpoint, "collector:4317"), ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"), ("OTEL_TRACES_EXPORTER", "zipkin"),
    ("OTEL_EXPORTER_OTLP_HEADERS", "hush"), ("OTEL_EXPORTER_OTLP_HEADERS", "a b=hush"),
    ("OTEL_TRACES_SAMPLER", "jaeger_remote"), ("OTEL_TRACES_SAMPLER_ARG", "nan"),
    ("OTEL_BSP_MAX_QUEUE_SIZE", "-5"),
  ])
  func anErrorNamesTheVariableAndNotItsValue(variable: String, value: String) throws {
    let variables = ["OTEL_TRACES_SAMPLER": "traceidratio"].merging([variable: value]) { $1 }
    let error = try #require(throws: TracingSettings.Invalid.self) { try read(variables) }
    #expect(error.variable == variable)
    #expect(!error.description.contains(value))
  }
}
