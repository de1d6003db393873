import CIsal
import Core

/// The coding matrix of a systematic Reed-Solomon code over GF(2^8) with the polynomial x^8 + x^4 + x^3 + x^2
/// + 1 (0x11d). Data shards are stored unchanged.
public struct CodingMatrix: Hashable, Sendable {
  public let dataShards: Int
  /// Number of parity shards, and of shards that may be lost.
  public let parityShards: Int
  /// Coefficients of the data shards in each parity shard, row by row.
  let parityRows: [UInt8]

  public static let shardsMaximum = 255

  public var shards: Int { dataShards + parityShards }

  /// The matrix of SeaweedFS and WormFS: a Vandermonde matrix (row r is r^0, r^1, r^2, …) multiplied by the
  /// inverse of its upper square, which turns the data rows into the identity. Any `parityShards` shards may
  /// be lost.
  public static func vandermonde(
    dataShards: Int, parityShards: Int
  ) throws(ReedSolomonError) -> CodingMatrix {
    try check(dataShards, parityShards)
    func rows(_ range: Range<Int>) -> [UInt8] {
      range.flatMap { row in
        var power: UInt8 = 1
        return (0..<dataShards).map { _ in
          defer { power = gf_mul(power, UInt8(row)) }
          return power
        }
      }
    }
    guard let inverse = inverse(of: rows(0..<dataShards), dataShards) else {
      preconditionFailure("rows of a Vandermonde matrix are independent")
    }
    let parity = product(
      rows(dataShards..<(dataShards + parityShards)), of: parityShards, inverse, dataShards)
    return CodingMatrix(dataShards, parityShards, parity)
  }

  private init(_ dataShards: Int, _ parityShards: Int, _ parityRows: [UInt8]) {
    self.dataShards = dataShards
    self.parityShards = parityShards
    self.parityRows = parityRows
  }

  private static func check(_ data: Int, _ parity: Int) throws(ReedSolomonError) {
    guard data > 0, parity > 0, data <= shardsMaximum, parity <= shardsMaximum - data else {
      throw .unsupportedCounts(data: data, parity: parity)
    }
  }

  /// Coefficients of the data shards in a data or parity shard.
  public func row(of shard: Int) -> [UInt8] {
    precondition(shard >= 0 && shard < shards, "no shard \(shard)")
    if shard < dataShards { return (0..<dataShards).map { $0 == shard ? 1 : 0 } }
    let start = (shard - dataShards) * dataShards
    return Array(parityRows[start..<(start + dataShards)])
  }

  /// Coefficients of the shards `sources` in each of `targets`, row by row.
  func coefficients(of sources: [Int], in targets: [Int]) throws(ReedSolomonError) -> [UInt8] {
    precondition(sources.count == dataShards, "the number of sources must be that of data shards")
    guard let inverse = Self.inverse(of: sources.flatMap { row(of: $0) }, dataShards) else {
      throw .dependentShards(sources)
    }
    return Self.product(targets.flatMap { row(of: $0) }, of: targets.count, inverse, dataShards)
  }

  // MARK: Arithmetic

  /// The inverse of a square matrix; nil when it is singular.
  private static func inverse(of matrix: [UInt8], _ size: Int) -> [UInt8]? {
    var scratch = matrix
    var inverse = [UInt8](repeating: 0, count: size * size)
    return gf_invert_matrix(&scratch, &inverse, Int32(size)) == 0 ? inverse : nil
  }

  /// The product of `count` rows with a square matrix of `size` rows. This is what encoding computes, with
  /// the matrix's rows as shards.
  private static func product(_ rows: [UInt8], of count: Int, _ matrix: [UInt8], _ size: Int) -> [UInt8] {
    let shards = (0..<size).map { ByteBuffer(matrix[($0 * size)..<(($0 + 1) * size)]) }
    let codingPlan = CodingPlan(sources: size, targets: count, coefficients: rows)
    return codingPlan.compute(from: shards, byteCount: size).flatMap { row in
      row.withReadableBytes { Array($0) }
    }
  }
}
