import Core
import Disk
import FileInterface
import Namespace
import Runtime

/// A limit of the stripes that operations have in memory at the same time, since one for a single byte may need a whole stripe.
///
/// Operations wait for their turn. None may wait for a client while it has its turn.
struct StripeMemory: Sendable {
  private static let bytesMaximum = 128 << 20

  private let bytes = AsyncSemaphore(permits: bytesMaximum)

  func acquire(_ stripeBytes: Int) async throws(FileOperationError) {
    do { try await bytes.acquire(min(stripeBytes, Self.bytesMaximum)) } catch {
      throw FileOperationError(.interrupted)
    }
  }

  func release(_ stripeBytes: Int) { bytes.release(min(stripeBytes, Self.bytesMaximum)) }
}

extension ByteBuffer {
  /// Stripes of the usual policies are shared with large parts of them, which saves sequential reads a copy.
  private static let sharedBytesMaximum = 4 << 20

  /// A part of a stripe that may wait for a slow client: a copy, if it would keep much more than itself in memory.
  var detached: ByteBuffer {
    let spare = count > MemoryBudget.smallMessageBytes ? Swift.max(count, Self.sharedBytesMaximum) : count
    return capacity - count <= spare ? self : ByteBuffer(copying: readable)
  }
}
