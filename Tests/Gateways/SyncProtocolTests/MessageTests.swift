import CBOR
import CBORTestKit
import Core
import Protobuf
import Sync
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

  @Test func theNameOfAKeyShowsTheVersionOfTheClient() throws {
    let key = ByteBuffer(repeating: 7, count: 44)
    let changes: [(CBORValue, ClientVersion?)] = [
      (["id": "x", "expected_cursor": 0, "dek": .bytes(key)], .february),
      (["id": "x", "expected_cursor": 0, "wrapped_dek": .bytes(key)], .current),
      (["id": "x", "expected_cursor": 0, "dek": .bytes(key), "wrapped_dek": .bytes(key)], nil),
    ]
    for (item, version) in changes {
      let change = try PushCall.Change(decoding: item.encoded())
      #expect(change.dek == key && change.version == version)
      #expect(try roundTrip(change) == change)
    }
    let two: CBORValue = [
      "id": "x", "expected_cursor": 0, "dek": .bytes(key), "wrapped_dek": .bytes(hex("07")),
    ]
    #expect(throws: MalformedMessage.self) { try PushCall.Change(decoding: two.encoded()) }
  }

  /// Another server may be a betterbase-sync of either version, and its messages are relayed to clients of both.
  @Test(arguments: [("key_generation", "dek"), ("epoch", "wrapped_dek")])
  func messagesOfOtherServersGetBothNames(epoch: String, key: String) throws {
    func relayed<Message: SyncMessage>(_ type: Message.Type) throws -> [CBORValue?] {
      guard
        case .map(var fields) = [
          "space": "s", "id": "i", "record_id": "r", "prev": 0, "cursor": 1, "records": [],
        ] as CBORValue
      else { return [] }
      fields[.text(epoch)] = 3
      fields[.text(key)] = .bytes(hex("07"))
      var item = ByteBuffer()
      try Message(decoding: CBORValue.map(fields).encoded()).append(to: &item)
      guard case .map(let sent) = try CBORValue(decoding: item) else { return [] }
      return [sent["epoch"], sent["key_generation"], sent["wrapped_dek"], sent["dek"]]
    }
    let epochs: [CBORValue?] = [3, 3, .none, .none]
    #expect(try relayed(PullBegin.self) == epochs)
    #expect(try relayed(SubscribeResult.Space.self) == epochs)
    #expect(try relayed(RecordsNotification.self) == epochs)
    let keys: [CBORValue?] = [.none, .none, .bytes(hex("07")), .bytes(hex("07"))]
    #expect(try relayed(PulledRecord.self) == keys)
    #expect(try relayed(PulledFile.self) == keys)
    #expect(try relayed(FilesNotification.File.self) == keys)
  }

  @Test func theLongestListOfKeysFitsIntoAFrame() {
    let key = FileKey {
      $0.id = record
      $0.dek = ByteBuffer(repeating: 7, count: SyncLimits.wrappedKeyBytes)
      $0.cursor = SpaceCursor(.max)
    }
    func frameBytes(keys count: Int) -> Int {
      let result = ListFileKeysCall.Result { $0.keys = Array(repeating: key, count: count) }
      return ByteBuffer.response(id: String(repeating: "x", count: 1024), result).count
    }
    let keyBytes = frameBytes(keys: 2) - frameBytes(keys: 1)
    #expect(frameBytes(keys: 1) + keyBytes * SyncLimits.repeatedKeysMaximum <= SyncLimits.frameBytesMaximum)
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
