import CBOR
import CBORTestKit
import Core
import Protobuf
import SyncProtocol
import Testing

@Suite("Messages of the sync protocol") struct MessageTests {
  private let record = "019400e8-7b5d-7000-8000-000000000001"

  /// Encodes and decodes a message.
  private func roundTrip<Message: SyncMessage>(_ message: Message) throws -> Message {
    var item = ByteBuffer()
    message.append(to: &item)
    return try Message(decoding: item)
  }

  @Test func recordsRoundTrip() throws {
    let everyByte = ByteBuffer(Array(0...255) as [UInt8])
    for blob in [nil, ByteBuffer(), everyByte] {
      for cursor in [0, 1, Int64.max] {
        let sent = SyncRecord {
          $0.id = record
          $0.blob = blob
          $0.cursor = SpaceCursor(cursor)
        }
        let read = try roundTrip(sent)
        #expect(read == sent && read.blob == blob && !read.isDeleted)
      }
    }
    let deleted = SyncRecord {
      $0.id = record
      $0.isDeleted = true
    }
    #expect(try roundTrip(deleted).isDeleted)
  }

  @Test func errorsRoundTrip() throws {
    let error = RPCError(.conflict, "space already exists")
    #expect(try roundTrip(error) == error)
    #expect(error.description == "conflict: space already exists")
  }

  @Test(arguments: Samples.messages)
  func messagesRoundTrip(sample: Sample) throws {
    #expect(try sample.roundTrips())
  }

  @Test func messageIsMapOfItsFields() throws {
    var item = ByteBuffer()
    PullCommit().append(to: &item)
    let members: CBORValue = ["space": "", "prev": 0, "cursor": 0, "count": 0]
    #expect(try CBORValue(decoding: item) == members)
  }

  @Test func changeWithoutContentIsDeletion() throws {
    for item: CBORValue in [
      ["id": "x", "expected_cursor": 5], ["id": "x", "blob": .null, "expected_cursor": 5, "dek": .undefined],
    ] {
      let change = try PushCall.Change(decoding: item.encoded())
      #expect(change.blob == nil && change.dek == nil && change.expectedCursor == 5)
    }
  }

  @Test func accessTokenAndPreviousHashAreOptional() throws {
    let push: CBORValue = ["space": "s", "changes": []]
    #expect(try PushCall(decoding: push.encoded()).ucan == nil)
    let hash = ByteBuffer(repeating: 7, count: 32)
    let append: CBORValue = [
      "space": "s", "expected_version": 0, "entry_hash": .bytes(hash), "payload": .bytes(hash),
    ]
    let call = try AppendMemberCall(decoding: append.encoded())
    #expect(call.ucan == nil && call.previousHash == nil && call.entryHash == hash)
  }

  @Test func decodesCursorsOfAnyNumberEncoding()
    throws
  {
    for (item, cursor): (String, Int64?) in [
      ("05", 5), ("1b0000000000000005", 5), ("fb4014000000000000", 5), ("fb4340000000000000", 1 << 53),
      ("f94580", nil),
      ("fb7ff0000000000000", nil), ("6135", nil), ("1bffffffffffffffff", nil),
    ] {
      let change = hex("a26269646178" + "6f65787065637465645f637572736f72" + item)
      let space = hex("a26269646178" + "6573696e6365" + item)
      if let cursor {
        #expect(try PushCall.Change(decoding: change).expectedCursor == SpaceCursor(cursor))
        #expect(try PullCall.Space(decoding: space).since == SpaceCursor(cursor))
      } else {
        #expect(throws: MalformedMessage.self) { try PushCall.Change(decoding: change) }
        #expect(throws: MalformedMessage.self) { try PullCall.Space(decoding: space) }
      }
    }
  }

  @Test func rejectsNumbersAndTextAsBytes() throws {
    let numbers: CBORValue = ["id": "x", "expected_cursor": 0, "blob": [1, 2, 3]]
    #expect(throws: MalformedMessage.self) { try PushCall.Change(decoding: numbers.encoded()) }
    let text: CBORValue = ["space": "x", "data": "text"]
    #expect(throws: MalformedMessage.self) { try SendEventNotification(decoding: text.encoded()) }
  }

  @Test func epochConflictHasCurrentAndOlderFields() throws {
    var item = ByteBuffer()
    BeginEpochCall.Result(conflictWith: 2, rewrapEpoch: 2).append(to: &item)
    let expected: CBORValue = [
      "error": "epoch_conflict", "current_epoch": 2, "rewrap_epoch": 2, "code": "conflict",
    ]
    #expect(try CBORValue(decoding: item) == expected)
    #expect(BeginEpochCall.Result(conflictWith: 1, rewrapEpoch: nil, tag: "conflict").error == "conflict")
  }
}
