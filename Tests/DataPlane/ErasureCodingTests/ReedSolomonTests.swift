import CIsal
import Core
import ErasureCoding
import Runtime
import TestKit
import Testing

@Suite("Reed-Solomon codes") struct CodeTests {
  @Test func matchesPublishedVectors() throws {
    for (data, parity) in [
      (["0001", "0405", "0203", "0607", "0809"], ["0c0d", "0a0b", "0e0f", "5a5b", "5e5f"]),
      (
        ["0001020304050607", "08090a0b0c0d0e0f", "1011121314151617", "18191a1b1c1d1e1f"],
        ["2021222324252627", "28292a2b2c2d2e2f"]
      ),
      // The text `WormFS!` and two zeros.
      (["576f72", "6d4653", "210000"], ["1b2921", "b34556"]),
    ] {
      let code = try ReedSolomon(dataShards: data.count, parityShards: parity.count)
      #expect(try code.parity(of: data.map(bytes)) == parity.map(bytes))
    }
  }

  @Test func matchesPlainLoopsForAllLengths() throws {
    for (data, parity) in [(10, 4), (4, 2), (3, 9), (17, 7)] {
      let code = try ReedSolomon(dataShards: data, parityShards: parity)
      var tables = [UInt8](repeating: 0, count: 32 * data * parity)
      var rows = (data..<(data + parity)).flatMap { code.matrix.row(of: $0) }
      ec_init_tables(Int32(data), Int32(parity), &rows, &tables)
      for byteCount in Array(0...130) + [255, 1000, 4097] {
        let whole = try shards(of: code, byteCount: byteCount, seed: UInt64(byteCount))
        var inputs = whole.prefix(data).map { shard in shard.withReadableBytes { Array($0) } }
        var outputs = [[UInt8]](repeating: [UInt8](repeating: 0, count: byteCount), count: parity)
        withPointers(&inputs) { inputs in
          withPointers(&outputs) { outputs in
            ec_encode_data_base(Int32(byteCount), Int32(data), Int32(parity), &tables, inputs, outputs)
          }
        }
        #expect(Array(whole.dropFirst(data)) == outputs.map { ByteBuffer($0) }, "\(byteCount) bytes")
      }
    }
  }

  @Test func reconstructsAnyFourOfFourteenShards() throws {
    let code = try ReedSolomon(dataShards: 10, parityShards: 4)
    let whole = try shards(of: code, byteCount: 97)
    var choice = ShardCombinations(4, of: Array(0..<14))
    var count = 0
    while let lost = choice.next() {
      var left = whole.map { Optional($0) }
      for index in lost { left[index] = nil }
      try code.reconstruct(&left)
      #expect(left == whole, "without \(lost)")
      count += 1
    }
    #expect(count == 1001)
  }

  @Test(
    arguments: [(4, 2), (1, 1), (1, 5), (6, 3), (28, 4), (16, 16), (200, 55)])
  func reconstructsRandomLosses(data: Int, parity: Int) throws {
    let code = try ReedSolomon(dataShards: data, parityShards: parity)
    let whole = try shards(of: code, byteCount: 64)
    var random = Draw(seed: 3)
    for _ in 0..<30 {
      let lost = (0..<(data + parity)).shuffled(using: &random)
        .prefix(Int.random(in: 0...parity, using: &random))
      var left = whole.map { Optional($0) }
      for index in lost { left[index] = nil }
      try code.reconstruct(&left)
      #expect(left == whole, "without \(lost)")
    }
  }

  @Test func rejectsMissingAndUnequalShards() throws {
    let code = try ReedSolomon(dataShards: 3, parityShards: 2)
    var whole = try shards(of: code, byteCount: 8).map { Optional($0) }
    #expect(throws: ReedSolomonError.wrongCount(given: 2, expected: 3)) {
      try code.parity(of: [ByteBuffer("a"), ByteBuffer("b")])
    }
    #expect(throws: ReedSolomonError.unequalLengths(shard: 2, bytes: 2, expected: 1)) {
      try code.parity(of: [ByteBuffer("a"), ByteBuffer("b"), ByteBuffer("cc")])
    }
    var few = Array(whole.dropLast())
    #expect(throws: ReedSolomonError.wrongCount(given: 4, expected: 5)) { try code.reconstruct(&few) }
    for index in 0..<3 { whole[index] = nil }
    #expect(throws: ReedSolomonError.tooFewShards(present: 2, needed: 3)) { try code.reconstruct(&whole) }
  }

  /// Passes the addresses of arrays to a C function.
  private func withPointers(
    _ arrays: inout [[UInt8]], _ body: (UnsafeMutablePointer<UnsafeMutablePointer<UInt8>?>?) -> Void
  ) {
    let buffers = arrays.map { array in
      let buffer = UnsafeMutablePointer<UInt8>.allocate(capacity: max(array.count, 1))
      buffer.initialize(from: array, count: array.count)
      return buffer
    }
    var pointers = buffers.map { Optional($0) }
    body(&pointers)
    for index in arrays.indices {
      arrays[index] = Array(UnsafeBufferPointer(start: buffers[index], count: arrays[index].count))
      buffers[index].deallocate()
    }
  }
}

