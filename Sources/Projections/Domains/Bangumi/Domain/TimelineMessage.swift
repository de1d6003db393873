import Capture
import Core
import JSON

/// A user's action as a message for the topic `timeline`, in the JSON that Bangumi's own server sends.
struct TimelineMessage: Sendable {
  enum Action: Sendable {
    /// - Parameter id: of the collection.
    case collected(id: RowWrites.Value, CollectionChange)
    case clearedComment
    case progressed(CollectionChange)
    case marked(episode: Int64, state: Int64)
  }

  /// The number of the API among the sources of actions.
  private static let source: Int64 = 5

  private let action: Action
  private let subject: SubjectSummary
  private let requester: Requester

  init(_ action: Action, _ subject: SubjectSummary, _ requester: Requester) {
    self.action = action
    self.subject = subject
    self.requester = requester
  }

  /// - Parameter ids: those of the rows that the transaction has inserted.
  func encoded(with ids: [Int64]) -> RowWrites.QueuedMessage {
    var writer = JSONWriter()
    switch action {
    case .collected(let id, let change):
      begin("subject", in: &writer)
      writer.endObject()
      writer.begin("collect", ["id": id.number(ids), "type": change.type ?? 0, "rate": change.rate ?? 0])
      writer.key("comment")
      writer.string(change.comment ?? "")
    case .clearedComment: begin("clearComment", in: &writer)
    case .progressed(let change):
      begin("progressSubject", in: &writer)
      writer.numbers(["eps": subject.episodes, "volumes": subject.volumes])
      writer.endObject()
      writer.begin("collect", ["epsUpdate": change.episodes ?? 0, "volsUpdate": change.volumes ?? 0])
    case .marked(let episode, let state):
      begin("progressEpisode", in: &writer)
      writer.endObject()
      writer.begin("episode", ["id": episode, "status": state])
    }
    writer.endObject()
    writer.numbers(["createdAt": requester.time, "source": Self.source])
    writer.endObject()
    writer.endObject()
    return RowWrites.QueuedMessage(
      topic: "timeline", key: ByteBuffer("\(requester.user)"), value: Self.escaped(writer.finish()))
  }

  /// Writes the beginning of a message, up to the members that every subject has.
  private func begin(_ operation: String, in writer: inout JSONWriter) {
    writer.beginObject()
    writer.key("op")
    writer.string(operation)
    writer.begin("message", ["uid": requester.user])
    writer.begin("subject", ["id": subject.id, "type": subject.type])
  }

  /// Escapes the characters that Go's encoder escapes. In JSON, they occur in strings only.
  private static func escaped(_ json: ByteBuffer) -> ByteBuffer {
    let isPlain = json.withReadableBytes { bytes in
      bytes.allSatisfy { $0 != 0x3c && $0 != 0x3e && $0 != 0x26 && $0 != 0xe2 }
    }
    if isPlain { return json }
    let text = json.withReadableBytes { String(decoding: $0, as: UTF8.self) }
    let escapes: [Unicode.Scalar: String] = [
      "<": "\\u003c", ">": "\\u003e", "&": "\\u0026", "\u{2028}": "\\u2028", "\u{2029}": "\\u2029",
    ]
    return ByteBuffer(text.unicodeScalars.map { escapes[$0] ?? String($0) }.joined())
  }
}

extension JSONWriter {
  fileprivate mutating func numbers(_ members: KeyValuePairs<String, Int64>) {
    for (name, number) in members {
      key(name)
      integer(number)
    }
  }

  /// Begins an object, with its first members.
  fileprivate mutating func begin(_ name: String, _ members: KeyValuePairs<String, Int64>) {
    key(name)
    beginObject()
    numbers(members)
  }
}
