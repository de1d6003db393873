import JSON
import Runtime

extension JSONWriter {
  mutating func member(_ name: StaticString, _ value: String) {
    key(name)
    string(value)
  }

  mutating func member(_ name: StaticString, _ value: Int64) {
    key(name)
    integer(value)
  }

  mutating func member(_ name: StaticString, _ value: Bool) {
    key(name)
    bool(value)
  }

  /// Writes an empty text as null.
  mutating func member(_ name: StaticString, orNull value: String) {
    key(name)
    if value.isEmpty { null() } else { string(value) }
  }

  /// Writes zero as null.
  mutating func member(_ name: StaticString, orNull value: Int64) {
    key(name)
    if value == 0 { null() } else { integer(value) }
  }

  mutating func member(_ name: StaticString, _ values: [String]) {
    key(name)
    beginArray()
    for value in values { string(value) }
    endArray()
  }

  /// - Parameter seconds: since 1970.
  mutating func member(_ name: StaticString, time seconds: Int64) {
    let time = Timestamp(nanoseconds: min(max(seconds, 0), 9_000_000_000) * 1_000_000_000)
    member(name, time.description.prefix(19) + "Z")
  }

  private mutating func member(_ name: StaticString, _ value: Substring) { member(name, String(value)) }

  /// Writes a whole number without a point, and others in the shortest form.
  mutating func member(_ name: StaticString, float value: Float) {
    key(name)
    if let whole = Int64(exactly: value) { return integer(whole) }
    // The difference of two large numbers may be infinite.
    do { try float(value) } catch { null() }
  }
}
