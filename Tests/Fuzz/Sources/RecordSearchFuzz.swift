import Core
import EventLog
import JSON
import Protobuf
import RecordStreams

/// A search in the first line, and a record in the rest. A record is always found by the search for its key.
let recordQueryFuzz = FuzzTarget(name: "record-query") { bytes in
  let line = bytes.prefix { $0 != UInt8(ascii: "\n") }
  let text = String(decoding: line, as: UTF8.self)
  let content = ByteBuffer(bytes.dropFirst(line.count + 1))
  let record = Record(key: content, value: content)
  do throws(RecordQuery.Mistake) {
    _ = try RecordQuery(parsing: text).matches(record, EventPayloads())
  } catch {
    law(error.range.upperBound <= text.utf8.count, "the mistake is outside of the search")
  }
  guard let search = RecordQuery.text(forKeyOf: record) else { return }
  law((try? RecordQuery(parsing: search))?.matches(record, EventPayloads()) == true, "the key was not found")
}

/// The JSON of an event that someone has typed. If it is accepted, its protobuf can be decoded.
let eventEncoderFuzz = FuzzTarget(name: "event-encoder") { bytes in
  let types = EventRegistry.descriptors
  let name = "varve.access.v1.PrincipalAdded"
  guard let message = types.message(named: name) else { return law(false, "the message does not exist") }
  guard let json = try? JSONValue(parsing: String(decoding: bytes, as: UTF8.self)),
    let encoded = try? EventEncoder(types).encode(json, as: message)
  else { return }
  law((try? types.jsonUTF8Bytes(of: name, bytes: encoded.readable)) != nil, "the event cannot be decoded")
}
