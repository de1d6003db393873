import Core
import Database
import DomainTestKit
import EventLog
import Projections
import Sync
import Testing

@Suite("Space imports") struct SpaceImportTests {
  private static let parts: [ImportedSpacePart] = {
    let key = WrappedKey.test(2).bytes
    var state = ImportedSpaceState()
    state.cursor = 9
    state.keyGeneration = 3
    state.minimumKeyGeneration = 2
    state.isRewrapping = true
    state.homeServer = "home.example.com"
    return [
      .beginning(client: "app", rootKey: .test),
      .records([
        StoredRecord(.test(1), at: 2, ByteBuffer("x"), key: key),
        StoredRecord(.test(2), at: 2, nil, key: nil),
        StoredRecord(.test(3), at: 7, ByteBuffer(), key: nil),
      ]),
      .members([
        StoredMember(1, at: 3, after: nil, SpaceChange.hash(of: 1), ByteBuffer("m1")),
        StoredMember(2, at: 5, after: SpaceChange.hash(of: 1), SpaceChange.hash(of: 2), ByteBuffer("m2")),
      ]),
      .files([
        StoredFile(.test(1), of: .test(1), at: 4, size: 10, key: key),
        StoredFile(.test(2), of: .test(2), at: 6, size: 0, key: nil),
      ]),
      .revocations([UCANIdentifier(of: "one"), UCANIdentifier(of: "two")]),
      .keyShares(epoch: 3, [KeyShare(for: "anna", key)]),
      .end(state),
    ]
  }()

  @Test(arguments: StoreKind.tested)
  func interruptedImportContinuesWithoutLoss(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      // The import is interrupted before each part, and restarted.
      for end in Self.parts.indices {
        for part in Self.parts[...end] { try await sync.submit(.importPart(.one, part)) }
        if end == Self.parts.count - 1 { break }
        #expect(try await sync.space().isBeingImported == true)
      }
      let space = try await sync.space()
      #expect(space.cursor == 9 && space.keyGeneration == 3 && space.minimumKeyGeneration == 2)
      #expect(space.rewrapEpoch == 3 && space.members == 2 && space.homeServer == "home.example.com")
      #expect(space.client == "app" && space.rootKey == .test && !space.isBeingImported)
      #expect(space.lastDerivedEpoch == 2 && !space.isKeyUndecided)
      let words = try await sync.pull(since: 1).map(\.word)
      #expect(words == ["r1@2", "-r2@2", "m1@3", "f1@4", "m2@5", "-f2@6", "r3@7"])
      let isRevoked = try await sync.view { view throws(DatabaseError) in
        try await view.isRevoked(anyOf: [UCANIdentifier(of: "two")], in: .one)
      }
      #expect(isRevoked)
    }
  }

  @Test func rejectsExistingSpacesAndPartsWithoutStart()
    async throws
  {
    try await SyncFixture().withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1))
      #expect(try await sync.refusal(of: .importPart(.one, Self.parts[0])) == .spaceExists(.one))
      for part in Self.parts.dropFirst() {
        #expect(try await sync.refusal(of: .importPart(.one, part)) == .noSpace(.one))
        #expect(try await sync.refusal(of: .importPart(.two, part)) == .noSpace(.two))
      }
      #expect(try await sync.pull().map(\.word) == ["r1@1"])
    }
  }

  @Test func importsInvitation() async throws {
    try await SyncFixture().withSync { sync in
      let taken = ImportedInvitation(.test(1), in: "box", ByteBuffer("come"), expires: .max / 2)
      for isNew in [true, false] {
        #expect(try await sync.submit(.importInvitation(taken)).reply.unchanged != isNew)
      }
      let found = try await sync.view { view throws(DatabaseError) in
        try await view.invitation(.test(1), in: "box", at: 0)
      }
      #expect(found?.payload == "come" && found?.expires == taken.expires)
    }
  }
}
