package import Core
package import EventLog
package import Observability

extension Record {
  package static let actorHeader = "varve_actor"

  /// The value of a header as text.
  package func header(_ name: String) -> String? {
    headers.last { $0.key.hasSameBytes(as: name) }?.value?.text
  }

  /// Adds the headers that name the request which has caused this event.
  package mutating func add(_ provenance: Provenance) {
    if let trace = provenance.trace {
      headers.append(RecordHeader(key: TraceParent.headerName, value: ByteBuffer(trace.description)))
    }
    if let actor = provenance.actor {
      headers.append(RecordHeader(key: Self.actorHeader, value: ByteBuffer(actor)))
    }
  }
}

extension RecordView {
  package func header(_ name: String) -> ByteBuffer? {
    var headers = headers
    while let header = headers.next() {
      guard header.key.byteCount == name.utf8.count, header.name == name, let value = header.value else {
        continue
      }
      return ByteBuffer(copying: value)
    }
    return nil
  }
}
