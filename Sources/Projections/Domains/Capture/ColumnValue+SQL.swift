import Core
import Database
import Glibc

extension ColumnValue {
  /// The value as the read model has it.
  var sqlValue: SQLValue {
    switch self {
    case .null: .null
    case .integer(let number): .integer(number)
    // The same bits, as Debezium has them in a Java long.
    case .unsigned(let number): .integer(Int64(bitPattern: number))
    case .real(let number): .real(number)
    // PostgreSQL cannot store this character.
    case .text(let text): .text(text.hasZeros ? text.replacingZeros : text)
    case .bytes(let bytes): .bytes(bytes)
    }
  }

  /// A value of the read model as events have it.
  init(_ value: SQLValue, of column: Varve_Canal_V1_Column) {
    switch value {
    case .null: self = .null
    case .integer(let number) where number < 0 && column.isUnsigned:
      self = .unsigned(UInt64(bitPattern: number))
    case .integer(let number): self = .integer(number)
    case .real(let number): self = .real(number)
    case .text(let text): self = .text(text)
    case .bytes(let bytes): self = .bytes(bytes)
    }
  }
}

extension String {
  fileprivate var hasZeros: Bool {
    // The C function compares many bytes at once.
    utf8.withContiguousStorageIfAvailable { bytes in
      bytes.baseAddress.map { memchr($0, 0, bytes.count) != nil } ?? false
    } ?? utf8.contains(0)
  }

  fileprivate var replacingZeros: String {
    String(String.UnicodeScalarView(unicodeScalars.map { $0 == "\0" ? "\u{fffd}" : $0 }))
  }
}
