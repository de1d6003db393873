import CBOR
import CBORTestKit
import Core
import SyncProtocol
import Testing

@Suite("Calls of the sync protocol") struct CallTests {
  @Test(arguments: Samples.calls)
  func decodesCallsWithSortedKeysAndUndefined(sample: CallSample) throws {
    guard case .map(var frame) = try CBORValue(decoding: sample.frame),
      case .map(var parameters) = frame["params"]
    else {
      Issue.record("no map")
      return
    }
    for name in sample.optional {
      #expect(parameters[.text(name)] == nil)
      parameters[.text(name)] = .undefined
    }
    frame["params"] = .map(parameters)
    let sent = CBORValue.map(frame).canonical.encoded()
    guard case .request("rpc-1", let method, let item) = try Frame(decoding: sent) else {
      Issue.record("no request")
      return
    }
    #expect(try ClientCall(method: method, parameters: item) == sample.expected)
  }

  @Test(arguments: Samples.calls)
  func rejectsInvalidParameters(sample: CallSample) throws {
    let method = sample.testDescription
    let refusal = RPCError(.invalidParams, "invalid \(method) params")
    var items: [ByteBuffer?] = [nil, hex("f6"), hex("80")]
    // A list of invitations needs no parameters.
    if method != "invitation.list" { items += [hex("a0"), hex("a10101")] }
    for item in items {
      #expect(throws: refusal) { try ClientCall(method: method, parameters: item) }
    }
  }

  @Test func rejectsAPushWithAFieldThatWouldBeDropped() throws {
    func push(_ value: CBORValue) -> ByteBuffer {
      let push: CBORValue = ["space": "s", "changes": [["id": "x", "expected_cursor": 0, "nonce": value]]]
      return push.encoded()
    }
    let refusal = RPCError(.invalidParams, #"a change has the field "nonce", which this server cannot store"#)
    #expect(throws: refusal) { try ClientCall(method: "push", parameters: push(7)) }
    #expect(throws: refusal) { try PeerCall(method: "push", parameters: push(7)) }
    #expect(throws: Never.self) { try ClientCall(method: "push", parameters: push(.undefined)) }
  }

  @Test func rewrapCallsForFilesHaveTwoNames() throws {
    let list = hex("a16573706163656173")
    #expect(
      try ClientCall(method: "deks.getFiles", parameters: list)
        == ClientCall(method: "file.deks.get", parameters: list))
    let rewrap = hex("a265737061636561736464656b7380")
    #expect(
      try ClientCall(method: "deks.rewrapFiles", parameters: rewrap)
        == ClientCall(method: "file.deks.rewrap", parameters: rewrap))
  }

  @Test func rejectsUnknownMethods() throws {
    #expect(throws: RPCError(.methodNotFound, "unknown method: nope")) {
      try ClientCall(method: "nope", parameters: nil)
    }
    #expect(throws: RPCError(.methodNotFound, "unknown method: fed.invitation")) {
      try ClientCall(method: "fed.invitation", parameters: nil)
    }
    #expect(throws: RPCError(.methodNotFound, "unknown method: token.refresh")) {
      try PeerCall(method: "token.refresh", parameters: nil)
    }
    let invitation = hex("a26a6d61696c626f785f6964616d677061796c6f61646170")
    #expect(
      try PeerCall(method: "fed.invitation", parameters: invitation)
        == .forwardInvitation(
          .init {
            $0.mailbox = "m"
            $0.payload = "p"
          }))
    for method in ["subscribe", "pull"] {
      #expect(throws: Never.self) { try PeerCall(method: method, parameters: hex("a16673706163657380")) }
    }
  }

  @Test func ignoresUnknownAndMalformedNotifications() throws {
    #expect(ClientNotification(method: "nope", parameters: hex("a0")) == nil)
    #expect(ClientNotification(method: "presence.clear", parameters: hex("a0")) == nil)
    #expect(ClientNotification(method: "presence.clear", parameters: nil) == nil)
    #expect(ClientNotification(method: "sync", parameters: hex("a16573706163656173")) == nil)
    #expect(PeerNotification(method: "presence.clear", parameters: hex("a16573706163656173")) == nil)
  }

  @Test func decodesNotifications() throws {
    func parts(_ frame: ByteBuffer) throws -> (String, ByteBuffer?) {
      guard case .notification(let method, let parameters) = try Frame(decoding: frame) else {
        return ("", nil)
      }
      return (method, parameters)
    }
    func client<Notification: SyncNotification>(_ notification: Notification) throws -> ClientNotification? {
      let (method, parameters) = try parts(.notification(notification))
      return ClientNotification(method: method, parameters: parameters)
    }
    func peer<Notification: SyncNotification>(_ notification: Notification) throws -> PeerNotification? {
      let (method, parameters) = try parts(.notification(notification))
      return PeerNotification(method: method, parameters: parameters)
    }
    #expect(try client(UnsubscribeNotification()) == .unsubscribe(UnsubscribeNotification()))
    #expect(try client(SetPresenceNotification()) == .setPresence(SetPresenceNotification()))
    #expect(try client(ClearPresenceNotification()) == .clearPresence(ClearPresenceNotification()))
    #expect(try client(SendEventNotification()) == .sendEvent(SendEventNotification()))
    #expect(try peer(UnsubscribeNotification()) == .unsubscribe(UnsubscribeNotification()))
    #expect(try peer(RecordsNotification()) == .records(RecordsNotification()))
    #expect(try peer(MembershipNotification()) == .membership(MembershipNotification()))
    #expect(try peer(FilesNotification()) == .files(FilesNotification()))
    #expect(try peer(RevocationNotification()) == .revocation(RevocationNotification()))
  }
}
