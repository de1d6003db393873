import CBOR
import CBORTestKit
import Core
import Testing

// Duplicate map keys, compared by value, and required key orders.

@Suite("CBOR: map keys") struct CBORKeyTests {
  private func error(_ hex: String, _ options: CBORReadingOptions = CBORReadingOptions()) -> CBORError? {
    do throws(CBORError) {
      _ = try CBORValue(decoding: bytes(cbor: hex), options: options)
      return nil
    } catch {
      return error
    }
  }

  @Test(
    "duplicate keys are refused in every encoding of integers and strings",
    arguments: [
      ("a2 01 00 01 00", 3), ("a2 01 00 1801 00", 3), ("a2 1801 00 1b0000000000000001 00", 4),
      ("a2 20 00 3800 00", 3), ("a2 6161 00 6161 00", 4), ("a2 6161 00 7f6161ff 00", 4),
      ("a2 626162 00 7f61616162ff 00", 5), ("a2 4101 00 5f4101ff 00", 4),

      ("a2 f4 00 f4 00", 3), ("a2 f6 00 f6 00", 3),

      ("bf 01 00 01 00 ff", 3), ("a1 00 a2 01 00 01 00", 5), ("a1 a2 01 00 01 00 00", 4),
      ("a3 01 00 02 a1 01 00 01 00", 7), ("a2 6b6161616161616161616161 00 6b6161616161616161616161 00", 14),
    ])
  func duplicates(_ hex: String, at position: Int) {
    #expect(error(hex) == .duplicateKey(at: position))
  }

  @Test(
    "similar keys of different types are accepted",
    arguments: [
      "a2 01 00 20 00", "a2 01 00 f93c00 00", "a2 6161 00 4161 00", "a2 f90000 00 f98000 00",
      "a2 60 00 40 00",
      "a2 6161 00 626161 00", "a2 01 00 c101 00", "a2 6a61616161616161616161 00 6a61616161616161616162 00",
      "a2 8101 00 8102 00", "a2 a10100 00 a10101 00", "a2 f6 00 f7 00", "a2 6161 a16161 00 6162 a16161 00",
      "a2 62c3bc 00 6375cc88 00",
    ])
  func differentKeys(_ hex: String) {
    #expect(error(hex) == nil)
  }

  @Test("one duplicate among many keys is found", arguments: [24, 25, 26, 100, 1000, 5000])
  func manyKeys(_ count: Int) throws {
    // Distinct keys in an order that is neither ascending nor descending, half of them with common prefixes.
    var pairs = (0..<count).map { index -> CBORMap.Pair in
      let scattered = index * 7919 % 65_537
      return CBORMap.Pair(
        index % 2 == 0 ? .text("a long key that begins alike \(scattered)") : .unsigned(UInt64(scattered)), 0)
    }
    #expect(try CBORValue(decoding: CBORValue.map(CBORMap(pairs)).encoded()) == .map(CBORMap(pairs)))
    pairs.append(pairs[count / 2])
    let message = CBORValue.map(CBORMap(pairs)).encoded()
    #expect {
      try CBORValue(decoding: message)
    } throws: { error in
      if case .duplicateKey? = error as? CBORError { true } else { false }
    }
  }

  @Test("duplicate keys are found in skipped and streamed maps")
  func streamed() throws {
    let message = bytes(cbor: "a2 6161 00 6161 00")
    #expect(throws: CBORError.duplicateKey(at: 4)) {
      var reader = try CBORReader(message)
      try reader.skip()
    }
    #expect(throws: CBORError.duplicateKey(at: 4)) {
      var reader = try CBORReader(message)
      try reader.beginMap()
      while try reader.hasNext() {
        _ = try reader.readText()
        _ = try reader.readInteger(Int.self)
      }
    }
  }

}
