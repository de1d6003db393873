import Core
import Crypto
import SyncProtocol
import Testing

@Suite("Validation of sync requests") struct RuleTests {
  private let record = "019400e8-7b5d-7000-8000-000000000001"

  // MARK: Pushes

  private func refusal(_ changes: [PushCall.Change]) -> ErrorCode? {
    do throws(ErrorCode) {
      _ = try PushCall { $0.changes = changes }.recordIDs()
      return nil
    } catch {
      return error
    }
  }

  private func change(_ id: String, bytes: Int? = nil) -> PushCall.Change {
    PushCall.Change {
      $0.id = id
      $0.blob = bytes.map { ByteBuffer(repeating: 0, count: $0) }
    }
  }

  @Test(
    arguments: [
      ("019400e8-7b5d-7000-8000-000000000001", true), ("9b2e3c3a-1f0a-4f5e-8d3c-2b1a0f9e8d7c", true),
      ("91aea6a5-3055-5776-9d48-fadcaaf82a17", true), ("019400E8-7B5D-7000-8000-000000000001", true),
      ("invalid-id", false), ("", false), ("019400e87b5d70008000000000000001", false),
      ("019400e8-7b5d-7000-8000-00000000000", false), ("019400e8-7b5d-7000-8000-0000000000011", false),
    ])
  func recordIDsAreHyphenatedUUIDs(id: String, isID: Bool) {
    #expect(refusal([change(id)]) == (isID ? nil : .badRequest))
  }

  @Test func rejectsDuplicateRecordsInPush() {
    #expect(refusal([change(record), change(record.uppercased())]) == .badRequest)
    #expect(refusal([]) == nil)
  }

  @Test func limitsContentSize() {
    let limit = SyncLimits.blobBytesMaximum
    #expect(refusal([change(record, bytes: limit)]) == nil)
    #expect(refusal([change(record, bytes: limit + 1)]) == .payloadTooLarge)
    #expect(refusal([change("x"), change(record, bytes: limit + 1)]) == .badRequest)
    let blob = ByteBuffer(repeating: 0, count: limit)
    let changes = (0...SyncLimits.pushedBytesMaximum / limit).map { index in
      PushCall.Change {
        $0.id = UUID(high: 7, low: UInt64(index)).text()
        $0.blob = blob
      }
    }
    #expect(refusal(Array(changes.dropLast())) == nil)
    #expect(refusal(changes) == .payloadTooLarge)
  }

  @Test func limitsRecordsPerPush() {
    let changes = Array(repeating: change("x"), count: SyncLimits.pushedRecordsMaximum)
    #expect(refusal(changes) == .badRequest)
    #expect(refusal(changes + [change("x")]) == .payloadTooLarge)
  }

  @Test func wrappedKeyHasLengthAndEpoch() {
    func key(_ byte: UInt8, _ count: Int = 44) -> WrappedKey? {
      WrappedKey(ByteBuffer(repeating: byte, count: count))
    }
    #expect(key(1)?.epoch == 0x0101_0101 && key(0xff)?.epoch == -1 && key(1, 43) == nil && key(1, 45) == nil)
  }

  // MARK: Other requests

