package import Configuration

/// The name of an entry in a map of sections: a bridge, or an access token.
package struct EntryName: Hashable, Comparable, Sendable {
  package let text: String

  package init(text: String) { self.text = text }

  package static func < (left: Self, right: Self) -> Bool { left.text < right.text }
}

extension ValueFormat where Value == EntryName {
  package static var entryName: ValueFormat {
    ValueFormat(
      name: "name", accepted: "1 to 64 letters, digits, dashes and underscores", placeholder: "NAME",
      read: { text throws(ValueFormatError) in
        let isName = text.utf8.allSatisfy { byte in
          switch byte {
          case 0x30...0x39, 0x41...0x5a, 0x61...0x7a, UInt8(ascii: "-"), UInt8(ascii: "_"): true
          default: false
          }
        }
        guard isName && (1...64).contains(text.utf8.count) else { throw .malformed("is not a valid name") }
        return EntryName(text: text)
      },
      write: \.text)
  }
}
