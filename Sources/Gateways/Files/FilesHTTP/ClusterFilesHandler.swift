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
  /// Has the leader answer a request, with both bodies streamed.
  public typealias Forward = @Sendable (inout Exchange) async throws(HTTPError) -> Void
  /// Sends a request to the leader, and returns the leader's response.
  public typealias Send =
    @Sendable (HTTPRequestHead, _ body: ByteBuffer) async throws(HTTPError) -> HTTPResponse
  /// Returns the function that sends requests on behalf of the client of an exchange.
  public typealias Sender = @Sendable (borrowing Exchange) -> Send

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
  private let sender: Sender
  private let deposits: DepositTable

  /// - Parameter leading: returns nil until this node runs the file system.
  public init(
    deposits: DepositTable, time: any TimeSource, users: @escaping @Sendable (String) -> FileUser?,
    leading: @escaping @Sendable () -> FilesHTTPHandler?, files: @escaping Files, forward: @escaping Forward,
    sender: @escaping Sender
  ) {
    self.time = time
    self.users = users
    self.leading = leading
    self.files = files
    self.forward = forward
    self.sender = sender
    self.deposits = deposits
  }

  public func respond(to exchange: inout Exchange) async throws(HTTPError) {
    if let handler = leading() { return try await handler.respond(to: &exchange) }
    guard let request = try await ownRequest(exchange.request) else {
      let head = exchange.request
      let length = exchange.bodyLength
      guard let user = try? authenticate(head),
        let upload = ForwardedUpload(head, length, of: user, in: deposits, send: sender(exchange))
      else { return try await forward(&exchange) }
      let response: HTTPResponse?
      do { response = try await upload.run(&exchange) } catch { throw .response(to: error) }
      guard let response else { return try await forward(&exchange) }
      return try await exchange.respond(response)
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
