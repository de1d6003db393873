import Glibc

/// A block of up to 512 needles in one allocation, sorted by ID. Offsets and sizes come first, then the
/// difference of each ID to the block's first ID, in as few bytes as the largest needs. Since IDs are mostly
/// spread evenly, the position of one is estimated from its delta, and a lookup costs two cache misses.
///
/// The `NeedleTable` that owns the block frees each allocation once and never keeps a copy. Callers check
/// that positions are below `capacity`. Eight spare bytes follow the deltas, so that each can be loaded as a
/// whole word and masked.
struct NeedleBlock {
  private var base: UnsafeMutableRawPointer
  private var lastDelta: UInt64 = 0
  private var storedCount: UInt32 = 0
  private var storedCapacity: UInt16
  private var storedDeltaBytes: UInt8
  /// Length of offset and size.
  private let valueBytes: UInt8

  static let capacityMinimum = 32
  static let capacityMaximum = 512

  /// Size of a full block whose IDs are close together, as in most blocks.
  static func fullBlockBytes(_ width: OffsetWidth) -> Int {
    bytes(capacity: capacityMaximum, deltaBytes: 2, valueBytes: valueBytes(width))
  }

  private static func valueBytes(_ width: OffsetWidth) -> Int { width.rawValue + 4 }

  private static func bytes(capacity: Int, deltaBytes: Int, valueBytes: Int) -> Int {
    capacity * (valueBytes + deltaBytes) + 8
  }

  init(capacity: Int, deltaBytes: Int, width: OffsetWidth, from memory: inout SlabAllocator) {
    storedCapacity = UInt16(capacity)
    storedDeltaBytes = UInt8(deltaBytes)
    valueBytes = UInt8(Self.valueBytes(width))
    base = memory.allocate(
      Self.bytes(capacity: capacity, deltaBytes: deltaBytes, valueBytes: Int(valueBytes)))
  }

  /// Frees the memory together with the table.
  func discard(in memory: borrowing SlabAllocator) { memory.discard(base, memoryBytes) }

  var count: Int { Int(storedCount) }
  var capacity: Int { Int(storedCapacity) }
  var deltaBytes: Int { Int(storedDeltaBytes) }
  var memoryBytes: Int {
    Self.bytes(capacity: capacity, deltaBytes: deltaBytes, valueBytes: Int(valueBytes))
  }

  /// Start of the deltas.
  private var deltas: UnsafeMutableRawPointer { base + capacity * Int(valueBytes) }
  @inline(__always)
  private var mask: UInt64 { .max >> UInt64(64 - 8 * deltaBytes) }

  // MARK: Reading

  @inline(__always)
  func delta(at position: Int) -> UInt64 {
    (deltas + position * deltaBytes).loadUnaligned(as: UInt64.self) & mask
  }

  @inline(__always)
  func row(_ id: NeedleID, at position: Int, width: OffsetWidth) -> IndexEntry {
    let value = base + position * Int(valueBytes)
    var units = Int(value.loadUnaligned(as: UInt32.self))
    if width == .five { units |= Int(value.load(fromByteOffset: 8, as: UInt8.self)) << 32 }
    return IndexEntry(
      id: id, offset: units * NeedleVersion.alignmentBytes,
      size: value.loadUnaligned(fromByteOffset: 4, as: Int32.self))
  }

  /// Position of the first delta that is not below `delta`; `count` without one.
  @inline(__always)
  func position(of delta: UInt64) -> Int {
    if delta > lastDelta || count == 0 { return count }
    // With evenly spread IDs the delta is here or nearby.
    let guess = min(Int(Double(delta) / (Double(lastDelta) + 1) * Double(count)), count - 1)
    let found = self.delta(at: guess)
    if found == delta { return guess }
    return found < delta ? search(delta, from: guess + 1, step: 1) : search(delta, from: guess, step: -1)
  }

  /// Exponential search from `start`, then binary search.
  private func search(_ delta: UInt64, from start: Int, step: Int) -> Int {
    var low = start
    var high = start
    var stride = 1
    if step > 0 {
      // Deltas before `low` are below `delta`; the last one is not.
      high = min(start + stride, count - 1)
      while self.delta(at: high) < delta {
        low = high + 1
        stride *= 2
        high = min(high + stride, count - 1)
      }
    } else {
      // The delta at `high` is not below `delta`.
      low = max(start - stride, 0)
      while low > 0, self.delta(at: low) >= delta {
        high = low
        stride *= 2
        low = max(low - stride, 0)
      }
    }
    while low < high {
      let middle = (low + high) / 2
      if self.delta(at: middle) < delta { low = middle + 1 } else { high = middle }
    }
    return low
  }

  // MARK: Writing

  @inline(__always)
  func store(_ row: IndexEntry, at position: Int, width: OffsetWidth) {
    let value = base + position * Int(valueBytes)
    let units = row.offset / NeedleVersion.alignmentBytes
    value.storeBytes(of: UInt32(truncatingIfNeeded: units), as: UInt32.self)
    value.storeBytes(of: row.size, toByteOffset: 4, as: Int32.self)
    if width == .five {
      value.storeBytes(of: UInt8(truncatingIfNeeded: units >> 32), toByteOffset: 8, as: UInt8.self)
    }
  }

