import Core
import Testing

@testable import WebSocket

@Suite struct MessageDecoderTests {
  /// The events of `bytes`, received in pieces of `piece` bytes.
  static func events(
    _ bytes: ByteBuffer, piece: Int, from sender: WebSocketRole = .client,
    limits: WebSocketLimits = WebSocketLimits()
  ) -> Result<[WebSocketEvent], WebSocketError> {
    var decoder = MessageDecoder(from: sender, limits: limits)
    var input = ByteBuffer()
    var rest = bytes
    var events: [WebSocketEvent] = []
    do throws(WebSocketError) {
      while !rest.isEmpty {
        input.append(rest.split(min(piece, rest.count)))
        while let event = try decoder.next(from: &input) { events.append(event) }
      }
    } catch {
      return .failure(error)
    }
    return .success(events)
  }

  static func outcomes(
    _ bytes: ByteBuffer, from sender: WebSocketRole = .client, limits: WebSocketLimits = WebSocketLimits()
  ) -> [Result<[WebSocketEvent], WebSocketError>] {
    [1, 2, 3, 7, 1 << 20].map { events(bytes, piece: $0, from: sender, limits: limits) }
  }

  static func text(_ text: String) -> WebSocketEvent { .message(.text(text)) }

  @Test func acceptsControlFramesBetweenFragments() {
    let bytes = ByteBuffer.frames(
      from: .client,
      [
        (.text, Array("fra".utf8), false), (.ping, [1, 2], true), (.continuation, [], false),
        (.pong, [], true), (.continuation, Array("gment".utf8), true), (.binary, [0, 255], true),
        (.close, [0x03, 0xe8] + Array("bye".utf8), true), (.text, Array("late".utf8), true),
      ])
    for outcome in Self.outcomes(bytes) {
      #expect(
        outcome
          == .success([
            .ping(ByteBuffer([1, 2])), .pong(ByteBuffer()), Self.text("fragment"),
            .message(.binary(ByteBuffer([0, 255]))), .close(CloseFrame(.normal, "bye")),
          ]))
    }
  }

  /// Invalid sequences of valid frames.
  static let refused: [(name: String, frames: [(Opcode, [UInt8], Bool)], error: WebSocketError)] = [
    ("a stray continuation", [(.continuation, [], true)], .violation(.strayContinuation)),
    (
      "a continuation after the end", [(.text, [], true), (.continuation, [], true)],
      .violation(.strayContinuation)
    ),
    ("a text in a text", [(.text, [], false), (.text, [], true)], .violation(.messageInMessage)),
    (
      "a binary in a text, after a ping", [(.text, [], false), (.ping, [], true), (.binary, [], true)],
      .violation(.messageInMessage)
    ),
    ("half a close code", [(.close, [3], true)], .violation(.closeWithoutCode)),
    ("a reason that is no UTF-8", [(.close, [0x03, 0xe8, 0xc0], true)], .invalidText),
    ("a reason that ends in a character", [(.close, [0x03, 0xe8, 0xe2, 0x82], true)], .invalidText),
    ("a text that is no UTF-8", [(.text, [0xff], true)], .invalidText),
    ("a text that ends in a character", [(.text, [0xe2, 0x82], true)], .invalidText),
    (
      "a text that goes wrong in its second frame", [(.text, [0xe2], false), (.continuation, [0x28], false)],
      .invalidText
    ),
  ]

  @Test(arguments: refused.indices) func refusesInvalidSequences(_ index: Int) {
    let (name, frames, error) = Self.refused[index]
    for sender in [WebSocketRole.client, .server] {
      let bytes = ByteBuffer.frames(from: sender, frames.map { ($0.0, $0.1, $0.2) })
      for outcome in Self.outcomes(bytes, from: sender) {
        #expect(outcome == .failure(error), "\(name)")
      }
    }
  }

  @Test func refusesInvalidTextBeforeEndOfFrame() throws {
    var bytes = ByteBuffer()
    FrameHeader(opcode: .text, payloadCount: 100_000).write(to: &bytes)
    bytes.append(contentsOf: [0x61, 0xff])
    #expect(Self.events(bytes, piece: 1000, from: .server) == .failure(.invalidText))
  }

  @Test func acceptsSendableCloseCodes() {
    var wrong: [UInt16] = []
    for code in UInt16.min...UInt16.max {
      let isSendable =
        (1000...1003).contains(code) || (1007...1014).contains(code) || (3000...4999).contains(code)
      let bytes = ByteBuffer.frames(
        from: .server, [(.close, [UInt8(code >> 8), UInt8(truncatingIfNeeded: code)], true)])
      let expected: Result<[WebSocketEvent], WebSocketError> =
        isSendable
        ? .success([.close(CloseFrame(CloseCode(rawValue: code)))]) : .failure(.violation(.closeCode))
      if Self.events(bytes, piece: 10, from: .server) != expected { wrong.append(code) }
    }
    #expect(wrong.isEmpty)
  }

  @Test func emptyCloseHasNoCode() {
    let bytes = ByteBuffer.frames(from: .server, [(.close, [], true)])
    #expect(Self.events(bytes, piece: 1, from: .server) == .success([.close(.empty)]))
  }

  // MARK: Limits

  @Test func limitsFrameSize() {
    var limits = WebSocketLimits()
    limits.frameBytesMaximum = 300
    let fits = [UInt8](repeating: 1, count: 300)
    let bytes = ByteBuffer.frames(from: .client, [(.binary, fits, false), (.continuation, fits, true)])
    for outcome in Self.outcomes(bytes, limits: limits) {
      #expect(outcome == .success([.message(.binary(ByteBuffer(fits + fits)))]))
    }
    // Refused by its header alone.
    var header = ByteBuffer()
    FrameHeader(opcode: .binary, payloadCount: 301).write(to: &header)
    #expect(
      Self.events(header, piece: 99, from: .server, limits: limits)
        == .failure(.frameTooLarge(bytesMaximum: 300)))
  }

  @Test func limitsMessageSize() {
    var limits = WebSocketLimits()
    limits.messageBytesMaximum = 10
    let five: [UInt8] = [1, 2, 3, 4, 5]
    let fits = ByteBuffer.frames(
      from: .client, [(.binary, five, false), (.continuation, five, false), (.continuation, [], true)])
    for outcome in Self.outcomes(fits, limits: limits) {
      #expect(outcome == .success([.message(.binary(ByteBuffer(five + five)))]))
    }
    let exceeds = ByteBuffer.frames(
      from: .client, [(.binary, five, false), (.continuation, five, false), (.continuation, [6], true)])
    for outcome in Self.outcomes(exceeds, limits: limits) {
      #expect(outcome == .failure(.messageTooLarge(bytesMaximum: 10)))
    }
  }

  @Test func limitsFragments() {
    var limits = WebSocketLimits()
    limits.fragmentsMaximum = 3
    let three = ByteBuffer.frames(
      from: .client, [(.text, [], false), (.continuation, [], false), (.continuation, [], true)])
    for outcome in Self.outcomes(three, limits: limits) { #expect(outcome == .success([Self.text("")])) }
    let endless = ByteBuffer.frames(
      from: .client,
      [
        (.text, [], false), (.continuation, [], false), (.continuation, [], false),
        (.continuation, [], false),
      ]
    )
    for outcome in Self.outcomes(endless, limits: limits) {
      #expect(outcome == .failure(.tooManyFragments(maximum: 3)))
    }
  }

  @Test func doesNotAllocateAnnouncedLength() throws {
    var limits = WebSocketLimits()
    limits.frameBytesMaximum = .max
    limits.messageBytesMaximum = .max
    var bytes = ByteBuffer()
    FrameHeader(opcode: .binary, payloadCount: 1 << 50).write(to: &bytes)
    bytes.append(contentsOf: [1, 2, 3])
    #expect(Self.events(bytes, piece: 1, from: .server, limits: limits) == .success([]))
  }

  @Test func messagesAreIndependentOfInputBuffer() throws {
    var decoder = MessageDecoder(from: .server, limits: WebSocketLimits())
    var kept: [WebSocketMessage] = []
    for number in 0..<100 {
      var input = ByteBuffer.frames(from: .server, [(.text, Array("message \(number)".utf8), true)])
      guard case .message(let message)? = try decoder.next(from: &input) else {
        Issue.record("there is a message")
        return
      }
      kept.append(message)
    }
    #expect(kept.map(\.text) == (0..<100).map { "message \($0)" })
  }
}

