import CBOR
import CBORTestKit
import Core

/// CBOR to Codable types: refused or accepted, never worse; what is accepted encodes and decodes to the same.
let cborCodableFuzz = FuzzTarget(name: "cbor-codable") { bytes in
  let message = ByteBuffer(copying: bytes)
  guard let sample = try? CBORDecoder().decode(Sample.self, from: message) else { return }
  do {
    let first = try CBOREncoder().encode(sample)
    let second = try CBOREncoder().encode(CBORDecoder().decode(Sample.self, from: first))
    // Dictionaries have no order, so the bytes may differ.
    let isSame = try CBORValue(decoding: first) == CBORValue(decoding: second)
    precondition(isSame, "encoding changed the value")
  } catch {
    preconditionFailure("what was decoded does not encode and decode: \(error)")
  }
}

/// A field of every sort.
private struct Sample: Codable {
  var a: Int?
  var b: String?
  var c: ByteBuffer?
  var d: [Double]?
  var e: [String: UInt8]?
  var f: [Int: Bool]?
  var g: [Sample]?
  var i: Float?
  var j: [String]?
}