  /// Inserts a row. The block must not be full.
  @inline(__always)
  mutating func insert(
    _ row: IndexEntry, delta: UInt64, at position: Int, width: OffsetWidth, from memory: inout SlabAllocator
  ) {
    if delta & ~mask != 0 {
      reshape(capacity: capacity, deltaBytes: Self.bytes(for: delta), width: width, from: &memory)
    }
    if position < count {
      makeGap(base, Int(valueBytes), position)
      makeGap(deltas, deltaBytes, position)
      withUnsafePointer(to: delta.littleEndian) { _ = memcpy(deltas + position * deltaBytes, $0, deltaBytes) }
    } else {
      // The whole word overwrites unused bytes behind the delta.
      (deltas + position * deltaBytes).storeBytes(of: delta, as: UInt64.self)
      lastDelta = delta
    }
    store(row, at: position, width: width)
    storedCount += 1
  }

  private func makeGap(_ column: UnsafeMutableRawPointer, _ stride: Int, _ position: Int) {
    memmove(column + (position + 1) * stride, column + position * stride, (count - position) * stride)
  }

  // MARK: Reshaping

  /// Quadruples the capacity.
  mutating func grow(width: OffsetWidth, from memory: inout SlabAllocator) {
    reshape(
      capacity: min(capacity * 4, Self.capacityMaximum), deltaBytes: deltaBytes, width: width, from: &memory)
  }

  /// Lowers the first ID by `shift`.
  mutating func rebase(by shift: UInt64, width: OffsetWidth, from memory: inout SlabAllocator) {
    reshape(
      capacity: capacity, deltaBytes: max(deltaBytes, Self.bytes(for: lastDelta + shift)), width: width,
      shift: shift, from: &memory)
  }

  /// Moves the needles from `position` on to a new block.
  ///
  /// - Returns: the new block, and the difference between its first ID and this block's.
  mutating func split(
    at position: Int, width: OffsetWidth, from memory: inout SlabAllocator
  ) -> (upper: NeedleBlock, shift: UInt64) {
    let shift = delta(at: position)
    var upper = NeedleBlock(
      capacity: Self.capacityMaximum, deltaBytes: max(2, Self.bytes(for: lastDelta - shift)), width: width,
      from: &memory)
    upper.copy(self, from: position, subtracting: shift)
    storedCount = UInt32(position)
    lastDelta = delta(at: position - 1)
    return (upper, shift)
  }

  private mutating func reshape(
    capacity: Int, deltaBytes: Int, width: OffsetWidth, shift: UInt64 = 0, from memory: inout SlabAllocator
  ) {
    var other = NeedleBlock(capacity: capacity, deltaBytes: deltaBytes, width: width, from: &memory)
    other.copy(self, from: 0, subtracting: 0 &- shift)
    memory.deallocate(base, memoryBytes)
    self = other
  }

  private mutating func copy(_ other: NeedleBlock, from start: Int, subtracting shift: UInt64) {
    let copied = other.count - start
    memcpy(base, other.base + start * Int(valueBytes), copied * Int(valueBytes))
    for position in 0..<copied {
      (deltas + position * deltaBytes).storeBytes(
        of: other.delta(at: start + position) &- shift, as: UInt64.self)
    }
    storedCount = UInt32(copied)
    lastDelta = copied == 0 ? 0 : other.lastDelta &- shift
  }

  private static func bytes(for delta: UInt64) -> Int { (64 - delta.leadingZeroBitCount + 7) / 8 }
}

/// Allocates the blocks of one `NeedleTable`. Almost all have the same size and are cut from slabs, which are
/// freed with the table; other sizes come from malloc.
///
/// A large volume has tens of thousands of blocks. With one malloc each, the C library asked the kernel for
/// every block, which took a quarter of the time to load an index.
struct SlabAllocator: ~Copyable {
  private let blockBytes: Int
  private var slabs: ContiguousArray<UnsafeMutableRawPointer> = []
  /// Unused part of the last slab.
  private var unused: UnsafeMutableRawPointer?
  private var unusedCount = 0
  /// Linked list of free blocks: each begins with the address of the next.
  private var freeList: UnsafeMutableRawPointer?
  private var blockCount = 0

  /// Limit of blocks per slab. The first slabs have fewer, since most tables are small.
  private static let slabBlocksMaximum = 256

  /// - Parameter blockBytes: the size of almost all blocks, a multiple of eight.
  init(blockBytes: Int) { self.blockBytes = blockBytes }

  deinit { for slab in slabs { free(slab) } }

  mutating func allocate(_ bytes: Int) -> UnsafeMutableRawPointer {
    guard bytes == blockBytes else { return Self.systemAllocate(bytes) }
    if let block = freeList {
      freeList = block.load(as: UnsafeMutableRawPointer?.self)
      return block
    }
    let block = unused ?? addSlab()
    unusedCount -= 1
    unused = unusedCount > 0 ? block + bytes : nil
    return block
  }

  mutating func deallocate(_ block: UnsafeMutableRawPointer, _ bytes: Int) {
    guard bytes == blockBytes else { return free(block) }
    block.storeBytes(of: freeList, as: UnsafeMutableRawPointer?.self)
    freeList = block
  }

  /// Frees a block together with its table. Blocks in slabs are freed with their slab.
  func discard(_ block: UnsafeMutableRawPointer, _ bytes: Int) {
    if bytes != blockBytes { free(block) }
  }

  private mutating func addSlab() -> UnsafeMutableRawPointer {
    unusedCount = min(max(blockCount, 1), Self.slabBlocksMaximum)
    blockCount += unusedCount
    let slab = Self.systemAllocate(unusedCount * blockBytes)
    slabs.append(slab)
    return slab
  }

  private static func systemAllocate(_ bytes: Int) -> UnsafeMutableRawPointer {
    guard let memory = malloc(bytes) else {
      preconditionFailure("out of memory for \(bytes) bytes of needles")
    }
    return memory
  }
}
