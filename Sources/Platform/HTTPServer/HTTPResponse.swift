public import Core
public import HTTP
public import JSON
public import Observability
public import Runtime

/// A complete response.
public struct HTTPResponse: Sendable {
  public enum Body: Sendable {
    case none
    case bytes(ByteBuffer)
    /// The file must stay open until the response was sent.
    case file(FileRange)

    public var length: HTTPBodyLength {
      switch self {
      case .none: .none
      case .bytes(let buffer): .exactly(buffer.count)
      case .file(let range): .exactly(range.count)
      }
    }
  }

  public var status: HTTPStatus
  /// Header fields except those that the server writes: Content-Length, Transfer-Encoding, Connection and
  /// Date.
  public var fields: HTTPFields
  public var body: Body

  public init(_ status: HTTPStatus = 200, fields: HTTPFields = HTTPFields(), body: Body = .none) {
    self.status = status
    self.fields = fields
    self.body = body
  }

  /// Resets to an empty 200 response and keeps the memory of the fields.
  mutating func reset() {
    status = 200
    fields.removeAll()
    body = .none
  }

  public init(_ status: HTTPStatus = 200, contentType: String, body: ByteBuffer) {
    self.init(status, fields: ["Content-Type": contentType], body: .bytes(body))
  }

  public init(_ status: HTTPStatus = 200, text: String) {
    self.init(status, contentType: "text/plain; charset=utf-8", body: ByteBuffer(text))
  }

  public static func json(_ status: HTTPStatus = 200, _ write: (inout JSONWriter) -> Void) -> HTTPResponse {
    var writer = JSONWriter()
    write(&writer)
    return HTTPResponse(status, contentType: "application/json", body: writer.finish())
  }

  public static func json(_ status: HTTPStatus = 200, _ value: JSONValue) -> HTTPResponse {
    json(status) { $0.value(value) }
  }

  /// An error response, with the explanation as plain text unless the error has a body.
  public init(error: HTTPError) {
    if let representation = error.representation {
      self.init(error.status, contentType: representation.contentType, body: representation.body)
    } else {
      self.init(error.status, text: error.explanation + "\n")
    }
    fields.append(error.fields)
  }
}

// MARK: Metrics

extension HTTPResponse {
  /// The metrics for Prometheus.
  ///
  /// - Parameter accept: the request's header of that name.
  public static func metrics(_ registry: MetricRegistry, accept: String) -> HTTPResponse {
    let format = accept.isEmpty ? .prometheus : ExpositionFormat(accept: accept)
    var body = ByteBuffer(capacity: 16 << 10)
    registry.render(format, into: &body)
    return HTTPResponse(contentType: format.contentType, body: body)
  }
}
