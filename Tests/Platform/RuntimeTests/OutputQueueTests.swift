import Core
import Glibc
import TestKit
import Testing

@testable import Runtime

@Suite struct OutputQueueTests {
  /// The first `limit` bytes that a send would pass to the kernel.
  private func front(_ queue: borrowing OutputQueue, limit: Int) -> [UInt8] {
    queue.withVectors { vectors in
      #expect(vectors.count <= OutputQueue.vectorsMaximum)
      var bytes: [UInt8] = []
      for vector in vectors {
        #expect(vector.iov_len > 0)
        bytes += UnsafeRawBufferPointer(start: vector.iov_base, count: vector.iov_len)
      }
      return Array(bytes.prefix(limit))
    }
  }

  /// Wraps `#expect`, which cannot capture a noncopyable queue.
  private func expect(_ found: [UInt8], _ wanted: [UInt8]) { #expect(found == wanted) }

  @Test func keepsTheOrderOfWritesAndSplices() {
    var queue = OutputQueue()
    queue.staging.append("a")
    queue.splice(ByteBuffer("BC"))
    queue.splice(ByteBuffer(""))
    queue.splice(ByteBuffer("D"))
    queue.staging.append("ef")
    expect(front(queue, limit: 99), Array("aBCDef".utf8))
    queue.consume(2)
    expect(front(queue, limit: 99), Array("CDef".utf8))
    queue.staging.append("g")
    queue.splice(ByteBuffer("H"))
    queue.consume(2)
    expect(front(queue, limit: 99), Array("efgH".utf8))
    queue.consume(4)
    let isEmpty = queue.count == 0 && queue.isContiguous
    #expect(isEmpty)
  }

  @Test(arguments: [1, 2, 3, 4] as [UInt64]) func matchesArrayModel(_ seed: UInt64) {
    let random = SeededRandom(seed: seed)
    var queue = OutputQueue()
    var model: [UInt8] = []
    for step in 0..<4_000 {
      let bytes = pattern(Int(random.next(below: 40)), seed: UInt64(step))
      switch random.next(below: 3) {
      case 0:
        queue.staging.append(contentsOf: bytes)
        model += bytes
      case 1:
        queue.splice(ByteBuffer(bytes))
        model += bytes
      default:
        let sent = front(queue, limit: Int(random.next(below: 60)))
        #expect(sent == Array(model.prefix(sent.count)))
        queue.consume(sent.count)
        model.removeFirst(sent.count)
      }
      let count = queue.count
      #expect(count == model.count)
    }
    while !model.isEmpty {
      let sent = front(queue, limit: .max)
      #expect(!sent.isEmpty && sent == Array(model.prefix(sent.count)))
      queue.consume(sent.count)
      model.removeFirst(sent.count)
    }
    let isContiguous = queue.isContiguous
    #expect(isContiguous)
  }
}
