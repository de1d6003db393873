package import Core
package import EventLog
import Observability
package import Protobuf
import Runtime

/// The log records of one accepted command. Their headers hold the event type, the command id and the
/// provenance, and the last record also holds the reply.
package struct EncodedCommand {
  let records: [Record]
  /// The encoded reply; nil without a command id, as no retry can ask for it.
  let reply: ByteBuffer?
  /// The estimated size of the records in a batch.
  let bytes: Int

  /// - Parameters:
  ///   - key: the command's key, for the record of a command without events.
  ///   - now: the time of the decision, in milliseconds since 1970.
  init<Event: DomainEvent>(
    _ events: [NewEvent<Event>], _ reply: some Message, id: ByteBuffer?, key: ByteBuffer,
    provenance: Provenance, at now: Int64
  ) throws(ProtobufError) {
    let encodedReply = id == nil ? nil : try reply.serializedBytes()
    var encoded: [Record] = []
    var bytes: Int = 0
    encoded.reserveCapacity(max(1, events.count))
    if events.isEmpty {
      let nothing = Varve_Projections_V1_CommandAnswered()
      encoded.append(try Self.record(key, nothing, id: id, reply: encodedReply, at: now))
      bytes = Self.byteCount(encoded[0])
    }
    for index in events.indices {
      let isLast = index == events.count - 1
      var record = try Self.record(
        events[index].key, events[index].event.message, id: id, reply: isLast ? encodedReply : nil, at: now)
      record.add(provenance)
      bytes += Self.byteCount(record)
      encoded.append(record)
    }
    self.reply = encodedReply
    records = encoded
    self.bytes = bytes
  }

  /// Encodes a message as a record.
  package static func record(
    _ key: ByteBuffer, _ message: any Message, id: ByteBuffer? = nil, reply: ByteBuffer? = nil,
    at now: Int64? = nil
  ) throws(ProtobufError) -> Record {
    var headers = [RecordHeader(key: EventHeader.type.rawValue, value: EventTypeNames.text(of: message))]
    if let id {
      headers.append(RecordHeader(key: EventHeader.command.rawValue, value: id))
      if let reply { headers.append(RecordHeader(key: EventHeader.reply.rawValue, value: reply)) }
    }
    return Record(key: key, value: try message.serializedBytes(), headers: headers, timestamp: now)
  }

  /// Returns an upper bound for the size of a record in a batch.
  static func byteCount(_ record: Record) -> Int {
    var bytes = 32 + (record.key?.count ?? 0) + (record.value?.count ?? 0)
    for header in record.headers { bytes += 12 + header.key.utf8.count + (header.value?.count ?? 0) }
    return bytes
  }
}

/// A cache of `ce_type` values by message type.
enum EventTypeNames {
  static func text(of message: any Message) -> ByteBuffer {
    let type = type(of: message)
    let id = ObjectIdentifier(type)
    if let known = cache.withLock({ $0[id] }) { return known }
    do throws(EventTypeNameError) {
      let text = ByteBuffer(try EventTypeName(messageName: type.protoMessageName).description)
      cache.withLock { $0[id] = text }
      return text
    } catch {
      preconditionFailure("\(type.protoMessageName) is not an event: \(error)")
    }
  }

  private static let cache = LockedValue<[ObjectIdentifier: ByteBuffer]>([:])
}
