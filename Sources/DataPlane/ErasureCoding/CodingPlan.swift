import CIsal
import CMappedCoding
import Core

/// Precomputed ISA-L tables that compute target shards as linear combinations of source shards. Encoding,
/// reconstruction and parity updates differ only in their coefficients.
public struct CodingPlan: Sendable {
  /// Number of source shards.
  public let sources: Int
  /// Number of target shards.
  public let targets: Int
  /// ISA-L's lookup tables: 32 bytes per coefficient.
  private let tables: [UInt8]

  /// ISA-L takes lengths as a C `int`.
  private static let chunkBytesMaximum = 1 << 30

  /// - Parameter coefficients: a coefficient per source for each target, target by target.
  init(sources: Int, targets: Int, coefficients: [UInt8]) {
    precondition(coefficients.count == sources * targets, "a coefficient for each source in each target")
    self.sources = sources
    self.targets = targets
    var coefficients = coefficients
    var tables = [UInt8](repeating: 0, count: 32 * coefficients.count)
    ec_init_tables(Int32(sources), Int32(targets), &coefficients, &tables)
    self.tables = tables
  }

  /// Computes the first `byteCount` bytes of each target.
  ///
  /// Raw pointers avoid copies of the shards. Each must be valid for `byteCount` bytes during the call, and
  /// no target may overlap another shard. Sources are only read.
  ///
  /// - Parameter address: the address of each shard: first the sources, then the targets.
  @inline(__always)
  func apply(byteCount: Int, address: (Int) -> UnsafeMutableRawPointer) {
    withUnsafeTemporaryAllocation(of: UnsafeMutablePointer<UInt8>?.self, capacity: sources + targets) {
      addresses in
      for index in 0..<(sources + targets) {
        addresses.initializeElement(at: index, to: address(index).assumingMemoryBound(to: UInt8.self))
      }
      _ = run(byteCount, addresses) { count, tables, sources, targets in
        ec_encode_data(count, Int32(self.sources), Int32(self.targets), tables, sources, targets)
        return nil
      }
    }
  }

  /// Calls `encode` with chunks of a length that ISA-L accepts, until it returns the address of an unreadable
  /// byte.
  @inline(__always)
  func run(
    _ byteCount: Int, _ addresses: UnsafeMutableBufferPointer<UnsafeMutablePointer<UInt8>?>,
    _ encode: (
      _ count: Int32, _ tables: UnsafeMutablePointer<UInt8>?,
      _ sources: UnsafeMutablePointer<UnsafeMutablePointer<UInt8>?>,
      _ targets: UnsafeMutablePointer<UnsafeMutablePointer<UInt8>?>
    ) -> UnsafeRawPointer?
  ) -> UnsafeRawPointer? {
    guard let first = addresses.baseAddress else { return nil }
    return tables.withUnsafeBufferPointer { tables in
      let tables = UnsafeMutablePointer(mutating: tables.baseAddress)
      var remaining = byteCount
      while remaining > 0 {
        let count = min(remaining, Self.chunkBytesMaximum)
        if let fault = encode(Int32(count), tables, first, first + sources) { return fault }
        remaining -= count
        if remaining > 0 {
          for index in addresses.indices { addresses[index] = addresses[index].map { $0 + count } }
        }
      }
      return nil
    }
  }

  /// Computes the targets, which share one new allocation.
  func compute(from sources: [ByteBuffer], byteCount: Int) -> [ByteBuffer] {
    precondition(sources.allSatisfy { $0.count >= byteCount }, "a source is too short")
    guard byteCount > 0 else { return [ByteBuffer](repeating: ByteBuffer(), count: targets) }
    var output = ByteBuffer(capacity: targets * byteCount)
    output.withWritableBytes(minimum: targets * byteCount) { memory in
      guard let start = memory.baseAddress else { return 0 }
      // Safe: the array keeps the buffers alive and unchanged during the call, so their bytes stay where they
      // are. None is empty, so each has an address.
      withExtendedLifetime(sources) {
        apply(byteCount: byteCount) { index in
          index < sources.count
            ? UnsafeMutableRawPointer(
              mutating: sources[index].withReadableBytes { $0.baseAddress ?? UnsafeRawPointer(start) })
            : start + (index - sources.count) * byteCount
        }
      }
      return targets * byteCount
    }
    return (0..<targets).map { output.slice(from: $0 * byteCount, count: byteCount) }
  }

  // MARK: Mapped files

  /// Computes a single target from mapped files. A page that cannot be read (a disk error, or a truncated
  /// file) raises SIGBUS, which fails the call instead of ending the process (CMappedCoding).
  ///
  /// - Parameters:
  ///   - sources: the same range of each source, which must stay mapped during the call.
  ///   - target: as long as each source, without overlapping any.
  /// - Returns: nil on success, otherwise the index of a source that cannot be read.
  public func apply(
    mapped sources: [UnsafeRawBufferPointer], into target: UnsafeMutableRawBufferPointer
  ) -> Int? {
    precondition(sources.count == self.sources && targets == 1, "a range for each source, and one target")
    precondition(sources.allSatisfy { $0.count == target.count }, "ranges of one length")
    let fault = withUnsafeTemporaryAllocation(
      of: UnsafeMutablePointer<UInt8>?.self, capacity: sources.count + 1
    ) { addresses in
      for (index, source) in sources.enumerated() {
        // ISA-L only reads the sources.
        let start = UnsafeMutableRawPointer(mutating: source.baseAddress)
        addresses.initializeElement(at: index, to: start?.assumingMemoryBound(to: UInt8.self))
      }
      addresses.initializeElement(
        at: sources.count, to: target.baseAddress?.assumingMemoryBound(to: UInt8.self))
      return run(target.count, addresses) { count, tables, sources, targets in
        cmapped_encode(count, Int32(self.sources), 1, tables, sources, targets)
      }
    }
    guard let fault else { return nil }
    return sources.firstIndex { $0.baseAddress.map { $0 <= fault && fault < $0 + target.count } ?? false }
      ?? 0
  }

  /// True when all pages of a mapped range are in memory, so that reading them does not block.
  public static func isResident(_ bytes: UnsafeRawBufferPointer) -> Bool {
    cmapped_is_resident(bytes.baseAddress, bytes.count) != 0
  }
}
