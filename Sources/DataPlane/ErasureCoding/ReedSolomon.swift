public import Core

/// A Reed-Solomon code for shards in memory. `CodingJob` processes shards that do not fit.
public struct ReedSolomon: Sendable {
  public let matrix: CodingMatrix
  /// Computes the parity shards from the data shards.
  public let parity: CodingPlan

  public init(_ matrix: CodingMatrix) {
    self.matrix = matrix
    parity = CodingPlan(
      sources: matrix.dataShards, targets: matrix.parityShards, coefficients: matrix.parityRows)
  }

  /// The code of SeaweedFS and WormFS.
  public init(dataShards: Int, parityShards: Int) throws(ReedSolomonError) {
    self.init(try .vandermonde(dataShards: dataShards, parityShards: parityShards))
  }

  /// A plan to reconstruct shards from others.
  public struct Recovery: Sendable {
    /// Indices of the shards to read, in the plan's order: as many as there are data shards.
    public let sources: [Int]
    /// Indices of the reconstructed shards.
    public let targets: [Int]
    public let codingPlan: CodingPlan
  }

  /// Prepares the reconstruction of shards.
  ///
  /// - Parameters:
  ///   - targets: data or parity shards to reconstruct.
  ///   - present: available shards, preferred ones first. Only as many as there are data shards are used.
  public func recovery(
    of targets: [Int], from present: [Int]
  ) throws(ReedSolomonError) -> Recovery {
    guard present.count >= matrix.dataShards else {
      throw .tooFewShards(present: present.count, needed: matrix.dataShards)
    }
    let sources = Array(present.prefix(matrix.dataShards))
    let codingPlan = CodingPlan(
      sources: sources.count, targets: targets.count,
      coefficients: try matrix.coefficients(of: sources, in: targets))
    return Recovery(sources: sources, targets: targets, codingPlan: codingPlan)
  }

  // MARK: Shards in memory

  public func parity(of data: [ByteBuffer]) throws(ReedSolomonError) -> [ByteBuffer] {
    parity.compute(from: data, byteCount: try commonLength(data, expected: matrix.dataShards))
  }

  /// Reconstructs all missing shards.
  public func reconstruct(_ shards: inout [ByteBuffer?]) throws(ReedSolomonError) {
    guard shards.count == matrix.shards else {
      throw .wrongCount(given: shards.count, expected: matrix.shards)
    }
    let lost = shards.indices.filter { shards[$0] == nil }
    guard !lost.isEmpty else { return }
    let recovery = try recovery(of: lost, from: shards.indices.filter { shards[$0] != nil })
    let present = shards.compactMap(\.self)
    let byteCount = try commonLength(present, expected: present.count)
    let computed = recovery.codingPlan.compute(
      from: recovery.sources.compactMap { shards[$0] }, byteCount: byteCount)
    for (index, shard) in zip(lost, computed) { shards[index] = shard }
  }

  /// Reconstructs one shard.
  ///
  /// - Parameter shards: one element per shard of the code; nil for missing shards.
  public func shard(_ target: Int, from shards: [ByteBuffer?]) throws(ReedSolomonError) -> ByteBuffer {
    guard shards.count == matrix.shards else {
      throw .wrongCount(given: shards.count, expected: matrix.shards)
    }
    let recovery = try recovery(of: [target], from: shards.indices.filter { shards[$0] != nil })
    let sources = recovery.sources.compactMap { shards[$0] }
    return recovery.codingPlan.compute(
      from: sources, byteCount: try commonLength(sources, expected: sources.count))[0]
  }

  /// Checks the number of shards, and returns their common length.
  func commonLength(_ shards: [ByteBuffer], expected: Int) throws(ReedSolomonError) -> Int {
    guard shards.count == expected else { throw .wrongCount(given: shards.count, expected: expected) }
    let byteCount = shards.first?.count ?? 0
    for (index, shard) in shards.enumerated() where shard.count != byteCount {
      throw .unequalLengths(shard: index, bytes: shard.count, expected: byteCount)
    }
    return byteCount
  }

  // MARK: Corrupt shards

  /// Limit of combinations that `wrongShards` tries: enough for 32 shards with up to five of them parity.
  static let combinationsMaximum = 50_000

