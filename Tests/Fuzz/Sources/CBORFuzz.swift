import CBOR
import CBORTestKit
import Core

/// CBOR: every way of reading agrees on what is accepted; what is accepted encodes to bytes that mean the
/// same.
let cborFuzz = FuzzTarget(name: "cbor") { bytes in
  let message = ByteBuffer(copying: bytes)
  let value: CBORValue
  do throws(CBORError) {
    value = try CBORValue(decoding: message)
  } catch {
    precondition(!isSkippable(message), "skipping accepts what reading refuses")
    return
  }
  precondition(isSkippable(message), "skipping refuses what reading accepts")
  precondition(value.description.utf8.count > 0)

  precondition(decoded(message, CBORReadingOptions(byteStrings: .shared)) == value)
  do throws(CBORError) {
    let again = try CBORValue(decoding: value.encoded())
    precondition(again == value, "encoding changed the value")
  } catch {
    // Two encodings of a float or a container are different keys, until both are written in the same way.
    guard case .duplicateKey = error else { preconditionFailure("what was encoded does not decode") }
  }
}

private func decoded(_ message: ByteBuffer, _ options: CBORReadingOptions) -> CBORValue? {
  try? CBORValue(decoding: message, options: options)
}

private func isSkippable(_ message: ByteBuffer) -> Bool {
  do throws(CBORError) {
    var reader = try CBORReader(message)
    try reader.skip()
    try reader.finish()
    return true
  } catch {
    return false
  }
}
