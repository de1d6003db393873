public import Core
import FilesProtocol
import GRPC
public import HTTPServer
public import Log
public import Observability
public import Runtime
import Synchronization
import TLS

/// A file that a client has open on the leader of a cluster.
public struct SessionFile: Sendable {
  public let user: String
  public let session: String
  public let handle: ByteBuffer

  public init(user: String, session: String, handle: ByteBuffer) {
    (self.user, self.session, self.handle) = (user, session, handle)
  }
}

/// The part of the files' API that a follower serves itself: `Read`, on connections with the server name of `DirectReads`. After any
/// error the client repeats its call on a connection that is relayed to the leader.
public final class DirectReadServer: Sendable {
  public typealias Reader = @Sendable (SessionFile, _ offset: UInt64, _ count: Int) async throws -> ByteBuffer

  private static let name = "files-reads"
  /// Each holds up to one part of content.
  private static let readsMaximum = 128

  private let read: Reader
  private let reads = Atomic(0)

  public init(read: @escaping Reader) { self.read = read }

  /// Returns the server to which the relay passes connections.
  public func open(
    for principals: PrincipalTable, on group: EventLoopGroup, time: any TimeSource, metrics: MetricRegistry,
    logger: Logger
  ) throws -> HTTPServer {
    let method = Wormfs_WormFSService.Methods.read
    let handler = GRPCHandler.serverStreaming(method) { request, responses, call throws(GRPCStatus) in
      try await self.respond(to: request, responses, call)
    }
    let router = GRPCRouter(
      [GRPCService(name: method.path.service, handlers: [handler])],
      GRPCRouter.Configuration(name: Self.name),
      metrics: metrics, logger: logger)
    let http = try FilesServer.Configuration(addresses: []).http(
      name: Self.name, principals: principals, time: time, logger: logger)
    return try HTTPServer(http, on: group, time: time, metrics: metrics, logger: logger, handler: router)
  }

  private func respond(
    to request: Wormfs_ReadRequest, _ responses: GRPCResponseWriter<Wormfs_ReadResponse>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    guard let user = call.connection?.security?.preSharedKeyIdentity,
      let session = call.metadata.text(FileSessionMetadata.name), WireHandle(request.handle) != nil,
      request.length <= FilesRPCService.partBytes
    else {
      throw GRPCStatus(.invalidArgument, "a direct read needs a session and a handle, and has at most 1 MiB")
    }
    defer { reads.subtract(1, ordering: .relaxed) }
    guard reads.add(1, ordering: .relaxed).newValue <= Self.readsMaximum else {
      throw GRPCStatus(.resourceExhausted, "the node serves \(Self.readsMaximum) direct reads at a time")
    }
    var response = Wormfs_ReadResponse()
    do {
      let file = SessionFile(user: user, session: session, handle: request.handle)
      response.data = try await read(file, request.offset, Int(request.length))
    } catch {
      throw GRPCStatus(.failedPrecondition, "\(error)")
    }
    (response.offset, response.eof) = (request.offset, response.data.count < request.length)
    try await responses.send(response)
  }
}
