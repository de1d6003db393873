import Core
import FileInterface
import HTTP

/// The field with which a follower marks a PUT as one part of an upload.
package struct UploadPart: CustomStringConvertible {
  enum Step: String {
    case append, finish, abandon
  }

  static let field: StaticString = "varve-upload-part"

  let upload: UUID
  let step: Step
  let offset: UInt64
  /// Takes the place of the body.
  var deposit: Deposit?

  package var description: String {
    "\(upload) \(step.rawValue) \(offset)\(deposit.map { " " + $0.name.lossyText } ?? "")"
  }

  func mark(_ head: inout HTTPRequestHead) {
    head.fields.append(Self.field, description)
    // A leader of release 0.1.0 does not know the field. It refuses a range, and so cannot take the part for the whole file.
    head.fields.append("content-range", "bytes */*")
  }
}

extension UploadPart {
  package init(parsing text: String) throws {
    let words = text.split(separator: " ", maxSplits: 3).map { String($0) }
    guard words.count >= 3, let upload = UUID(words[0]), let step = Step(rawValue: words[1]),
      let offset = UInt64(words[2])
    else { throw HTTPError.badRequest(code: "malformed_part", "the field \(Self.field) is malformed") }
    self.init(upload: upload, step: step, offset: offset)
    if words.count == 4 { deposit = try Deposit(name: ByteBuffer(words[3])) }
  }
}
