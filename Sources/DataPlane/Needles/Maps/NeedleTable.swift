/// An in-memory table of needles, sorted by ID in blocks of up to 512. With IDs assigned by a master a needle
/// takes 11 bytes (10 with four-byte offsets), with scattered IDs up to 17.
///
/// Deleted needles stay, with negated sizes: their cookies still protect their IDs, and they are readable
/// until a vacuum.
///
/// The two arrays are allocated manually, which saves a uniqueness check for every row that is loaded.
struct NeedleTable: ~Copyable {
  private let width: OffsetWidth
  /// First ID of each block, to search without touching the blocks.
  private var firsts: UnsafeMutablePointer<UInt64>
  private var blocks: UnsafeMutablePointer<NeedleBlock>
  private var blockCount = 0
  private var blockCapacity = 4
  private var memory: SlabAllocator
  /// Includes deleted needles.
  private(set) var count = 0

  init(width: OffsetWidth) {
    self.width = width
    memory = SlabAllocator(blockBytes: NeedleBlock.fullBlockBytes(width))
    firsts = .allocate(capacity: blockCapacity)
    blocks = .allocate(capacity: blockCapacity)
  }

  deinit {
    for index in 0..<blockCount { blocks[index].discard(in: memory) }
    firsts.deallocate()
    blocks.deallocate()
  }

  var memoryBytes: Int {
    (0..<blockCount).reduce(0) { $0 + blocks[$1].memoryBytes }
      + blockCapacity * (MemoryLayout<NeedleBlock>.stride + MemoryLayout<UInt64>.stride)
  }

  func find(_ id: NeedleID) -> IndexEntry? {
    guard blockCount > 0 else { return nil }
    let index = block(for: id.rawValue)
    guard id.rawValue >= firsts[index] else { return nil }
    let delta = id.rawValue - firsts[index]
    let position = blocks[index].position(of: delta)
    guard position < blocks[index].count, blocks[index].delta(at: position) == delta else { return nil }
    return blocks[index].row(id, at: position, width: width)
  }

  /// Stores a row, and returns the needle's previous one.
  @inline(__always)
  @discardableResult
  mutating func set(_ row: IndexEntry) -> IndexEntry? {
    let key = row.id.rawValue
    if blockCount == 0 {
      insertBlock(
        NeedleBlock(capacity: NeedleBlock.capacityMinimum, deltaBytes: 2, width: width, from: &memory),
        first: key, at: 0)
    }
    let index = block(for: key)
    if key < firsts[index] {
      // Happens only below the lowest ID of the table: the block's deltas get a new base.
      blocks[index].rebase(by: firsts[index] - key, width: width, from: &memory)
      firsts[index] = key
    }
    let delta = key - firsts[index]
    let position = blocks[index].position(of: delta)
    if position < blocks[index].count, blocks[index].delta(at: position) == delta {
      let old = blocks[index].row(row.id, at: position, width: width)
      blocks[index].store(row, at: position, width: width)
      return old
    }
    count += 1
    if blocks[index].count < blocks[index].capacity {
      blocks[index].insert(row, delta: delta, at: position, width: width, from: &memory)
    } else {
      insertIntoFull(row, index, position)
    }
    return nil
  }

  /// Position of an iteration, invalid after a change of the table.
  struct Cursor {
    fileprivate var block = 0
    fileprivate var position = 0
  }

  /// The next row in order of IDs; nil at the end.
  func next(_ cursor: inout Cursor) -> IndexEntry? {
    while cursor.block < blockCount {
      let block = blocks[cursor.block]
      if cursor.position < block.count {
        let id = NeedleID(rawValue: firsts[cursor.block] + block.delta(at: cursor.position))
        defer { cursor.position += 1 }
        return block.row(id, at: cursor.position, width: width)
      }
      cursor = Cursor(block: cursor.block + 1)
    }
    return nil
  }

  /// Calls `body` with every row in order of IDs.
  func forEach<Failure: Error>(_ body: (IndexEntry) throws(Failure) -> Void) throws(Failure) {
    var cursor = Cursor()
    while let row = next(&cursor) { try body(row) }
  }

  /// The last block whose first ID is not above `key`, or the first block.
  @inline(__always)
  private func block(for key: UInt64) -> Int {
    // New needles have the highest IDs.
    if key >= firsts[blockCount - 1] { return blockCount - 1 }
    var low = 0
    var high = blockCount
    while high - low > 1 {
      let middle = (low + high) / 2
      if firsts[middle] <= key { low = middle } else { high = middle }
    }
    return low
  }

  /// Inserts into a full block, which grows or is split.
  private mutating func insertIntoFull(_ row: IndexEntry, _ index: Int, _ position: Int) {
    let delta = row.id.rawValue - firsts[index]
    if blocks[index].capacity < NeedleBlock.capacityMaximum {
      blocks[index].grow(width: width, from: &memory)
      blocks[index].insert(row, delta: delta, at: position, width: width, from: &memory)
      return
    }
    if position == blocks[index].count {
      var next = NeedleBlock(
        capacity: NeedleBlock.capacityMaximum, deltaBytes: blocks[index].deltaBytes, width: width,
        from: &memory)
      next.insert(row, delta: 0, at: 0, width: width, from: &memory)
      insertBlock(next, first: row.id.rawValue, at: index + 1)
      return
    }
    let half = NeedleBlock.capacityMaximum / 2
    let (upper, shift) = blocks[index].split(at: half, width: width, from: &memory)
    insertBlock(upper, first: firsts[index] + shift, at: index + 1)
    let target = position > half ? index + 1 : index
    blocks[target].insert(
      row, delta: row.id.rawValue - firsts[target], at: position > half ? position - half : position,
      width: width,
      from: &memory)
  }

  private mutating func insertBlock(_ block: NeedleBlock, first: UInt64, at index: Int) {
    if blockCount == blockCapacity {
      let oldFirsts = firsts
      let oldBlocks = blocks
      blockCapacity *= 2
      firsts = .allocate(capacity: blockCapacity)
      blocks = .allocate(capacity: blockCapacity)
      firsts.moveInitialize(from: oldFirsts, count: blockCount)
      blocks.moveInitialize(from: oldBlocks, count: blockCount)
      oldFirsts.deallocate()
      oldBlocks.deallocate()
    }
    (firsts + index + 1).moveInitialize(from: firsts + index, count: blockCount - index)
    (blocks + index + 1).moveInitialize(from: blocks + index, count: blockCount - index)
    (firsts + index).initialize(to: first)
    (blocks + index).initialize(to: block)
    blockCount += 1
  }
}