  @Test func limitsSpacesPerRequest() throws {
    let thousand = Array(repeating: SubscribeCall.Space(), count: 1000)
    #expect(throws: Never.self) { try SubscribeCall { $0.spaces = thousand }.check() }
    #expect(throws: RPCError(.badRequest, "too many spaces in subscribe request")) {
      try SubscribeCall { $0.spaces = thousand + [.init()] }.check()
    }
    #expect(throws: RPCError.self) {
      try PullCall { $0.spaces = Array(repeating: .init(), count: 1001) }.check()
    }
  }

  @Test func newSpaceRequiresIDAndCompressedKey() throws {
    let key = try P256.PrivateKey().publicKey
    var compressed = ByteBuffer()
    compressed.append(key.compressed)
    let good = CreateSpaceCall {
      $0.id = record
      $0.rootPublicKey = compressed
    }
    #expect(try good.checked().rootKey == key && good.checked().id.description == record)
    for id in ["", "x", "91aea6a5-3055-5776-9d48-fadcaaf82a17"] {
      var call = good
      call.id = id
      #expect(throws: RPCError(.badRequest, "invalid space id")) { try call.checked() }
    }
    var full = ByteBuffer()
    full.append(key.uncompressed)
    var other = [UInt8](compressed)
    other[0] = 4
    for bytes in [ByteBuffer(), full, ByteBuffer(other), ByteBuffer(repeating: 2, count: 32)] {
      var call = good
      call.rootPublicKey = bytes
      #expect(throws: RPCError(.badRequest, "invalid root public key")) { try call.checked() }
    }
  }

  @Test func membershipEntryRequiresPayloadHash() throws {
    let hash = hex("239f59ed55e737c77147cf55ad0c1b030b6d7ee748a7426952f9b852d5a935e5")
    var call = AppendMemberCall {
      $0.entryHash = hash
      $0.payload = ByteBuffer("payload")
    }
    #expect(throws: Never.self) { try call.check() }
    call.payload = ByteBuffer("Payload")
    #expect(throws: RPCError.self) { try call.check() }
    call.payload = ByteBuffer()
    #expect(throws: RPCError(.badRequest, "missing payload")) { try call.check() }
    call.entryHash = ByteBuffer("short")
    #expect(throws: RPCError.self) { try call.check() }
  }

  @Test func rejectsInvalidSpaceIDs() {
    #expect(throws: RPCError(.badRequest, "invalid space id")) { try SpaceID(parameter: "not-a-space") }
    #expect(throws: RPCError(.badRequest, "invalid ucan cid")) { try RevokeCall().checkedSpace() }
    #expect(throws: RPCError.invalidSpaceID) { try RevokeCall { $0.tokenID = "c" }.checkedSpace() }
  }

  @Test func invitationRequiresMailboxAndShortPayload() {
    func refusal(_ mailbox: String, _ payload: String) -> RPCError? {
      do throws(RPCError) {
        try CreateInvitationCall {
          $0.mailbox = mailbox
          $0.payload = payload
        }.check()
        try ForwardInvitationCall {
          $0.mailbox = mailbox
          $0.payload = payload
        }.check()
        return nil
      } catch {
        return error
      }
    }
    let mailbox = "d8fda6ab8e9a558bc370af92204c413b9c3cea58fecad8dba284d8c0faed3c07"
    let longest = String(repeating: "x", count: SyncLimits.invitationBytesMaximum)
    #expect(refusal(mailbox, longest) == nil)
    #expect(refusal("", "p") == RPCError(.badRequest, "missing mailbox_id"))
    for wrong in ["short", mailbox.uppercased(), mailbox + "0", String(repeating: "é", count: 32)] {
      #expect(refusal(wrong, "p")?.code == .badRequest)
    }
    #expect(refusal(mailbox, "") == RPCError(.badRequest, "missing payload"))
    #expect(refusal(mailbox, "a\0b") == RPCError(.badRequest, "invalid payload"))
    #expect(refusal(mailbox, longest + "x")?.code == .payloadTooLarge)
  }

  @Test func rewrapRequiresUUIDsAndKeysOf44Bytes() throws {
    let dek = ByteBuffer(repeating: 0, count: 44)
    func refusal(_ id: String, _ dek: ByteBuffer) -> [ErrorCode?] {
      let keys = [
        RewrappedKey {
          $0.id = id
          $0.dek = dek
        }
      ]
      return [
        code { () throws(RPCError) in _ = try RewrapRecordKeysCall { $0.keys = keys }.checkedKeys() },
        code { () throws(RPCError) in _ = try RewrapFileKeysCall { $0.keys = keys }.checkedKeys() },
      ]
    }
    for id in [UUID.zero.text(), UUID.max.text(), record.uppercased()] {
      #expect(refusal(id, dek) == [nil, nil])
    }
    for id in ["", "abc", "not-a-valid-uuid"] { #expect(refusal(id, dek) == [.badRequest, .badRequest]) }
    #expect(refusal(record, ByteBuffer(repeating: 0, count: 12)) == [.badRequest, .badRequest])
  }

  private func code(_ body: () throws(RPCError) -> Void) -> ErrorCode? {
    do throws(RPCError) {
      try body()
      return nil
    } catch {
      return error.code
    }
  }

  @Test func limitsPresenceAndEventSize() {
    func data(_ count: Int) -> ByteBuffer { ByteBuffer(repeating: 0, count: count) }
    #expect(
      SetPresenceNotification {
        $0.space = "s"
        $0.data = data(1024)
      }.isAcceptable)
    #expect(
      !SetPresenceNotification {
        $0.space = "s"
        $0.data = data(1025)
      }.isAcceptable)
    #expect(!SetPresenceNotification().isAcceptable)
    #expect(
      SendEventNotification {
        $0.space = "s"
        $0.data = data(4096)
      }.isAcceptable)
    #expect(
      !SendEventNotification {
        $0.space = "s"
        $0.data = data(4097)
      }.isAcceptable)
  }

  @Test func invitationPageSizeHasDefaultAndLimit() {
    #expect(
      [nil, 0, -1, 1, 200, 201].map { SyncLimits.invitations(asked: $0) } == [50, 50, 50, 1, 200, 200])
  }

  @Test func reportsInvalidUploadFields()
    throws
  {
    let key = Base64.standard.encode(ByteBuffer(repeating: 1, count: 44).readable)
    let upload = try FileUpload(recordID: record, wrappedKey: key, contentLength: "104857600")
    #expect(upload.recordID.text() == record && upload.size == 100 << 20 && upload.key.epoch == 0x0101_0101)
    let short = Base64.standard.encode(ByteBuffer(repeating: 1, count: 43).readable)
    let mistakes: [(String?, String?, String?, Int, String)] = [
      (nil, nil, nil, 400, "X-Record-ID header required"),
      ("r", nil, nil, 400, "X-Record-ID must be a valid UUID"),
      (record, nil, nil, 400, "X-Wrapped-DEK header required"),
      (record, "!", nil, 400, "X-Wrapped-DEK must be valid base64"),
      (record, short, nil, 400, "the key in X-Wrapped-DEK is not 44 bytes long"),
      (record, key, nil, 411, "Content-Length required"),
      (record, key, "", 400, "invalid Content-Length header"),
      (record, key, "+5", 400, "invalid Content-Length header"),
      (record, key, "99999999999999999999", 400, "invalid Content-Length header"),
      (record, key, "104857601", 413, "file exceeds 100 MB limit"),
    ]
    for (id, key, length, status, words) in mistakes {
      #expect(throws: FileUploadError(status, words)) {
        try FileUpload(recordID: id, wrappedKey: key, contentLength: length)
      }
    }
  }
}