@Suite("UTF-8 validation") struct UTF8ValidatorTests {
  /// Invalid UTF-8 with the offset of the first invalid byte.
  static let wrong: [(bytes: [UInt8], at: Int)] = [
    ([0x80], 0), ([0xbf], 0), ([0xc0], 0), ([0xc1], 0), ([0xf5], 0), ([0xff], 0), ([0xfe], 0),
    ([0xe0, 0x80], 1), ([0xe0, 0x9f], 1), ([0xed, 0xa0], 1), ([0xed, 0xbf], 1), ([0xf0, 0x80], 1),
    ([0xf0, 0x8f], 1), ([0xf4, 0x90], 1), ([0xc2, 0x41], 1), ([0xe2, 0x82, 0x41], 2),
    ([0xf0, 0x9f, 0x98, 0xc0], 3), (Array("12345678".utf8) + [0xff], 8),
    (Array("κόσμε".utf8) + [0xf4, 0x90, 0x80, 0x80], 11), (Array("1234567".utf8) + [0xc3, 0x28], 8),
  ]

  @Test(arguments: wrong) func refusesFirstInvalidByte(_ bytes: [UInt8], at: Int) {
    var validator = UTF8Validator()
    for (index, byte) in bytes.enumerated() where index <= at {
      let accepted = [byte].withUnsafeBytes { validator.accept($0) }
      #expect(accepted == (index < at), "byte \(index)")
    }
    var whole = UTF8Validator()
    let accepted = bytes.withUnsafeBytes { whole.accept($0) }
    #expect(!accepted)
  }

  @Test func acceptsScalarsWithAnySplit() {
    var wrong: [(Unicode.Scalar, cut: Int)] = []
    for value in stride(from: UInt32(0), through: 0x10ffff, by: 97) {
      guard let scalar = Unicode.Scalar(value) else { continue }
      let bytes = Array("a\(Character(scalar))b".utf8)
      for cut in 0...bytes.count {
        var validator = UTF8Validator()
        let first = bytes[..<cut].withUnsafeBytes { validator.accept($0) }
        let isBoundary = String(validating: bytes[..<cut], as: UTF8.self) != nil
        if !first || validator.isComplete != isBoundary { wrong.append((scalar, cut)) }
        let second = bytes[cut...].withUnsafeBytes { validator.accept($0) }
        if !second || !validator.isComplete { wrong.append((scalar, cut)) }
      }
    }
    #expect(wrong.isEmpty)
  }

  @Test func matchesStandardLibraryOnBytePairs() {
    var disagreements: [[UInt8]] = []
    for first in UInt8.min...UInt8.max {
      for second in UInt8.min...UInt8.max {
        let bytes = [first, second]
        var validator = UTF8Validator()
        let accepted = bytes.withUnsafeBytes { validator.accept($0) } && validator.isComplete
        if accepted != (String(validating: bytes, as: UTF8.self) != nil) { disagreements.append(bytes) }
      }
    }
    #expect(disagreements.isEmpty)
  }
}