  /// Finds corrupt shards: the smallest set without which the others are consistent.
  ///
  /// At least one shard more than there are data shards must be correct. The result is certain for up to half
  /// as many corrupt shards as there are parity shards. Beyond that, a wrong set may be consistent by chance
  /// (the likelier, the fewer bytes are corrupt), and the caller has to verify a checksum of the data.
  ///
  /// - Parameters:
  ///   - shards: one element per shard of the code; nil for missing shards.
  ///   - countMaximum: limit of corrupt shards to search for; nil for as many as can be identified.
  /// - Returns: the indices of the corrupt shards; nil when they cannot be identified.
  public func wrongShards(
    among shards: [ByteBuffer?], countMaximum: Int? = nil
  ) throws(ReedSolomonError) -> [Int]? {
    guard shards.count == matrix.shards else {
      throw .wrongCount(given: shards.count, expected: matrix.shards)
    }
    let present = shards.indices.filter { shards[$0] != nil }
    guard present.count >= matrix.dataShards else {
      throw .tooFewShards(present: present.count, needed: matrix.dataShards)
    }
    _ = try commonLength(shards.compactMap(\.self), expected: present.count)
    let limit = min(countMaximum ?? .max, max(0, present.count - matrix.dataShards - 1))
    var combinations = 0
    for count in 0...limit {
      var candidates = ShardCombinations(count, of: present)
      while let suspects = candidates.next() {
        combinations += 1
        if combinations > Self.combinationsMaximum { return nil }
        if try areConsistent(shards, present.filter { !suspects.contains($0) }) { return suspects }
      }
    }
    return nil
  }

  private func areConsistent(
    _ shards: [ByteBuffer?], _ trusted: [Int]
  ) throws(ReedSolomonError) -> Bool {
    let others = Array(trusted.dropFirst(matrix.dataShards))
    guard !others.isEmpty else { return true }
    let recovery = try recovery(of: others, from: trusted)
    let sources = recovery.sources.compactMap { shards[$0] }
    let expected = others.compactMap { shards[$0] }
    let byteCount = sources.first?.count ?? 0
    // Wrong combinations usually differ within the first bytes, so the first range is short.
    var offset = 0
    var length = 4096
    while offset < byteCount {
      length = min(length, byteCount - offset)
      let computed = recovery.codingPlan.compute(
        from: sources.map { $0.slice(from: offset, count: length) }, byteCount: length)
      for (computed, shard) in zip(computed, expected)
      where computed != shard.slice(from: offset, count: length) {
        return false
      }
      offset += length
      length = 64 << 10
    }
    return true
  }
}

/// Iterates over all combinations of `count` elements of `shards`.
public struct ShardCombinations {
  private let shards: [Int]
  /// Positions of the next combination in `shards`, ascending; nil at the end.
  private var positions: [Int]?

  public init(_ count: Int, of shards: [Int]) {
    self.shards = shards
    positions = count <= shards.count ? Array(0..<count) : nil
  }

  public mutating func next() -> [Int]? {
    guard var positions else { return nil }
    let combination = positions.map { shards[$0] }
    // Advance the last position that can move; those behind it follow directly.
    let count = positions.count
    if let moving = positions.indices.last(where: { positions[$0] < shards.count - count + $0 }) {
      positions[moving] += 1
      for index in (moving + 1)..<max(moving + 1, count) { positions[index] = positions[index - 1] + 1 }
      self.positions = positions
    } else {
      self.positions = nil
    }
    return combination
  }
}

/// An invalid argument, or too few shards. Corrupt shards are no error here: `ReedSolomon.wrongShards` finds
/// them.
public enum ReedSolomonError: Error, Equatable, Sendable {
  case unsupportedCounts(data: Int, parity: Int)
  case wrongCount(given: Int, expected: Int)
  case unequalLengths(shard: Int, bytes: Int, expected: Int)
  case tooFewShards(present: Int, needed: Int)
  /// The coding matrix cannot reconstruct the others from these shards. Does not happen with Vandermonde
  /// matrices.
  case dependentShards([Int])
}

extension ReedSolomonError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .unsupportedCounts(let data, let parity):
      "unsupported shard counts \(data)+\(parity): at least one of each kind, "
        + "at most \(CodingMatrix.shardsMaximum) in all"
    case .wrongCount(let given, let expected): "\(given) shards given, the code has \(expected)"
    case .unequalLengths(let shard, let bytes, let expected):
      "shard \(shard) has \(bytes) bytes, others have \(expected)"
    case .tooFewShards(let present, let needed): "only \(present) shards available, need at least \(needed)"
    case .dependentShards(let shards): "the coding matrix cannot reconstruct other shards from \(shards)"
    }
  }
}
