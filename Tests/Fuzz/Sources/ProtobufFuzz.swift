import Core
import JSON
import Protobuf

private typealias Everything = Varve_Testing_Everything

/// Binary protobuf: what decodes encodes to bytes that decode to the same and encode to the same. (Bytes are compared,
/// because NaN is not equal to itself.)
let protobufFuzz = FuzzTarget(name: "protobuf") { bytes in
  guard let message = try? Everything(serializedBytes: bytes.bytes),
    let first = try? message.serializedBytes()
  else { return }
  precondition(first.count == message.serializedSize)
  guard let again = try? Everything(serializedBytes: first), let second = try? again.serializedBytes() else {
    preconditionFailure("what was encoded is not decoded")
  }
  precondition(first == second)
  guard let nothing = try? Varve_Testing_Nothing(serializedBytes: bytes.bytes) else {
    preconditionFailure("what is a message is not one when its fields are unknown")
  }
  precondition(nothing.unknownFields.bytes.elementsEqual(bytes))
}