@Suite("Space ids") struct SpaceIDTests {
  @Test func namespaceIsVersion5UUIDOfDomain() {
    #expect(SpaceNamespace.betterbase.uuid.text() == "c8362c28-0504-5522-9ba6-6e7ed1d76153")
    #expect(SpaceNamespace.less.uuid.text() == "d645a70c-a29d-5167-9f86-6205c732f3ba")
    #expect(SpaceNamespace.betterbase.uuid.version == 5)
  }

  @Test(
    arguments: [
      (
        "betterbase.dev", "https://accounts.betterbase.dev", "user-1", "11111111-1111-1111-1111-111111111111",
        "da29e793-3f05-51c3-9f72-63cc953f9c05"
      ),
      (
        "betterbase.dev", "https://accounts.example.com", "user-123", "client-abc",
        "91aea6a5-3055-5776-9d48-fadcaaf82a17"
      ),
      (
        "betterbase.dev", "https://accounts.example.com/", "user-123", "client-abc",
        "2e2dcb2e-b3ed-54fd-a05c-5d3bb59dff17"
      ),
      ("betterbase.dev", "issuerA", "user", "client", "1915a239-83e9-5d82-b619-27445ebb1bb4"),
      ("betterbase.dev", "issuer", "Auser", "client", "db3b95c0-36d6-5ab9-90e4-f996619b780c"),
      (
        "less.so", "https://accounts.less.so", "user-1", "11111111-1111-1111-1111-111111111111",
        "cf78fa75-e714-5073-8972-126a66255b39"
      ),
      (
        "less.so", "https://accounts.example.com", "user-123", "client-abc",
        "25243090-ff38-5731-8606-819c4ab5a412"
      ),
    ])
  func derivesPersonalSpaceID(domain: String, issuer: String, user: String, client: String, id: String) {
    let space = SpaceNamespace(domain: domain).personalSpace(issuer: issuer, user: user, client: client)
    #expect(space.description == id && space.isDerived)
  }

  @Test func idDependsOnEachPart() {
    let parts = [
      ["i", "u", "c"], ["x", "u", "c"], ["i", "x", "c"], ["i", "u", "x"], ["iu", "", "c"], ["i", "uc", ""],
    ]
    let ids = Set(
      parts.map { SpaceNamespace.betterbase.personalSpace(issuer: $0[0], user: $0[1], client: $0[2]) })
    #expect(ids.count == parts.count)
  }

  @Test func derivesSpaceIDOfPeer() {
    #expect(SpaceID(ofPeer: "peer.example.com").description == "d01b5632-a05c-5859-85af-01b290925014")
  }

  @Test(
    arguments: [
      "91aea6a5-3055-5776-9d48-fadcaaf82a17", "91AEA6A5-3055-5776-9D48-FADCAAF82A17",
      "91aea6a5305557769d48fadcaaf82a17", "{91aea6a5-3055-5776-9d48-fadcaaf82a17}",
      "urn:uuid:91aea6a5-3055-5776-9d48-fadcaaf82a17",
    ])
  func parsesUUIDForms(text: String) throws {
    #expect(try SpaceID(parsing: text).description == "91aea6a5-3055-5776-9d48-fadcaaf82a17")
  }

  @Test(
    arguments: [
      "", "not-a-space", "91aea6a5-3055-5776-9d48-fadcaaf82a1", "{91aea6a5-3055-5776-9d48-fadcaaf82a17",
      "{91aea6a5305557769d48fadcaaf82a17}", " 91aea6a5-3055-5776-9d48-fadcaaf82a17",
      "91aea6a530555776-9d48fadcaaf82a17",
      "urn:uuid:91aea6a5305557769d48fadcaaf82a17", "urn-uuid-91aea6a5-3055-5776-9d48-fadcaaf82a17",
    ])
  func rejectsInvalidIDs(text: String) {
    #expect(throws: TextError.self) { try SpaceID(parsing: text) }
  }
}
