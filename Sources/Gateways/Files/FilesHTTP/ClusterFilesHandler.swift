public import Core
import Crypto
public import FileInterface
public import FilesProtocol
public import HTTP
public import HTTPServer
import Namespace
public import Runtime

/// The port on a node of a cluster. A follower answers a read itself if it is sure to answer as the leader would, and forwards all
/// other requests.
public struct ClusterFilesHandler: HTTPHandler, FilesResponder {
  /// Returns the files for one request; nil if the leader has to answer, as for a path that has locks to report.
  public typealias Files = @Sendable (FileUser, _ unlessLocked: PathLock.Path?) async -> (any FileReading)?
  public typealias Forward = @Sendable (inout Exchange, Body?) async throws(HTTPError) -> Void
  /// Takes the place of the body of a forwarded request.
  public typealias Body = (
    fields: HTTPFields, next: @Sendable (inout Exchange) async throws -> ByteBuffer?,
    stop: @Sendable () -> Void
  )

  private struct Request: ReadingRequest {
    let head: HTTPRequestHead
    let path: ResourcePath
    let user: FileUser
    let server: ClusterFilesHandler
    let ifHeader: IfHeader
    let reader: any FileReading

    var caller: Caller { user.caller }
    func locks(on path: ResourcePath) -> [PathLock] { [] }
  }

  let time: any TimeSource
  let users: @Sendable (String) -> FileUser?
  let contentMemory = MemoryBudget(bytesMaximum: Batch.totalContentBytes)
  private let leading: @Sendable () -> FilesHTTPHandler?
  private let files: Files
  private let forward: Forward
  private let deposits: DepositTable

  /// - Parameter leading: returns nil until this node runs the file system.
  public init(
    deposits: DepositTable, time: any TimeSource, users: @escaping @Sendable (String) -> FileUser?,
    leading: @escaping @Sendable () -> FilesHTTPHandler?, files: @escaping Files, forward: @escaping Forward
  ) {
    self.time = time
    self.users = users
    self.leading = leading
    self.files = files
    self.forward = forward
    self.deposits = deposits
  }

  public func respond(to exchange: inout Exchange) async throws(HTTPError) {
    if let handler = leading() { return try await handler.respond(to: &exchange) }
    guard let request = try await ownRequest(exchange.request) else {
      let head = exchange.request
      let length = exchange.bodyLength
      let upload = (try? authenticate(head)).flatMap { DepositedUpload(head, length, of: $0, in: deposits) }
      return try await forward(&exchange, upload?.body)
    }
    exchange.identify(user: request.user.name)
    try await answer(&exchange) { exchange in
      switch request.head.method {
      case .get, .head: try await request.get(&exchange)
      default: try await request.findProperties(&exchange)
      }
      return nil
    }
  }

  private func ownRequest(_ head: HTTPRequestHead) async throws(HTTPError) -> Request? {
    let reportsLocks = head.method.name == "PROPFIND"
    // An If header can ask for the locks of any path, and the leader may know a user whom this node does not know yet.
    guard reportsLocks || head.method == .get || head.method == .head, !head.fields.contains("if"),
      let user = try? authenticate(head), let path = try? ResourcePath(parsing: head.path), !path.isStaging,
      let reader = await files(user, reportsLocks ? path.names : nil)
    else { return nil }
    return Request(
      head: head, path: path, user: user, server: self, ifHeader: try IfHeader(parsing: nil), reader: reader)
  }
}

extension FileUser {
  /// Equal on two nodes if both accept the same key, and let the user read the same files. It is as secret as the key.
  public var identity: String {
    "\(key.withBytes { Hex.encode($0) }) \(user) \(group) \(groups) \(role.rawValue)"
  }
}
