import CBOR
import CBORTestKit
import Core
import Protobuf
import SyncProtocol
import Testing

/// A message with all of its fields, which must also round-trip without the optional ones.
struct Sample: Sendable, CustomTestStringConvertible {
  let testDescription: String
  /// Encodes and decodes the message, and compares the result.
  let roundTrips: @Sendable () throws -> Bool

  init<Message: SyncMessage>(_ message: Message) {
    testDescription = "\(Message.self)"
    roundTrips = {
      try [message, Message()].allSatisfy { message in
        var item = ByteBuffer()
        message.append(to: &item)
        return try Message(decoding: item) == message
      }
    }
  }
}

/// An encoded call in the clients' format, and the expected result.
struct CallSample: Sendable, CustomTestStringConvertible {
  let testDescription: String
  let expected: ClientCall
  /// Fields that clients may encode as undefined.
  let optional: [String]
  let frame: ByteBuffer

  init<Call: SyncCall>(
    _ wrap: (Call) -> ClientCall, optional: [String] = [], _ fill: (inout Call) -> Void = { _ in }
  ) {
    let call = Call(fill)
    testDescription = "\(Call.method)"
    expected = wrap(call)
    self.optional = optional
    frame = .request(id: "rpc-1", call)
  }
}

enum Samples {
  private static let bytes = ByteBuffer([1, 2, 3] as [UInt8])
  private static let entry = MembershipEntry {
    $0.sequence = 2
    $0.previousHash = bytes
    $0.entryHash = bytes
    $0.payload = bytes
  }

  static let calls = [
    CallSample(ClientCall.subscribe),
    CallSample(ClientCall.push, optional: ["ucan", "epoch"]) { $0.changes = [.init { $0.id = "r" }] },
    CallSample(ClientCall.pull),
    CallSample(ClientCall.refreshToken),
    CallSample(ClientCall.createSpace) { $0.rootPublicKey = bytes },
    CallSample(ClientCall.appendMember, optional: ["ucan", "prev_hash", "kind"]) { $0.payload = bytes },
    CallSample(ClientCall.listMembers, optional: ["ucan", "since_seq"]),
    CallSample(ClientCall.revoke, optional: ["ucan"]),
    CallSample(ClientCall.createInvitation, optional: ["server"]),
    CallSample(ClientCall.listInvitations, optional: ["limit", "after"]),
    CallSample(ClientCall.getInvitation),
    CallSample(ClientCall.deleteInvitation),
    CallSample(ClientCall.beginEpoch, optional: ["ucan", "set_min_epoch", "set_min_key_generation"]),
    CallSample(ClientCall.completeEpoch, optional: ["ucan"]),
    CallSample(ClientCall.putKeyShares, optional: ["ucan"]) { $0.keys = [.init { $0.key = bytes }] },
    CallSample(ClientCall.getKeyShare, optional: ["ucan"]),
    CallSample(ClientCall.listRecordKeys, optional: ["ucan", "since"]),
    CallSample(ClientCall.rewrapRecordKeys, optional: ["ucan"]) { $0.keys = [.init { $0.dek = bytes }] },
    CallSample(ClientCall.listFileKeys, optional: ["ucan", "since"]),
    CallSample(ClientCall.rewrapFileKeys, optional: ["ucan"]) { $0.keys = [.init { $0.dek = bytes }] },
  ]

