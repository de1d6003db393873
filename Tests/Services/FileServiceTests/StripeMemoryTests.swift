import Core
import Disk
import Namespace
import Runtime
import Testing

@testable import FileService

@Suite("Memory for stripes") struct StripeMemoryTests {
  @Test("At the limit an operation waits for another one", arguments: [[64 << 20, 64 << 20], [1 << 30]])
  func limit(stripes: [Int]) async throws {
    let memory = StripeMemory()
    for bytes in stripes { try await memory.acquire(bytes) }
    let waiting = Task { try await memory.acquire(1) }
    for _ in 0..<100 { await Task.yield() }
    waiting.cancel()
    await #expect(throws: FileOperationError(.interrupted)) { try await waiting.value }
    memory.release(stripes[0])
    try await memory.acquire(64 << 20)
  }

  @Test("A short piece does not keep its receive buffer allocated", arguments: [64 << 10, 1 << 20])
  func receiveBuffers(pieceBytes: Int) {
    var stripe = StripeBuffer()
    for _ in 0..<4 { stripe.write(zeros(1 << 20).slice(from: 0, count: pieceBytes), at: stripe.count) }
    #expect(stripe.pieces.reduce(0) { $0 + $1.capacity } <= 4 * stripe.count)
  }
}
