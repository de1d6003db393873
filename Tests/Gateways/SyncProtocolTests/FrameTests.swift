import CBOR
import CBORTestKit
import Core
import SyncProtocol
import Testing

@Suite("Frames of the sync protocol") struct FrameTests {
  private func frame(_ value: CBORValue) throws -> Frame { try Frame(decoding: value.encoded()) }

  @Test func emptyMessageClosesConnection() {
    #expect(throws: CloseReason(.protocolError, "empty binary frame")) { try Frame(decoding: ByteBuffer()) }
  }

  @Test(
    arguments: [
      "ffffff", "a5", "00", "80", "a0", "f6f6", "f7",
      // No method; a numeric id; a text as type; a duplicate key; bytes after the map; a key that is no text.
      "a2647479706500626964617a", "a3647479706500626964016d6574686f6461", "a1647479706561",
      "a1647479706561 30",
      "a2647479706503647479706503", "a164747970650300", "a2647479706503 0101",
    ])
  func invalidFrameClosesConnection(text: String) {
    let bytes = hex(text.filter { $0 != " " })
    #expect(throws: CloseReason(.protocolError, "invalid cbor frame")) { try Frame(decoding: bytes) }
  }

  @Test func reportsUnknownFrameType() throws {
    #expect(try frame(["type": 99]) == .unknown(type: 99))
    #expect(try frame(["type": -1, "method": "push"]) == .unknown(type: -1))
  }

  @Test func oneByteFrameIsKeepalive() throws {
    #expect(try Frame(decoding: hex("f6")) == .keepalive)
  }

  @Test func requestRequiresMethodOnly() throws {
    let empty = ByteBuffer([0xa0] as [UInt8])
    let parameters: CBORValue = [:]
    #expect(
      try frame(["type": 0, "id": "1", "method": "pull", "params": parameters])
        == .request(id: "1", method: "pull", parameters: empty))
    for id: CBORValue in ["", .null, .undefined] {
      #expect(
        try frame(["method": "x", "id": id, "type": 0]) == .request(id: "", method: "x", parameters: nil))
    }
    #expect(try frame(["type": 0, "method": "x"]) == .request(id: "", method: "x", parameters: nil))
  }

  @Test func notificationRequiresMethod() throws {
    #expect(
      try frame(["type": 2, "method": "x", "more": [1, 2]]) == .notification(method: "x", parameters: nil))
  }

  @Test func decodesIncompleteResponsesAndChunks() throws {
    guard case .response(let response) = try frame(["type": 1, "id": "9"]) else {
      Issue.record("no response")
      return
    }
    #expect(response.id == "9")
    #expect(throws: RPCError.self) { try response.result(of: PullCall.self) }
    #expect(try frame(["type": 3, "id": "9"]) == .chunk(id: "9", name: "", data: nil))
  }

  @Test func acceptsIndefiniteLengthsAndOtherNumberEncodings() throws {
    let open = hex("bf64747970651800666d6574686f6461786269647f6161ff66706172616d73bf6573706163656173ffff")
    #expect(
      try Frame(decoding: open) == .request(id: "a", method: "x", parameters: hex("bf6573706163656173ff")))
    #expect(try frame(["type": 2.0, "method": "x"]) == .notification(method: "x", parameters: nil))
    #expect(throws: CloseReason.invalidFrame) { try frame(["type": 2.5, "method": "x"]) }
  }

  @Test func limitsNestingAndLength() throws {
    func nested(_ depth: Int) -> CBORValue {
      ["type": 2, "method": "x", "params": (1..<depth).reduce([]) { value, _ in [value] }]
    }
    #expect(throws: Never.self) { try frame(nested(15)) }
    #expect(throws: CloseReason.invalidFrame) { try frame(nested(16)) }
    let long = SendEventNotification {
      $0.data = ByteBuffer(repeating: 0, count: SyncLimits.receivedFrameBytesMaximum)
    }
    #expect(throws: CloseReason.invalidFrame) { try Frame(decoding: .notification(long)) }
  }

  // MARK: First message

  @Test func readsTokenFromFirstMessage() throws {
    #expect(
      try AuthenticationNotification.token(in: .notification(AuthenticationNotification { $0.token = "t" }))
        == "t")
  }

  @Test(
    arguments: [
      ("", "empty auth frame"), ("ffffff", "invalid auth frame"), ("f6", "invalid auth frame"),
      (KnownFrames.push, "first frame must be an auth notification"),
      (KnownFrames.invitation, "first frame must be an auth notification"),
      ("a2647479706502666d6574686f646461757468", "invalid auth frame"),
      ("a3647479706502666d6574686f64646175746866706172616d73a0", "invalid auth frame"),
      ("a3647479706502666d6574686f64646175746866706172616d73a165746f6b656e60", "empty auth token"),
    ])
  func otherFirstMessageClosesConnectionWithReason(frame: String, reason: String) {
    #expect(throws: CloseReason(.authenticationFailed, reason)) {
      try AuthenticationNotification.token(in: hex(frame))
    }
  }

  @Test func closeReasonsMatchProtocol() {
    #expect(CloseReason.scopeRequired == CloseReason(.authenticationFailed, "sync scope required"))
    #expect(CloseReason.authenticationTimeout == CloseReason(.goingAway, "auth timeout"))
    #expect(CloseReason.textFrame == CloseReason(.protocolError, "expected binary rpc frame"))
    #expect(CloseReason.tooManyConnections == CloseReason(.tooManyConnections, "too many connections"))
    #expect(CloseCode.allCases.map(\.rawValue) == [1001] + Array(4000...4007))
  }
}
