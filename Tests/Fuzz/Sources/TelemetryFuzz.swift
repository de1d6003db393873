import Core
import Node
import OTLP
import Observability
import Operations
import Runtime
import TestKit

/// Outside text in logs and metrics: level specifications, request identifiers, Accept headers,
/// OpenTelemetry's variables, label values, and text in log lines. The first byte chooses.
let telemetryFuzz = FuzzTarget(name: "telemetry") { bytes in
  guard let choice = bytes.first else { return }
  let rest = UnsafeRawBufferPointer(rebasing: bytes[1...])
  let text = String(decoding: rest, as: UTF8.self)
  switch choice % 5 {
  case 0:
    // The description parses to an equal value.
    if let levels = try? LogLevels(parsing: text) {
      precondition((try? LogLevels(parsing: levels.description)) == levels)
    }
  case 1:
    if let trace = TraceParent(text.utf8) {
      precondition(
        TraceParent(trace.description.utf8) == trace && trace.description.utf8.count == TraceParent.byteCount)
    }
    let fromBytes = RequestID(accepting: rest.bytes)
    let fromText = RequestID(accepting: text)
    precondition(fromBytes == fromText)
    if let fromText { precondition(fromText.description == text && text.utf8.count <= 64) }
  case 2:
    _ = ExpositionFormat(accept: text)
    for suffix in ["_ENDPOINT", "_HEADERS", "_ATTRIBUTES", "_ARG", "_SIZE"] {
      let others = ["OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector", "OTEL_TRACES_SAMPLER": "traceidratio"]
      guard let settings = try? TracingSettings(reading: { $0.hasSuffix(suffix) ? text : others[$0] }) else {
        continue
      }
      let tracer = Tracer()
      tracer.start(settings.sampler, settings.limits) {}
      tracer.beginRequest("fuzz", from: nil).end()
    }
  case 3:
    labels(text)
  default:
    _ = LoggedLine(parsing: Array(rest)[...])
    lines(text)
  }
}

/// The file in which a node keeps the samples for its charts.
let samplesFuzz = FuzzTarget(name: "samples") { bytes in
  var buffer = ByteBuffer()
  buffer.append(bytes)
  guard var samples = try? Samples(decoding: buffer) else { return }
  samples.append(Series.all.map { _ in 1 }, at: 7000)
  precondition(samples.dailyGrowth(at: 7000)?.isFinite ?? true)
  for series in Series.all {
    let values = samples.values(of: series.name, from: 0, step: 1200, count: 144)
    precondition(values.allSatisfy { $0.map { $0 >= 0 && $0.isFinite } ?? true })
  }
  precondition((try? Samples(decoding: samples.encoded())) != nil)
}

/// A label value stays inside its quotes: one line for the sample, whatever the value.
private func labels(_ text: String) {
  let registry = MetricRegistry()
  registry.counter("fuzz_total", help: "Fuzz.", labels: ["value"]).with(text).increment()
  for format in [ExpositionFormat.prometheus, .openMetrics] {
    var buffer = ByteBuffer()
    registry.render(format, into: &buffer)
    guard let page = String(validating: buffer) else { preconditionFailure("not UTF-8") }
    let samples = page.utf8.split(separator: 10).filter { $0.starts(with: "fuzz_total{value=\"".utf8) }
    precondition(samples.count == 1 && String(samples[0])?.hasSuffix("\"} 1") == true)
  }
}

/// A line stays one line without control characters, whatever the message and the fields.
private func lines(_ text: String) {
  for format in LoggingFormat.allCases {
    let sink = MemorySink()
    guard let pipeline = try? LoggingPipeline(sink: sink, format: format, time: ManualTime()) else {
      preconditionFailure("no thread for the log")
    }
    pipeline.logger("fuzz").info(text, ["text": .string(text), "last": 1])
    precondition(pipeline.close(within: .seconds(10)))
    precondition(sink.lines.count == 1)
    for scalar in sink.lines[0].unicodeScalars {
      precondition(scalar.value >= 0x20 && !(0x7f...0x9f).contains(scalar.value), "a control character")
      precondition(scalar.value != 0x2028 && scalar.value != 0x2029 && scalar.value != 0x202e)
    }
    precondition(sink.lines[0].hasSuffix(format == .json ? ",\"last\":1}" : " last=1"))
    let kept = pipeline.recent.find(RecentLines.Filter(), limit: 2)
    precondition(kept.count == 1 && kept[0].line.module == "fuzz" && kept[0].line.fields.last?.key == "last")
  }
}
