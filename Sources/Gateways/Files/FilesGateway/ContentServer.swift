import Core
import Crypto
import Disk
public import EventLog
public import FileInterface
public import FilesProtocol
public import GRPC
import Namespace
public import Observability
import Protobuf
public import Runtime
import TLS

/// The part of the files' port that each node of a cluster serves itself: see `ContentProtocol`.
public final class ContentServer: Sendable {
  public let node: any ContentNode
  private let principals: PrincipalTable
  private let tls: TLSServerContext
  private let logger: Logger
  /// Content that clients have yet to take.
  private let responses = MemoryBudget(bytesMaximum: 128 << 20)

  public init(_ node: any ContentNode, principals: PrincipalTable, time: any TimeSource, logger: Logger)
    throws
  {
    self.node = node
    self.principals = principals
    self.logger = logger
    tls = try principals.tls(offering: [ContentProtocol.name], time: time, logger: logger)
  }

  /// Serves a connection that the relay has accepted.
  public func accept(_ connection: consuming Connection) async {
    connection.activity.markIdle()
    do { await serve(try await Transport.accept(connection, tls)) } catch {
      logger.debug("TLS handshake failed", ["cause": .error(error)])
    }
  }

  func serve(_ transport: consuming Transport) async {
    var transport = transport
    var deposit: Deposit?
    defer { if let deposit { node.deposits.remove(deposit) } }
    do {
      transport.write(frame: [ByteBuffer(node.deposits.node)])
      while true {
        transport.activity.markIdle()
        let request = try Wormfs_ContentRequest(
          serializedBytes: try await transport.nextFrame(within: ContentProtocol.idleTimeout))
        transport.activity.markBusy()
        if let former = deposit.take() { node.deposits.remove(former) }
        guard let user = transport.security.flatMap(principals.user(of:)) else { return }
        if request.ticket.isEmpty {
          deposit = try await receive(Int(request.length), from: user, &transport)
        } else {
          try await read(request, for: user, &transport)
        }
      }
    } catch {
      logger.debug("content connection ended", ["cause": .error(error)])
    }
  }

  private func read(_ request: Wormfs_ContentRequest, for user: FileUser, _ transport: inout Transport)
    async throws
  {
    let range = Int(request.offset)..<Int(request.offset) + Int(request.length)
    let memory = MemoryBudget.Reservation(responses, user: user.name)
    defer { memory.resize(to: 0) }
    var content = ByteBuffer()
    // A short range keeps the blocks around it in memory.
    if range.count <= FilesRPCService.partBytes, memory.tryResize(to: FilesRPCService.partBytes) {
      do { content = try await node.read(range, with: request.ticket, as: user.name) } catch {
        logger.debug("direct read failed", ["cause": .error(error)])
      }
    }
    transport.write(frame: [content])
    try await transport.flush(until: transport.loop.deadline(in: ContentProtocol.idleTimeout))
  }

  /// Returns nil after a refusal.
  private func receive(_ count: Int, from user: FileUser, _ transport: inout Transport) async throws
    -> Deposit?
  {
    defer { transport.write(frame: []) }
    let memory = MemoryBudget.Reservation(node.deposits.memory, user: user.name)
    guard user.role != .readonly, Deposit.bytesMinimum...Deposit.bytesMaximum ~= count,
      memory.tryResize(to: count)
    else { return nil }
    let deposit = Deposit(on: node.deposits.node, count: count)
    transport.write(frame: [deposit.name])
    let content = try await transport.nextFrame(bytesMaximum: count, within: ContentProtocol.depositTimeout)
    guard content.count == count else { throw FileOperationError(.invalid, "a deposit has another length") }
    node.deposits.add(content, as: deposit) { memory.resize(to: 0) }
    return deposit
  }
}

extension FilesRPCService {
  private static let locatedBytesMaximum = 32 << 20

  public func locate(_ request: Wormfs_ReadRequest, _ call: GRPCCall) async throws(GRPCStatus)
    -> Wormfs_LocateResponse
  {
    try await respond(to: call) { client throws(FileOperationError) in
      let open = try handle(request.handle, of: client)
      var response = Wormfs_LocateResponse()
      guard let node = configuration.content?.node else {
        response.size = try await client.files.attributes(of: open.inode).size
        return response
      }
      let (size, extents) = try await node.locate(
        open.handle, of: client.files, at: request.offset,
        count: min(Int(request.length), Self.locatedBytesMaximum),
        for: client.user.name)
      response.size = size
      response.extents = extents.map { found in
        var extent = Wormfs_LocateResponse.Extent()
        extent.offset = found.offset
        extent.length = UInt32(found.count)
        extent.node = found.node
        extent.ticket = found.ticket
        return extent
      }
      return response
    }
  }

  /// Writes the data or the deposit of a request, and returns its length.
  func write(_ request: Wormfs_WriteRequest, to handle: FileHandle, of client: Client)
    async throws(FileOperationError) -> Int
  {
    if request.deposit.isEmpty {
      try await client.files.write(request.data, to: handle, at: request.offset)
      return request.data.count
    }
    let deposit = try Deposit(name: request.deposit)
    guard let node = configuration.content?.node else {
      throw FileOperationError(.invalid, "a single node has no deposits")
    }
    try await node.write(deposit, to: handle, of: client.files, at: request.offset)
    return deposit.count
  }
}
