import Core
public import GRPC
import Needles
import Runtime
public import VolumeProtocol

extension VolumeService {
  /// The maximum length of a needle that is decompressed for a query.
  private static let expandedBytesMaximum = 32 << 20

  /// Selects records from needles, one after the other. A wrong cookie ends the response, but is no error.
  public func query(
    _ request: VolumeServerPb_QueryRequest, _ responses: GRPCResponseWriter<VolumeServerPb_QueriedStripe>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let query = try await wrapRequestErrors { () async throws(RequestError) in try NeedleQuery(request) }
    for text in request.fromFileIds {
      let id: FileID
      do {
        id = try FileID(parsing: text)
      } catch {
        throw GRPCStatus(.invalidArgument, "\(error)")
      }
      let volume = try volume(id.volume.rawValue) { "volume \($0) not found" }
      let needle = try await attempt { () async throws(NeedleError) in try await volume.read(id.needle) }
      guard needle.cookie == id.cookie else { return }
      try await run(query, on: needle, responses)
    }
  }

  private func run(
    _ query: NeedleQuery, on needle: Needle, _ responses: GRPCResponseWriter<VolumeServerPb_QueriedStripe>
  ) async throws(GRPCStatus) {
    guard query.input != nil else { return }
    let isCompressed =
      (needle.flags.contains(.isCompressed) || query.isCompressed) && GzipContent.isGzip(needle.data)
    if isCompressed {
      do {
        try await expansionPermits.acquire()
      } catch {
        throw GRPCStatus(.cancelled, "the query was cancelled")
      }
    }
    defer { if isCompressed { expansionPermits.release() } }
    var execution = try await onPool { () throws(RequestError) in
      var data = needle.data
      if isCompressed {
        guard let expanded = GzipContent.expand(data, bytesMaximum: Self.expandedBytesMaximum) else {
          throw RequestError(
            "needle \(needle.id) cannot be decompressed: it is corrupt or has over \(Self.expandedBytesMaximum) bytes"
          )
        }
        data = expanded
      }
      return try QueryExecution(query, over: data)
    }
    // SeaweedFS always responds to a query of JSON, even without a match, but never to one of CSV.
    var mustRespond = query.isJSON
    while true {
      let start = execution
      let (next, hasMore) = try await onPool { () throws(RequestError) in
        var execution = start
        let hasMore = try execution.proceed()
        return (execution, hasMore)
      }
      execution = next
      if execution.output.count >= QueryExecution.outputBytes
        || !hasMore && (mustRespond || !execution.output.isEmpty)
      {
        var stripe = VolumeServerPb_QueriedStripe()
        stripe.records = execution.takeOutput()
        try await responses.send(stripe)
        mustRespond = false
      }
      if !hasMore { return }
    }
  }

  /// Runs CPU-bound work on the pool.
  private func onPool<Output: Sendable>(
    _ work: @escaping @Sendable () throws(RequestError) -> Output
  ) async throws(GRPCStatus) -> Output {
    let outcome: Result<Output, RequestError>
    do throws(PoolError) {
      outcome = try await server.store.parts.pool.run(whenFull: .wait) {
        do throws(RequestError) { return .success(try work()) } catch { return .failure(error) }
      }
    } catch {
      throw GRPCStatus(NeedleError.notRun(error))
    }
    return try await wrapRequestErrors { () async throws(RequestError) in try outcome.get() }
  }
}
