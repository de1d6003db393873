import Core
import FileInterface
import FilesProtocol
import HTTP
import HTTPServer
import Namespace
import Runtime

/// A large PUT on a follower, which keeps the content. The leader gets the request with a line for each deposit as its body.
final class DepositedUpload: Sendable {
  /// Has the length of the content.
  static let field: StaticString = "varve-deposited-length"
  /// One is received while the other is stored.
  private static let depositsMaximum = 2

  private struct State {
    var missing: Int
    /// Has arrived with the end of the last deposit.
    var rest = ByteBuffer()
    var deposits: [Deposit] = []
  }

  private let length: Int
  private let table: DepositTable
  private let memory: MemoryBudget.Reservation
  private let permits = AsyncSemaphore(permits: DepositedUpload.depositsMaximum)
  private let state: LockedValue<State>

  /// Returns nil if the content should go to the leader.
  init?(_ head: HTTPRequestHead, _ body: HTTPBodyLength, of user: FileUser, in table: DepositTable) {
    let memory = MemoryBudget.Reservation(table.memory, user: user.name)
    guard head.method == .put, !head.fields.contains(Self.field), case .exactly(let length) = body,
      length > Deposit.bytesMinimum,
      memory.tryResize(to: min(length, Self.depositsMaximum * Deposit.bytesMaximum))
    else { return nil }
    self.length = length
    self.table = table
    self.memory = memory
    state = LockedValue(State(missing: length))
  }

  deinit { stop() }

  var body: ClusterFilesHandler.Body {
    var fields = HTTPFields()
    fields.append(Self.field, "\(length)")
    return (
      fields: fields,
      next: { try await self.nextLine(&$0) },
      stop: { self.stop() }
    )
  }

  private func stop() {
    state.withLock { $0.missing = 0 }
    for deposit in state.withLock({ $0.deposits }) { table.remove(deposit) }
  }

  private func nextLine(_ exchange: inout Exchange) async throws -> ByteBuffer? {
    try await permits.acquire()
    var rest = state.withLock { $0.rest }
    let count = min(state.withLock { $0.missing }, Deposit.bytesMaximum)
    if count <= 0 { return nil }
    var content = ByteBuffer(capacity: count)
    while content.count < count {
      if rest.isEmpty {
        guard state.withLock({ $0.missing }) > 0, let piece = try await exchange.nextChunk() else {
          return nil
        }
        rest = piece
      }
      content.append(rest.split(min(rest.count, count - content.count)))
    }
    // HTTP/2 tells only at the end of the stream whether the request is valid.
    if state.withLock({ $0.missing }) == count { while try await exchange.nextChunk() != nil {} }
    let deposit = Deposit(on: table.node, count: count)
    table.add(content, as: deposit) { [permits] in permits.release() }
    state.withLock { state in
      state.missing = state.missing - count
      state.rest = rest
      state.deposits = state.deposits.filter { table[$0] != nil } + [deposit]
    }
    var line = deposit.name
    line.append(UInt8(ascii: "\n"))
    return line
  }
}

extension FileRequest {
  /// The leader's side of a `DepositedUpload`.
  func receiveDeposits(_ length: Int, of exchange: inout Exchange, to handle: FileHandle) async throws {
    let malformed = HTTPError.badRequest(
      code: "malformed_deposits", "the body does not name the announced content")
    guard let node = server.configuration.content else { throw malformed }
    var offset = 0
    var line = ByteBuffer()
    while let piece = try await exchange.nextChunk() {
      for byte in [UInt8](piece) {
        guard byte == UInt8(ascii: "\n") || line.count > Deposit.nameBytesMaximum else {
          line.append(byte)
          continue
        }
        let deposit = try Deposit(name: line.split(line.count))
        try server.checkNotRevoked(user)
        try await node.write(deposit, to: handle, of: files, at: UInt64(offset))
        offset += deposit.count
      }
    }
    guard offset == length else { throw malformed }
  }
}
