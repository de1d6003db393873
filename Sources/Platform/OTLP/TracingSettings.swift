import Core
import HTTP
import HTTPClient
public import Observability
import TLS

/// The settings of tracing, from the environment variables that OpenTelemetry specifies for all its libraries.
public struct TracingSettings: Sendable {
  /// A variable that cannot be used. The message never quotes the value, which may be a secret.
  public struct Invalid: Error, Equatable, CustomStringConvertible {
    public let variable: String
    public let expected: String

    public var description: String { "\(variable) must be \(expected)" }
  }

  public let sampler: TraceSampler
  public private(set) var limits = Tracer.Limits()
  /// The attributes that describe the process.
  public var resource: [String: String]
  let url: HTTPClientURL
  private(set) var fields = HTTPFields()
  private(set) var tls = TLSClientConfiguration()
  let isCompressed: Bool
  /// The time for which a span waits for others to share its request.
  let delay: Duration
  let timeout: Duration

  /// Returns nil if the variables name no collector, or turn tracing off.
  ///
  /// - Parameter environment: returns the value of a variable.
  public init?(reading environment: @escaping (String) -> String?) throws(Invalid) {
    let variables = Variables(environment: environment)
    guard let url = try variables.url(), variables["OTEL_SDK_DISABLED"]?.lowercased() != "true",
      try variables.choice("OTEL_TRACES_EXPORTER", among: ["otlp", "none"]) == "otlp"
    else { return nil }
    self.url = url
    _ = try variables.choice(variables.ofExporter("PROTOCOL"), among: ["http/protobuf"])
    isCompressed =
      try variables.choice(variables.ofExporter("COMPRESSION"), among: ["none", "gzip"]) == "gzip"
    timeout = .milliseconds(try variables.number(variables.ofExporter("TIMEOUT")) ?? 10_000)
    delay = .milliseconds(try variables.number("OTEL_BSP_SCHEDULE_DELAY") ?? 5000)
    sampler = try variables.sampler()
    resource = Dictionary(try variables.pairs("OTEL_RESOURCE_ATTRIBUTES")) { $1 }
    if let name = variables["OTEL_SERVICE_NAME"] { resource["service.name"] = name }

    limits.queuedSpans = try variables.number("OTEL_BSP_MAX_QUEUE_SIZE") ?? limits.queuedSpans
    let batch = try variables.number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE") ?? limits.spansPerBatch
    limits.spansPerBatch = min(batch, limits.queuedSpans)

    let headers = variables.ofExporter("HEADERS")
    for (name, value) in try variables.pairs(headers) {
      guard let name = HTTPFieldName(name) else {
        throw Invalid(variable: headers, expected: "a list of headers with valid names")
      }
      fields.append(name, value)
    }
    if let file = variables[variables.ofExporter("CERTIFICATE")] { tls.trust = .authorities(file: file) }
    if let file = variables[variables.ofExporter("CLIENT_CERTIFICATE")] {
      let key = variables[variables.ofExporter("CLIENT_KEY")] ?? file
      tls.identity = TLSIdentity(certificateFile: file, keyFile: key)
    }
  }
}

/// The forms of OpenTelemetry's variables. An empty variable counts as unset.
private struct Variables {
  typealias Invalid = TracingSettings.Invalid

  /// The largest number of spans or milliseconds.
  private static let numberMaximum = 1_000_000

  let environment: (String) -> String?

  subscript(name: String) -> String? { environment(name).flatMap { $0.isEmpty ? nil : $0 } }

  /// The name of an exporter's variable. The variable for traces takes precedence over the variable for all signals.
  func ofExporter(_ suffix: String) -> String {
    let specific = "OTEL_EXPORTER_OTLP_TRACES_\(suffix)"
    return self[specific] == nil ? "OTEL_EXPORTER_OTLP_\(suffix)" : specific
  }

  func url() throws(Invalid) -> HTTPClientURL? {
    let name = ofExporter("ENDPOINT")
    guard var text = self[name] else { return nil }
    if name == "OTEL_EXPORTER_OTLP_ENDPOINT" { text += text.hasSuffix("/") ? "v1/traces" : "/v1/traces" }
    do { return try HTTPClientURL(text) } catch {
      throw Invalid(variable: name, expected: "a URL such as http://localhost:4318")
    }
  }

  /// - Parameter choices: the first is the default.
  func choice(_ name: String, among choices: [String]) throws(Invalid) -> String {
    guard let text = self[name]?.lowercased() else { return choices[0] }
    if choices.contains(text) { return text }
    throw Invalid(variable: name, expected: choices.joined(separator: " or "))
  }

  func number(_ name: String) throws(Invalid) -> Int? {
    guard let text = self[name] else { return nil }
    if let number = Int(text), (1...Self.numberMaximum).contains(number) { return number }
    throw Invalid(variable: name, expected: "a number from 1 to \(Self.numberMaximum)")
  }

  func sampler() throws(Invalid) -> TraceSampler {
    let rules = ["always_on", "always_off", "traceidratio"]
    let prefix = "parentbased_"
    let name = try choice("OTEL_TRACES_SAMPLER", among: rules.map { prefix + $0 } + rules)
    var sampler = TraceSampler(
      ratio: name.hasSuffix("always_off") ? 0 : 1, followsParent: name.hasPrefix(prefix))
    let argument = "OTEL_TRACES_SAMPLER_ARG"
    if name.hasSuffix("traceidratio"), let text = self[argument] {
      guard let ratio = Double(text), (0...1).contains(ratio) else {
        throw Invalid(variable: argument, expected: "a number from 0 to 1")
      }
      sampler.ratio = ratio
    }
    return sampler
  }

  /// Parses `a=1,b=2`, in which the values are percent-encoded.
  func pairs(_ name: String) throws(Invalid) -> [(String, String)] {
    try (self[name] ?? "").split(separator: ",").map { pair throws(Invalid) in
      let parts = pair.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false).map(trimmed)
      guard parts.count == 2, !parts[0].isEmpty,
        let value = Array(parts[1].utf8).withUnsafeBytes({ PercentEncoding.decode($0) })
      else { throw Invalid(variable: name, expected: "a list such as a=1,b=2, with percent-encoded values") }
      return (parts[0], value)
    }
  }

  private func trimmed(_ text: Substring) -> String {
    String(text.drop(while: \.isWhitespace).reversed().drop(while: \.isWhitespace).reversed())
  }
}