@Suite struct MatrixTests {
  @Test(
    arguments: [
      (10, ["8196afb8d2c4fee80302", "9681b8afc4d2e8fe0203", "bfd6620a066fdfb70504", "d6bf0a626f06b7df0405"]),
      (2, ["0302"]), (3, ["010101", "0f0806"]), (4, ["1b1c1214", "1c1b1412"]),
      (6, ["070605040302", "060704050203", "a0dfdfb7fee8"]),
      (8, ["1a84ba33e710c627", "841a33ba10e727c6", "ba331a84c627e710", "33ba841a27c610e7"]),
    ])
  func parityRowsMatchSeaweedFSAndWormFS(dataShards: Int, rows: [String]) throws {
    let matrix = try CodingMatrix.vandermonde(dataShards: dataShards, parityShards: rows.count)
    for (index, row) in rows.enumerated() {
      #expect(ByteBuffer(matrix.row(of: dataShards + index)) == bytes(row))
    }
    #expect(matrix.row(of: 1) == (0..<dataShards).map { $0 == 1 ? 1 : 0 })
  }

  @Test func anyShardsDetermineOthers() throws {
    var random = Draw(seed: 7)
    var codes = [(1, 1), (1, 254), (254, 1), (127, 128), (200, 55), (16, 16), (28, 4), (5, 5)]
    for _ in 0..<24 {
      let data = Int.random(in: 1...100, using: &random)
      codes.append((data, Int.random(in: 1...(255 - data), using: &random)))
    }
    for (data, parity) in codes {
      let code = try ReedSolomon(dataShards: data, parityShards: parity)
      for _ in 0..<4 {
        let order = Array(0..<(data + parity)).shuffled(using: &random)
        let present = Array(order.prefix(data))
        let lost = Array(order.dropFirst(data).prefix(3))
        #expect(throws: Never.self, "\(data)+\(parity): \(lost) of \(present)") {
          try code.recovery(of: lost, from: present)
        }
      }
    }
  }

  @Test(
    arguments: [(0, 4), (10, 0), (-1, 2), (128, 128), (255, 1), (1, .max), (.max, 1)])
  func rejectsUnsupportedCounts(data: Int, parity: Int) {
    #expect(throws: ReedSolomonError.unsupportedCounts(data: data, parity: parity)) {
      try CodingMatrix.vandermonde(dataShards: data, parityShards: parity)
    }
  }

}

@Suite("Detection of corrupt shards") struct WrongShardTests {
  /// A shard with 16 changed bytes.
  private func corrupted(_ shard: ByteBuffer, at position: Int) -> ByteBuffer {
    var bytes = ByteBuffer(copying: shard.readable)
    let count = min(16, shard.count - position)
    let random = SeededRandom(seed: UInt64(shard[position]) + 1)
    bytes.withMutableReadableBytes {
      random.fill(UnsafeMutableRawBufferPointer(rebasing: $0[position..<(position + count)]))
    }
    return bytes
  }

  @Test(arguments: [0, 4090, 4096, 99_984])
  func findsUpToThreeOfFourteen(position: Int) throws {
    let code = try ReedSolomon(dataShards: 10, parityShards: 4)
    let whole = try shards(of: code, byteCount: 100_000)
    #expect(try code.isConsistent(whole))
    #expect(try code.wrongShards(among: whole) == [])
    for wrong in [[0], [13], [3, 11], [0, 1, 2], [9, 10, 13]] {
      var shards = whole.map { Optional($0) }
      for shard in wrong { shards[shard] = corrupted(whole[shard], at: position) }
      #expect(try !code.isConsistent(shards))
      #expect(try code.wrongShards(among: shards) == wrong)
    }
  }

  @Test func missingShardReducesDetection() throws {
    let code = try ReedSolomon(dataShards: 4, parityShards: 3)
    let whole = try shards(of: code, byteCount: 64)
    var shards = whole.map { Optional($0) }
    shards[2] = nil
    shards[5] = corrupted(whole[5], at: 1)
    #expect(try code.wrongShards(among: shards) == [5])
    shards[6] = nil
    #expect(try code.wrongShards(among: shards) == nil)
    shards[0] = nil
    // Any four of seven shards are consistent.
    #expect(try code.wrongShards(among: shards) == [])
    shards[1] = nil
    #expect(throws: ReedSolomonError.tooFewShards(present: 3, needed: 4)) {
      try code.wrongShards(among: shards)
    }
  }

  @Test func combinationsAreCompleteAndUnique() {
    for (count, expected) in [(0, 1), (1, 6), (2, 15), (3, 20), (6, 1), (7, 0)] {
      var choice = ShardCombinations(count, of: [4, 5, 6, 7, 8, 9])
      var seen: Set<[Int]> = []
      while let chosen = choice.next() { seen.insert(chosen) }
      #expect(seen.count == expected)
      #expect(seen.allSatisfy { Set($0).count == count })
    }
  }
}

/// Data shards with pseudorandom bytes, and their parity.
func shards(of code: ReedSolomon, byteCount: Int, seed: UInt64 = 1) throws -> [ByteBuffer] {
  let random = SeededRandom(seed: seed)
  let data = (0..<code.matrix.dataShards).map { _ in
    var shard = ByteBuffer()
    shard.withWritableBytes(minimum: byteCount) { buffer in
      random.fill(UnsafeMutableRawBufferPointer(rebasing: buffer[..<byteCount]))
      return byteCount
    }
    return shard
  }
  return try data + code.parity(of: data)
}

/// Decodes hexadecimal digits.
func bytes(_ digits: String) -> ByteBuffer {
  let characters = Array(digits)
  return ByteBuffer(
    stride(from: 0, to: characters.count, by: 2).compactMap {
      UInt8(String(characters[$0...($0 + 1)]), radix: 16)
    })
}

/// A seeded generator for the standard library.
struct Draw: RandomNumberGenerator {
  private let source: SeededRandom

  init(seed: UInt64) { source = SeededRandom(seed: seed) }

  mutating func next() -> UInt64 { source.next() }
}