  static let messages = [
    Sample(
      SubscribeCall {
        $0.spaces = [
          .init {
            $0.since = 1547
            $0.ucan = "u"
            $0.token = "t"
            $0.presence = true
          }
        ]
      }),
    Sample(
      SubscribeResult {
        $0.spaces = [
          .init {
            $0.rewrapEpoch = 2
            $0.token = "t"
            $0.peers = [
              .init {
                $0.peer = "p"
                $0.data = bytes
              }
            ]
          },
          .init { $0.cursor = 9 },
        ]
        $0.errors = [.init { $0.error = .forbidden }]
      }),
    Sample(UnsubscribeNotification { $0.spaces = ["a", "b"] }),
    Sample(
      PushCall {
        $0.ucan = "u"
        $0.epoch = 2
        $0.changes = [
          .init {
            $0.id = "r"
            $0.blob = bytes
            $0.dek = bytes
          }, .init { $0.expectedCursor = 7 },
        ]
      }),
    Sample(
      PushResult {
        $0.isOK = true
        $0.cursor = 8
      }), Sample(PushResult { $0.error = .conflict }),
    Sample(
      PullCall {
        $0.spaces = [
          .init {
            $0.since = 5
            $0.ucan = "u"
          }
        ]
      }),
    Sample(PullResult { $0.chunks = 3 }),
    Sample(PullBegin { $0.rewrapEpoch = 2 }), Sample(PullCommit { $0.count = 1 }),
    Sample(
      PulledRecord {
        $0.space = "s"
        $0.record = SyncRecord {
          $0.blob = bytes
          $0.dek = bytes
        }
      }),
    Sample(PulledMembership { $0.entries = [entry] }),
    Sample(
      PulledFile {
        $0.size = 2_048_576
        $0.dek = bytes
        $0.isDeleted = true
      }),
    Sample(AuthenticationNotification { $0.token = "t" }), Sample(RefreshTokenCall { $0.token = "t" }),
    Sample(RefreshTokenCall.Result(refusal: "token identity mismatch")),
    Sample(
      RecordsNotification {
        $0.rewrapEpoch = 2
        $0.records = [.init { $0.blob = bytes }, .init { $0.isDeleted = true }]
      }),
    Sample(MembershipNotification { $0.entries = [entry, MembershipEntry()] }),
    Sample(
      FilesNotification {
        $0.files = [
          .init {
            $0.size = 1
            $0.dek = bytes
          }, .init { $0.isDeleted = true },
        ]
      }),
    Sample(RevocationNotification()), Sample(InvitationNotification()), Sample(EmptyResult()),
    Sample(
      AppendMemberCall {
        $0.ucan = "u"
        $0.previousHash = bytes
      }),
    Sample(
      AppendMemberCall.Result {
        $0.sequence = 11
        $0.metadataVersion = 9
      }),
    Sample(ListMembersCall { $0.since = 2 }),
    Sample(
      ListMembersCall.Result {
        $0.entries = [entry]
        $0.hasMore = true
      }),
    Sample(RevokeCall { $0.ucan = "u" }),
    Sample(CreateSpaceCall { $0.rootPublicKey = bytes }), Sample(CreateSpaceCall.Result()),
    Sample(BeginEpochCall { $0.setsMinimum = true }), Sample(BeginEpochCall.Result { $0.epoch = 2 }),
    Sample(CompleteEpochCall { $0.epoch = 2 }), Sample(ListRecordKeysCall { $0.since = 2 }),
    Sample(ListFileKeysCall { $0.since = 2 }), Sample(RecordKey { $0.cursor = 6 }),
    Sample(FileKey { $0.cursor = 8 }),
    Sample(
      ListRecordKeysCall.Result {
        $0.chunks = 1
        $0.keys = [RecordKey()]
      }),
    Sample(
      ListFileKeysCall.Result {
        $0.chunks = 1
        $0.keys = [FileKey()]
      }),
    Sample(RewrapRecordKeysCall { $0.keys = [RewrappedKey { $0.dek = bytes }] }),
    Sample(RewrapFileKeysCall { $0.keys = [RewrappedKey()] }), Sample(RewrapResult { $0.count = 4 }),
    Sample(CreateInvitationCall { $0.server = "peer.example.com" }),
    Sample(Invitation { $0.created = "now" }),
    Sample(
      ListInvitationsCall {
        $0.limit = 5
        $0.after = "i"
      }),
    Sample(ListInvitationsCall.Result { $0.invitations = [Invitation()] }),
    Sample(GetInvitationCall { $0.id = "i" }),
    Sample(DeleteInvitationCall { $0.id = "i" }), Sample(ForwardInvitationCall { $0.mailbox = "m" }),
    Sample(ForwardInvitationCall.Result { $0.isOK = true }),
    Sample(SetPresenceNotification { $0.data = bytes }),
    Sample(ClearPresenceNotification { $0.space = "s" }), Sample(SendEventNotification { $0.data = bytes }),
    Sample(PresenceNotification { $0.peer = "p" }), Sample(PresenceLeft { $0.peer = "p" }),
    Sample(EventNotification { $0.data = bytes }),
  ]
}

/// Decodes hexadecimal digits.
func hex(_ text: String) -> ByteBuffer {
  do {
    return try Hex.decode(text)
  } catch {
    preconditionFailure("not hex: \(error)")
  }
}

extension ByteBuffer {
  var hex: String { Hex.encode(readable) }

  init(repeating byte: UInt8, count: Int) {
    self.init()
    append(repeating: byte, count: count)
  }
}

/// The frame with its keys in the order of the clients: sorted, shorter ones first.
func sorted(_ frame: ByteBuffer) throws -> ByteBuffer {
  try CBORValue(decoding: frame).canonical.encoded()
}
