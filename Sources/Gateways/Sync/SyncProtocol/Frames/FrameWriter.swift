import CBOR
public import Core

extension ByteBuffer {
  public static let keepaliveFrame = ByteBuffer([Frame.keepaliveByte])

  public static func request<Call: SyncCall>(id: String, _ call: Call) -> ByteBuffer {
    var frame = FrameWriter(.request, members: 4)
    frame.member("id", id)
    frame.member("method", Call.method)
    return frame.finish("params", call)
  }

  public static func response(id: String, _ result: some SyncMessage) -> ByteBuffer {
    var frame = FrameWriter(.response, members: 3)
    frame.member("id", id)
    return frame.finish("result", result)
  }

  public static func response(id: String, error: RPCError) -> ByteBuffer {
    var frame = FrameWriter(.response, members: 3)
    frame.member("id", id)
    return frame.finish("error", error)
  }

  public static func chunk<Chunk: SyncChunk>(id: String, _ data: Chunk) -> ByteBuffer {
    var frame = FrameWriter(.chunk, members: 4)
    frame.member("id", id)
    frame.member("name", Chunk.name)
    return frame.finish("data", data)
  }

  /// A chunk whose payload is encoded already.
  public static func chunk(id: String, name: String, data: ByteBuffer?) -> ByteBuffer {
    var frame = FrameWriter(.chunk, members: data == nil ? 3 : 4)
    frame.member("id", id)
    frame.member("name", name)
    return frame.finish("data", written: data)
  }

  public static func notification<Notification: SyncNotification>(_ notification: Notification) -> ByteBuffer
  {
    var frame = FrameWriter(.notification, members: 3)
    frame.member("method", Notification.method)
    return frame.finish("params", notification)
  }
}

/// Writes the CBOR map of a frame. Each item has its own `CBORWriter`, because payloads append themselves.
private struct FrameWriter {
  private var buffer = ByteBuffer(capacity: 256)

  init(_ type: FrameType, members: UInt8) {
    buffer.append(0xa0 | members)
    key("type")
    buffer.append(UInt8(truncatingIfNeeded: type.rawValue))
  }

  mutating func member(_ key: StaticString, _ value: String) {
    self.key(key)
    var writer = CBORWriter(appendingTo: &buffer)
    writer.write(value)
    writer.finish(into: &buffer)
  }

  mutating func member(_ key: StaticString, _ value: StaticString) {
    self.key(key)
    self.key(value)
  }

  consuming func finish(_ key: StaticString, _ payload: some SyncMessage) -> ByteBuffer {
    self.key(key)
    payload.append(to: &buffer)
    return buffer
  }

  consuming func finish(_ key: StaticString, written payload: ByteBuffer?) -> ByteBuffer {
    if let payload {
      self.key(key)
      buffer.append(payload)
    }
    return buffer
  }

  private mutating func key(_ text: StaticString) {
    var writer = CBORWriter(appendingTo: &buffer)
    writer.write(literal: text)
    writer.finish(into: &buffer)
  }
}
