package import Core
import Crypto
import Database
import EventLog
import Projections
import Publishing

/// The proof that a request with an idempotency key was appended. Each of the request's records has it as a header, so it is
/// exactly as durable as the events, and outlasts the erasure of some of them.
package struct Receipt: Equatable, Sendable {
  static let header = "varve_request"
  private static let digestLength = 32

  /// A digest of the projection's salt and the idempotency key.
  let id: String
  /// A digest of the events.
  let content: String
  var versions: [Int64] = []

  /// Nil for a request without an idempotency key.
  init?(of request: AppendRequest, salt: String) {
    guard let key = request.idempotencyKey else { return nil }
    id = Self.digest([ByteBuffer(salt), ByteBuffer(key)])
    // The salt keeps the digest from confirming a guess at an erased event.
    var parts: [ByteBuffer?] = [ByteBuffer(salt), ByteBuffer(key), ByteBuffer(request.topic)]
    for event in request.events { parts += [event.key, event.type.map { ByteBuffer($0) }, event.value] }
    content = Self.digest(parts)
  }

  /// Any writer of an unguarded topic may have set the header.
  package init?(parsing header: ByteBuffer) {
    guard header.count <= 32 * AppendRequest.eventsMaximum else { return nil }
    let words = header.utf8Text.utf8.split(separator: UInt8(ascii: " ")).map { String(Substring($0)) }
    guard words.count >= 2, words[..<2].allSatisfy({ $0.utf8.count == Self.digestLength }) else { return nil }
    id = words[0]
    content = words[1]
    versions = words[2...].compactMap { Int64($0) }
  }

  init?(in record: borrowing RecordView) {
    guard let header = record.header(Self.header) else { return nil }
    self.init(parsing: header)
  }

  package var bytes: ByteBuffer {
    ByteBuffer(([id, content] + versions.map { String($0) }).joined(separator: " "))
  }

  /// Returns the receipt as the tables store it: with a further line for each event, if any event has decided values.
  func stored(withDecided decided: [ByteBuffer]?) -> ByteBuffer {
    var stored = bytes
    for values in decided ?? [] {
      stored.append(UInt8(ascii: "\n"))
      stored.append(values)
    }
    return stored
  }

  package static func parse(stored: ByteBuffer) -> (receipt: Receipt, decided: [ByteBuffer]?)? {
    let lines = stored.withReadableBytes { $0.split(separator: UInt8(ascii: "\n")).map { ByteBuffer($0) } }
    guard let receipt = lines.first.flatMap({ Receipt(parsing: $0) }) else { return nil }
    return (receipt, lines.count > 1 ? Array(lines.dropFirst()) : nil)
  }

  static func digest(_ parts: [ByteBuffer?]) -> String {
    var bytes = ByteBuffer(capacity: 256)
    for part in parts {
      bytes.append(bigEndian: Int32(part?.count ?? -1))
      if let part { bytes.append(part.readable) }
    }
    return String(Substring(SHA256.hash(bytes).description.utf8.prefix(digestLength)))
  }
}

extension [Int: ByteBuffer] {
  /// The decided values of a request's events, given their headers; nil if no event has decided values.
  func decided(of events: Range<Int>) -> [ByteBuffer]? {
    guard !isEmpty, events.contains(where: { self[$0] != nil }) else { return nil }
    return events.map { self[$0] ?? ByteBuffer("{}") }
  }
}

extension DecodedEvents {
  /// Stores the versions of a guarded topic's events and the receipts, and deletes the receipts that have expired.
  func index(_ range: Range<Int>, at now: Int64, in tables: Tables) async throws(DatabaseError) {
    if keys.isEmpty && receipts.isEmpty { return }
    var last: EventPosition?
    for index in range {
      if !keys.isEmpty, let (history, version) = keys[index] {
        try history.add(events[index].offset, version: version, to: tables.writer)
      }
      if let (receipt, time) = receipts[index] {
        // Neither a wrong clock nor a wrong timestamp alone can make receipts expire.
        let position = EventPosition(
          partition: partitions[events[index].partition].index, offset: events[index].offset,
          time: min(time, now))
        let reply = receipt.stored(
          withDecided: decided.decided(of: index + 1 - receipt.versions.count..<index + 1))
        try EngineTables.write(.reply(reply, to: ByteBuffer(receipt.id), position), tables.writer)
        last = position
      }
      if tables.writer.isFull { try await tables.flushIfFull() }
    }
    if let last { try EngineTables.write(.pruning(last), tables.writer) }
  }
}
