import Core
import JSON
import VolumeGateway

/// A way, a line feed, and any bytes as lines of JSON: what is found is JSON, whatever stands around it.
let queryJSONFuzz = FuzzTarget(name: "query-json") { bytes in
  let end = bytes.firstIndex(of: UInt8(ascii: "\n")) ?? 0
  let path = JSONPath(String(decoding: bytes[..<end], as: UTF8.self))
  var values = JSONSequence(ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes[end...])))
  var offset = 0
  while let value = values.next() {
    law(values.offset > offset && isJSON(value), "a value that is none")
    offset = values.offset
    if let found = path.find(in: value) { law(isJSON(found), "a part of a value") }
  }
  law(values.offset == bytes.count - end, "something was left over")
}

private func isJSON(_ text: ByteBuffer) -> Bool {
  do throws(JSONError) {
    var reader = try JSONReader(text.readable, limits: JSONLimits(depthMaximum: JSONLimits.deepestPossible))
    try reader.skipValue()
    try reader.finish()
    return true
  } catch {
    return false
  }
}

/// Marks, a byte that says whether fields may span records, and any bytes as CSV: what was read and written is read again.
let queryCSVFuzz = FuzzTarget(name: "query-csv") { bytes in
  guard bytes.count > 5 else { return }
  func mark(_ index: Int) -> String { bytes[index] < 0x80 ? String(UnicodeScalar(bytes[index])) : "" }
  do throws(RequestError) {
    let dialect = try CSVDialect(
      record: mark(0), field: mark(1), quote: mark(2), escape: mark(3), comment: mark(4),
      spansRecords: bytes[5] % 2 == 1)
    var reader = CSVReader(ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes[6...])), dialect)
    var spanning = dialect
    spanning.spansRecords = true
    while let fields = try reader.next() {
      var written = ByteBuffer()
      dialect.append(fields, to: &written)
      var again = CSVReader(written, spanning)
      law(try again.next() == fields, "other fields")
      law(try again.next() == nil, "another record")
    }
  } catch {
    // Marks that are the same, or too many fields.
  }
}
