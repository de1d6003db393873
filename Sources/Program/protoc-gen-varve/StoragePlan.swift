import Protobuf

/// Decides which nested messages are stored inline and which in a ProtobufBox. Inline storage saves an allocation but
/// enlarges the struct; recursive messages need a box.
enum StoragePlan {
  /// Larger messages are boxed.
  static let inlineBytesMaximum = 128

  /// Sets `isBoxed` on the fields of all messages of the schema.
  static func decide(for messages: [MessageType]) {
    var reachable: [ObjectIdentifier: Set<ObjectIdentifier>] = [:]
    for message in messages { reachable[ObjectIdentifier(message)] = reach(from: message) }
    for message in messages {
      for (field, nested) in inlineCandidates(message) {
        field.isBoxed = reachable[ObjectIdentifier(nested)]?.contains(ObjectIdentifier(message)) ?? false
      }
    }
    // No cycles remain, so sizes are finite. A boxed field takes one word.
    var sizes: [ObjectIdentifier: Int] = [:]
    for message in messages {
      for (field, nested) in inlineCandidates(message) where size(of: nested, &sizes) > inlineBytesMaximum {
        field.isBoxed = true
      }
    }
  }

  /// The fields with a single message: repeated fields and maps are never inline.
  private static func inlineCandidates(_ message: MessageType) -> [(Field, MessageType)] {
    message.fields.compactMap { field in
      guard case .message(let nested) = field.kind, field.descriptor.label != .repeated else { return nil }
      return (field, nested)
    }
  }

  /// The message itself and all messages stored in it, at any depth.
  private static func reach(from message: MessageType) -> Set<ObjectIdentifier> {
    var seen: Set<ObjectIdentifier> = []
    var left = [message]
    while let next = left.popLast() {
      if seen.insert(ObjectIdentifier(next)).inserted { left += inlineCandidates(next).map(\.1) }
    }
    return seen
  }

  /// The approximate size of the struct in bytes.
  private static func size(of message: MessageType, _ known: inout [ObjectIdentifier: Int]) -> Int {
    if let size = known[ObjectIdentifier(message)] { return size }
    var total = 8
    for oneof in message.oneofs {
      total += 8 + (oneof.members.map { size(of: $0, &known) }.max() ?? 0)
    }
    for field in message.fields where field.oneof == nil {
      total += size(of: field, &known) + (field.storedWithPresence ? 4 : 0)
    }
    known[ObjectIdentifier(message)] = total
    return total
  }

  private static func size(of field: Field, _ known: inout [ObjectIdentifier: Int]) -> Int {
    if field.descriptor.label == .repeated || field.isBoxed { return 8 }
    switch field.kind {
    case .scalar(let scalar): return scalar.inlineSize
    case .enumeration: return 9
    case .message(let nested):
      let inline = size(of: nested, &known)
      return inline > inlineBytesMaximum ? 8 : inline
    }
  }
}

extension Field {
  fileprivate var storedWithPresence: Bool {
    if case .optional = shape { true } else { false }
  }
}
