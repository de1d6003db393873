public import Bangumi
public import Core
import HTTP
public import HTTPClient
import JSON
public import Runtime

/// A client of the search engine Meilisearch.
public struct Meilisearch: Sendable {
  private static let taskTimeout = Duration.seconds(300)
  private static let responseBytesMaximum = 4 << 20

  private let url: String
  private let key: Secret?
  private let client: HTTPClient
  private let time: any TimeSource

  /// - Parameters:
  ///   - url: of the server, such as `http://127.0.0.1:7700`.
  ///   - key: nil for a server without keys.
  public init(url: String, key: Secret?, client: HTTPClient, time: any TimeSource) {
    self.url = url.hasSuffix("/") ? String(url.dropLast()) : url
    self.key = key
    self.client = client
    self.time = time
  }

  // MARK: Requests

  /// Sends a request and returns the response; nil for a missing index or document.
  private func send(
    _ method: HTTPMethod, _ path: String, _ body: ByteBuffer? = nil
  ) async throws -> JSONValue? {
    let (status, bytes): (Int, ByteBuffer)
    do {
      var fields: HTTPFields = ["content-type": "application/json"]
      if let key = key?.reveal() { fields.set("authorization", "Bearer \(key)") }
      let request = try HTTPClientRequest(
        method, url + path, fields: fields, body: body.map { .bytes($0) } ?? .none)
      let response = try await client.execute(request)
      status = Int(response.status.code)
      bytes = try await response.collect(limit: Self.responseBytesMaximum)
    } catch {
      throw WorkerError.unavailable("the search engine: \(error)")
    }
    if status == 404 { return nil }
    guard (200..<300).contains(status) else {
      let message =
        "the search engine responded \(status): \(bytes.withReadableBytes { String(decoding: $0.prefix(500), as: UTF8.self) })"
      // Only these concern the documents. A wrong key or address must not turn every change into a dead letter.
      throw [400, 413, 422].contains(status)
        ? WorkerError.rejected(message) : WorkerError.unavailable(message)
    }
    do { return try JSONValue(parsing: bytes.readable) } catch {
      throw WorkerError.unavailable("the search engine: \(error)")
    }
  }

  /// Sends a change, and waits until the engine has made it.
  private func change(_ method: HTTPMethod, _ path: String, _ body: ByteBuffer) async throws {
    guard let task = try await send(method, path, body)?["taskUid"]?.number?.int64 else {
      throw WorkerError.unavailable("the search engine has not started a task for \(path)")
    }
    let deadline = time.monotonic.advanced(by: Self.taskTimeout)
    var backoff = Backoff(.milliseconds(10), upTo: .seconds(1))
    while time.monotonic < deadline {
      let state = try await send(.get, "/tasks/\(task)")
      switch state?["status"]?.string {
      case "succeeded": return
      case "enqueued", "processing": break
      case "failed", "canceled":
        let reason = state?["error"]?["message"]?.string ?? "task \(task) was canceled"
        let message = "the search engine: \(String(reason.unicodeScalars.prefix(500)))"
        // Other errors, such as a full disk, are the engine's own.
        throw state?["error"]?["type"]?.string == "invalid_request"
          ? WorkerError.rejected(message) : WorkerError.unavailable(message)
      default: throw WorkerError.unavailable("the search engine does not report the status of task \(task)")
      }
      try await time.sleep(for: backoff.next())
    }
    throw WorkerError.unavailable("the search engine has not finished task \(task)")
  }

  // MARK: Searching

  /// Returns the ids that a search finds, and an estimate of the number of all results.
  ///
  /// - Parameter request: the JSON object with the keyword, the filter and the page.
  public func search(_ index: SearchIndex, _ request: ByteBuffer) async throws -> (ids: [Int64], total: Int64)
  {
    guard let response = try await send(.post, "/indexes/\(index.rawValue)/search", request) else {
      throw WorkerError.unavailable("the search engine has no index \(index.rawValue)")
    }
    guard let hits = response["hits"]?.array else {
      throw WorkerError.unavailable("the search engine's response has no hits")
    }
    return (
      hits.compactMap { $0["id"]?.number?.int64 }, max(0, response["estimatedTotalHits"]?.number?.int64 ?? 0)
    )
  }

  // MARK: Indexes

  /// The number of documents; nil if the index does not exist.
  func documentCount(_ index: SearchIndex) async throws -> Int64? {
    guard let statistics = try await send(.get, "/indexes/\(index.rawValue)/stats") else { return nil }
    guard let count = statistics["numberOfDocuments"]?.number?.int64, count >= 0 else {
      throw WorkerError.unavailable(
        "the search engine does not report the number of documents in \(index.rawValue)")
    }
    return count
  }

  /// Creates an index if it is missing, and sets its attributes and rules.
  func prepare(_ index: SearchIndex) async throws {
    if try await documentCount(index) == nil {
      try await change(.post, "/indexes", ByteBuffer(#"{"uid":"\#(index.rawValue)","primaryKey":"id"}"#))
    }
    func list(_ texts: [String]) -> JSONValue { .array(texts.map { .string($0) }) }
    let settings = JSONObject([
      .init(key: "rankingRules", value: list(index.rankingRules)),
      .init(key: "searchableAttributes", value: list(index.searchableAttributes)),
      .init(key: "filterableAttributes", value: list(index.filterableAttributes)),
      .init(key: "sortableAttributes", value: list(index.sortableAttributes)),
    ])
    try await change(
      .patch, "/indexes/\(index.rawValue)/settings", ByteBuffer(JSONValue.object(settings).text()))
  }

  /// Adds documents, or replaces those with the same ids.
  func put(_ documents: [ByteBuffer], in index: SearchIndex) async throws {
    if documents.isEmpty { return }
    var body = ByteBuffer("[")
    for (number, document) in documents.enumerated() {
      if number > 0 { body.append(UInt8(ascii: ",")) }
      body.append(document)
    }
    body.append(UInt8(ascii: "]"))
    try await change(.post, "/indexes/\(index.rawValue)/documents", body)
  }

  /// Deletes documents; missing ones are no error.
  func delete(_ ids: [Int64], from index: SearchIndex) async throws {
    if ids.isEmpty { return }
    let list = ids.map { "\($0)" }.joined(separator: ",")
    try await change(.post, "/indexes/\(index.rawValue)/documents/delete-batch", ByteBuffer("[\(list)]"))
  }
}
