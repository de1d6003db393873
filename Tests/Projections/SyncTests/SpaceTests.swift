import Core
import Database
import DomainTestKit
import Projections
import Sync
import Testing

@Suite("Spaces") struct SpaceTests {
  @Test(arguments: StoreKind.tested)
  func createsSpaceOnce(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      let reply = try await sync.submit(.createSpace(.one, client: "app", rootKey: .test)).reply
      #expect(reply.keyGeneration == 1 && reply.cursor == 0)
      let space = try await sync.space()
      #expect(space.client == "app" && space.rootKey == .test && space.cursor == 0 && space.members == 0)
      #expect(space.keyGeneration == 1 && space.minimumKeyGeneration == 1 && space.rewrapEpoch == nil)
      #expect(space.homeServer == nil && space.created > 0)
      let again = SyncCommand.createSpace(.one, client: "other", rootKey: .test)
      #expect(try await sync.refusal(of: again) == .spaceExists(.one))
      #expect(try await sync.space() == space)
    }
  }

  @Test(arguments: StoreKind.tested)
  func omitsMissingSpaces(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one, .two)
      let none = SpaceID(.test(9))
      let found = try await sync.view { view throws(DatabaseError) in
        let single = try await view.space(none)
        let several = try await view.spaces([.one, none, .two])
        return (single, Set(several.map(\.id)), try await view.spaces([]).count)
      }
      #expect(found.0 == nil && found.1 == [.one, .two] && found.2 == 0)
    }
  }

  @Test(arguments: StoreKind.tested)
  func createsPersonalSpaceOnFirstUse(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      let open = SyncCommand.openPersonalSpace(.one, client: "app")
      #expect(try await !sync.submit(open).reply.unchanged)
      let space = try await sync.space()
      #expect(space.rootKey == nil && space.isPersonal(of: "app"))
      #expect(try await sync.submit(open).reply.unchanged)
      #expect(try await sync.space() == space)
      // A change creates the space, too.
      let mine = SyncCaller(personalClient: "app")
      #expect(try await sync.submit(.change(.two, .push([.put(1)]), by: mine)).reply.cursor == 1)
      #expect(try await sync.submit(.change(.two, .push([.put(2)]), by: mine)).reply.cursor == 2)
      #expect(try await sync.space(.two).isPersonal(of: "app"))
      // A refused change does not create the space.
      let three = SpaceID(.test(3))
      #expect(
        try await sync.refusal(of: .change(three, .push([.put(1, at: 4)]), by: mine))
          == .conflict(.test(1), at: 0))
      #expect(try await sync.view { view throws(DatabaseError) in try await view.space(three) } == nil)
    }
  }

  @Test func sharedSpaceAndOtherClientsSpaceAreNotPersonal() async throws {
    try await SyncFixture().withSync { sync in
      try await sync.create(.one)
      try await sync.submit(.openPersonalSpace(.two, client: "app"))
      for (space, client) in [(SpaceID.one, "app"), (.two, "other")] {
        #expect(try await sync.refusal(of: .openPersonalSpace(space, client: client)) == .notPersonal(space))
        let push = SyncCommand.change(space, .push([.put(1)]), by: SyncCaller(personalClient: client))
        #expect(try await sync.refusal(of: push) == .notPersonal(space))
      }
    }
  }

  @Test func rejectsInvalidSpaces() async throws {
    let derived = SpaceID(try UUID(parsing: "91aea6a5-3055-5776-9d48-fadcaaf82a17"))
    let long = String(repeating: "a", count: 1024)
    try await SyncFixture().withSync { sync in
      let taken = try await sync.refusal(of: .createSpace(derived, client: "app", rootKey: .test))
      #expect(taken == .derivedID(derived))
      for client in ["", "a\0b", long] {
        let refusal = try await sync.refusal(of: .openPersonalSpace(derived, client: client))
        #expect(refusal == .unfitText(what: "client id", bytes: client.utf8.count, maximum: 1023))
      }
      // Personal spaces have derived ids.
      #expect(try await sync.refusal(of: .openPersonalSpace(derived, client: "app")) == nil)
    }
  }

  @Test(arguments: StoreKind.tested)
  func setsHomeServer(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      let away = SyncCommand.setHomeServer(.one, "peer.example.com")
      #expect(try await !sync.submit(away).reply.unchanged)
      #expect(try await sync.space().homeServer == "peer.example.com")
      #expect(try await sync.submit(away).reply.unchanged)
      try await sync.submit(.setHomeServer(.one, nil))
      #expect(try await sync.space().homeServer == nil)
      #expect(try await sync.refusal(of: .setHomeServer(.two, "a")) == .noSpace(.two))
    }
  }

  @Test func changesRequireExistingSpace() async throws {
    let changes: [SpaceChange] = [
      .push([.put(1)]), .push([]), .file(1, of: 1), .member(1), .revoke(UCANIdentifier(of: "t")),
      .beginEpoch(2, raisesMinimum: false), .completeEpoch(2), .rewrapRecords([]), .rewrapFiles([]),
    ]
    try await SyncFixture().withSync { sync in
      try await sync.create(.two)
      for change in changes {
        #expect(try await sync.refusal(of: change) == .noSpace(.one), "\(change)")
      }
      // Queries find no space, and no entries.
      let found = try await sync.view { view throws(DatabaseError) in
        let space = try await view.space(.one)
        return (space, try await view.members(of: .one), try await view.pull(.one))
      }
      #expect(found.0 == nil && found.1.isEmpty && found.2.isEmpty)
    }
  }
}
