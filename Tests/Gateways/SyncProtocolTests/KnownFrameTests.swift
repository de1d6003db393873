import Core
import SyncProtocol
import Testing

@Suite("Encoded frames of the sync protocol") struct KnownFrameTests {
  private let space = "11111111-1111-1111-1111-111111111111"
  private let record = "019400e8-7b5d-7000-8000-000000000001"

  @Test func encodesResponses() {
    let subscribed = SubscribeResult {
      $0.spaces = [
        .init {
          $0.id = space
          $0.cursor = 42
          $0.epoch = 3
          $0.keyGeneration = 3
          $0.rewrapEpoch = 2
        }
      ]
    }
    #expect(ByteBuffer.response(id: "rpc-1", subscribed).hex == KnownFrames.subscribeResult)
    let refused = SubscribeResult {
      $0.errors = [
        .init {
          $0.space = space
          $0.error = .forbidden
        }
      ]
    }
    #expect(ByteBuffer.response(id: "rpc-1", refused).hex == KnownFrames.subscribeRefusal)
    let pushed = PushResult {
      $0.isOK = true
      $0.cursor = 1
    }
    #expect(ByteBuffer.response(id: "rpc-2", pushed).hex == KnownFrames.pushResult)
    let conflict = PushResult { $0.error = .conflict }
    #expect(ByteBuffer.response(id: "rpc-3", conflict).hex == KnownFrames.pushConflict)
    #expect(ByteBuffer.response(id: "rpc-4", PullResult { $0.chunks = 3 }).hex == KnownFrames.pullResult)
    #expect(ByteBuffer.response(id: "r", EmptyResult()).hex == KnownFrames.emptyResult)
    #expect(ByteBuffer.response(id: "req-1", error: .unknownMethod("nope")).hex == KnownFrames.unknownMethod)
  }

  @Test func encodesPullChunks() {
    let begin = PullBegin {
      $0.space = space
      $0.cursor = 1
      $0.epoch = 1
      $0.keyGeneration = 1
    }
    #expect(ByteBuffer.chunk(id: "rpc-4", begin).hex == KnownFrames.pullBegin)
    var pulled = PulledRecord { $0.space = space }
    pulled.record.id = record
    pulled.record.blob = hex("010203")
    pulled.record.cursor = 1
    #expect(ByteBuffer.chunk(id: "rpc-4", pulled).hex == KnownFrames.pulledRecord)
    pulled.record.blob = nil
    pulled.record.cursor = 2
    pulled.record.isDeleted = true
    #expect(ByteBuffer.chunk(id: "rpc-4", pulled).hex == KnownFrames.pulledDeletion)
    let commit = PullCommit {
      $0.space = space
      $0.cursor = 1
      $0.count = 1
    }
    #expect(ByteBuffer.chunk(id: "rpc-4", commit).hex == KnownFrames.pullCommit)
  }

  @Test func encodesNotifications() {
    #expect(ByteBuffer.keepaliveFrame.hex == KnownFrames.keepalive)
    let records = RecordsNotification {
      $0.space = space
      $0.previous = 76
      $0.cursor = 77
      $0.records = [
        .init {
          $0.id = record
          $0.blob = hex("070809")
          $0.cursor = 77
        }
      ]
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
    push.changes = [
      .init {
        $0.id = record
        $0.blob = hex("010203")
      }
    ]
    #expect(try call(KnownFrames.push) == .push(push))
    #expect(try sorted(.request(id: "rpc-2", push)).hex == KnownFrames.push)
    push.changes = [
      .init {
        $0.id = record
        $0.expectedCursor = 1
      }
    ]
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
