import Core
import KafkaProtocol

/// Requests of Kafka clients, in all versions: what is read and written is the same when it is read again.
let kafkaRequestFuzz = FuzzTarget(name: "kafka-request") { bytes in
  do throws(MessageCodingError) {
    let frame = try RequestFrame(parsing: ByteBuffer(copying: bytes))
    let request = KafkaCall.requests.first { $0.call.key == frame.key }
    guard let request, request.call.versions.contains(frame.version) else { return }
    try check(request, frame)
  } catch {
    law(!error.description.isEmpty, "an error without words")
  }
}

private func check<Request: KafkaRequest>(
  _: Request.Type, _ frame: RequestFrame
) throws(MessageCodingError) {
  let request: Request = try frame.message()
  let written = write(request, Request.call, frame.version)
  checkStability(of: written, "the request") { bytes throws(MessageCodingError) in
    var coder = MessageCoder(
      reading: bytes, version: frame.version, isFlexible: Request.call.isFlexible(frame.version))
    var again = Request()
    try again.code(&coder)
    return write(again, Request.call, frame.version)
  }
}

private func write<Request: KafkaRequest>(_ request: Request, _ call: KafkaCall, _ version: Int16)
  -> ByteBuffer
{
  var coder = MessageCoder(writingVersion: version, isFlexible: call.isFlexible(version))
  var request = request
  do throws(MessageCodingError) { try request.code(&coder) } catch { law(false, "writing failed: \(error)") }
  return coder.finish().reduce(into: ByteBuffer()) { $0.append($1) }
}

private func checkStability(
  of written: ByteBuffer, _ name: String, _ copy: (ByteBuffer) throws(MessageCodingError) -> ByteBuffer
) {
  do throws(MessageCodingError) {
    law(try copy(written) == written, "\(name) was not read as it was written")
  } catch {
    law(false, "\(name) cannot be read again: \(error)")
  }
}

/// Keys and values in the topic of consumer groups, and what its members send each other.
let kafkaRecordFuzz = FuzzTarget(name: "kafka-record") { bytes in
  let bytes = ByteBuffer(copying: bytes)
  check(OffsetCommitKey.self, bytes)
  check(OffsetCommitValue.self, bytes)
  check(GroupMetadataKey.self, bytes)
  check(GroupMetadataValue.self, bytes)
  check(ConsumerProtocolSubscription.self, bytes)
  check(ConsumerProtocolAssignment.self, bytes)
}

private func check<Value: RecordStructure>(_: Value.Type, _ bytes: ByteBuffer) {
  do throws(MessageCodingError) {
    guard let value = try Value(decoding: bytes) else { return }
    // Only values of known versions have a layout.
    let version = Int16(bytes[0]) << 8 | Int16(bytes[1])
    checkStability(of: value.encoded(version: version), "the record") { bytes throws(MessageCodingError) in
      try Value(decoding: bytes)?.encoded(version: version) ?? ByteBuffer()
    }
  } catch {
    law(!error.description.isEmpty, "an error without words")
  }
}
