import Core
import DeclaredProjections
import EventLog

/// The input as the mark of a change topic, a receipt and a digest, which survive being written again, and as a stored declaration.
let declaredRecordsFuzz = FuzzTarget(name: "declared-records") { bytes in
  func mark(_ header: String, _ value: ByteBuffer) -> ChangeMark {
    ChangeMark(after: Record(value: nil, headers: [RecordHeader(key: header, value: value)]))
  }
  let input = ByteBuffer(copying: bytes)
  for header in ["varve_mark", "varve_at"] {
    let read = mark(header, input)
    let again = mark("varve_mark", ByteBuffer(read.description))
    // Stamps are ASCII. Some other characters would combine with the separator.
    law(again == read || bytes.contains { $0 >= 0x80 }, "the mark \(read) is read as \(again)")
  }
  if let receipt = Receipt(parsing: input) {
    law(Receipt(parsing: receipt.bytes) == receipt, "another receipt")
  }
  if let (_, decided) = Receipt.parse(stored: input) {
    law(decided?.contains(where: \.isEmpty) != true, "an event has no decided object")
  }
  if let digest = BatchDigest(parsing: input) {
    law(BatchDigest(parsing: digest.bytes) == digest, "another digest")
  }
  if let revision = try? Revision(stored: input) {
    law(revision.number > 0, "a revision has no number")
    _ = try? revision.parse()
  }
}
