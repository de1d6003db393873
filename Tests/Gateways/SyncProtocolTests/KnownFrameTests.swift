import Core
import SyncProtocol
import Testing

@Suite("Encoded frames of the sync protocol") struct KnownFrameTests {
  private let space = "11111111-1111-1111-1111-111111111111"
  private let record = "019400e8-7b5d-7000-8000-000000000001"

  @Test func encodesResponses() {
    let subscribed = SubscribeResult {
      $0.spaces = [.init { ($0.id, $0.cursor, $0.keyGeneration, $0.rewrapEpoch) = (space, 42, 3, 2) }]
    }
    #expect(ByteBuffer.response(id: "rpc-1", subscribed).hex == KnownFrames.subscribeResult)
    let refused = SubscribeResult { $0.errors = [.init { ($0.space, $0.error) = (space, .forbidden) }] }
    #expect(ByteBuffer.response(id: "rpc-1", refused).hex == KnownFrames.subscribeRefusal)
    let pushed = PushResult { ($0.isOK, $0.cursor) = (true, 1) }
    #expect(ByteBuffer.response(id: "rpc-2", pushed).hex == KnownFrames.pushResult)
    let conflict = PushResult { $0.error = .conflict }
    #expect(ByteBuffer.response(id: "rpc-3", conflict).hex == KnownFrames.pushConflict)
    #expect(ByteBuffer.response(id: "rpc-4", PullResult { $0.chunks = 3 }).hex == KnownFrames.pullResult)
    #expect(ByteBuffer.response(id: "r", EmptyResult()).hex == KnownFrames.emptyResult)
    #expect(ByteBuffer.response(id: "req-1", error: .unknownMethod("nope")).hex == KnownFrames.unknownMethod)
  }

  @Test func encodesPullChunks() {
    let begin = PullBegin { ($0.space, $0.cursor, $0.keyGeneration) = (space, 1, 1) }
    #expect(ByteBuffer.chunk(id: "rpc-4", begin).hex == KnownFrames.pullBegin)
    var pulled = PulledRecord { $0.space = space }
    (pulled.record.id, pulled.record.blob, pulled.record.cursor) = (record, hex("010203"), 1)
    #expect(ByteBuffer.chunk(id: "rpc-4", pulled).hex == KnownFrames.pulledRecord)
    (pulled.record.blob, pulled.record.cursor, pulled.record.isDeleted) = (nil, 2, true)
    #expect(ByteBuffer.chunk(id: "rpc-4", pulled).hex == KnownFrames.pulledDeletion)
    let commit = PullCommit { ($0.space, $0.cursor, $0.count) = (space, 1, 1) }
    #expect(ByteBuffer.chunk(id: "rpc-4", commit).hex == KnownFrames.pullCommit)
  }

  @Test func encodesNotifications() {
    #expect(ByteBuffer.keepaliveFrame.hex == KnownFrames.keepalive)
    let records = RecordsNotification {
      ($0.space, $0.previous, $0.cursor) = (space, 76, 77)
      $0.records = [.init { ($0.id, $0.blob, $0.cursor) = (record, hex("070809"), 77) }]
    }
    #expect(ByteBuffer.notification(records).hex == KnownFrames.records)
    #expect(ByteBuffer.notification(InvitationNotification()).hex == KnownFrames.invitation)
    #expect(
      ByteBuffer.notification(RevocationNotification { $0.space = space }).hex == KnownFrames.revocation)
  }

  /// The call in an encoded frame.
  private func call(_ frame: String) throws -> ClientCall {
    guard case .request(_, let method, let parameters) = try Frame(decoding: hex(frame)) else {
      throw RPCError(.badRequest, "no request")
    }
    return try ClientCall(method: method, parameters: parameters)
  }

  @Test func decodesClientFrames() throws {
    #expect(try AuthenticationNotification.token(in: hex(KnownFrames.authentication)) == "tok")
    let subscribe = SubscribeCall { $0.spaces = [.init { $0.id = space }] }
    #expect(try call(KnownFrames.subscribe) == .subscribe(subscribe))
    var push = PushCall { $0.space = space }
    push.changes = [.init { ($0.id, $0.blob) = (record, hex("010203")) }]
    #expect(try call(KnownFrames.push) == .push(push))
    #expect(try sorted(.request(id: "rpc-2", push)).hex == KnownFrames.push)
    push.changes = [.init { ($0.id, $0.expectedCursor) = (record, 1) }]
    #expect(try call(KnownFrames.pushDeletion) == .push(push))
  }

  @Test func decodesServerFrames() throws {
    func result<Call: SyncCall>(_ frame: String, of call: Call.Type) throws -> Call.Result {
      guard case .response(let response) = try Frame(decoding: hex(frame)) else {
        throw RPCError(.badRequest, "no response")
      }
      return try response.result(of: call)
    }
    let subscribed = try result(KnownFrames.subscribeResult, of: SubscribeCall.self)
    #expect(subscribed.spaces.first?.cursor == 42 && subscribed.errors == nil)
    #expect(try result(KnownFrames.pushConflict, of: PushCall.self) == PushResult { $0.error = .conflict })
    #expect(throws: RPCError.unknownMethod("nope")) {
      try result(KnownFrames.unknownMethod, of: PullCall.self)
    }
    #expect(throws: RPCError.self) { try result(KnownFrames.emptyResult, of: PullCall.self) }
    guard
      case .chunk("rpc-4", "pull.record", let data?) = try Frame(decoding: hex(KnownFrames.pulledDeletion))
    else { throw RPCError(.badRequest, "no chunk") }
    #expect(try PulledRecord(decoding: data).record.isDeleted)
  }
}
