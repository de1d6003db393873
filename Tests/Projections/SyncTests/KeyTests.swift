import Core
import Database
import DomainTestKit
import Projections
import Sync
import Testing

@Suite("Key epochs and rewrapping") struct KeyTests {
  private func keys(
    _ sync: SyncDomainService, ofFiles: Bool = false, since cursor: SpaceCursor = 0
  ) async throws -> [StoredKey] {
    try await sync.view { view throws(DatabaseError) in
      var all: [StoredKey] = []
      var place: EntryPosition = .after(cursor)
      while true {
        let page =
          ofFiles
          ? try await view.fileKeys(of: .one, from: place, limit: 2)
          : try await view.recordKeys(of: .one, from: place, limit: 2)
        guard let last = page.last else { return all }
        all += page
        place = ofFiles ? .behindFile(last) : .behindRecord(last)
      }
    }
  }

  @Test(
    arguments: StoreKind.tested)
  func epochsIncreaseAndWaitForRewrap(_ kind: StoreKind) async throws {
    func begin(_ epoch: Int, raisesMinimum: Bool = false) -> SpaceChange {
      .beginEpoch(epoch, raisesMinimum: raisesMinimum)
    }
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      #expect(try await sync.refusal(of: .completeEpoch(2)) == .epochMismatch(rewrapping: nil))
      for epoch in [3, 1, 0, -5, Int.min, Int.max] {
        #expect(try await sync.refusal(of: begin(epoch)) == .epochConflict(current: 1, rewrapping: nil))
      }
      #expect(try await sync.change(begin(2)).keyGeneration == 2)
      #expect(try await sync.refusal(of: begin(3)) == .epochConflict(current: 2, rewrapping: 2))
      var space = try await sync.space()
      #expect(space.keyGeneration == 2 && space.rewrapEpoch == 2 && space.minimumKeyGeneration == 1)
      #expect(try await sync.refusal(of: .completeEpoch(3)) == .epochMismatch(rewrapping: 2))
      try await sync.change(.completeEpoch(2))
      // Several devices may complete the same epoch.
      #expect(try await sync.change(.completeEpoch(2)).unchanged)
      try await sync.change(begin(3, raisesMinimum: true))
      space = try await sync.space()
      #expect(space.keyGeneration == 3 && space.rewrapEpoch == 3 && space.minimumKeyGeneration == 3)
      // Epochs do not change the cursor.
      #expect(space.cursor == 0)
    }
  }

  @Test(
    arguments: StoreKind.tested)
  func rewrapsRecordKeys(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(2, key: .test(1)), .put(1, key: .test(1)), .put(3))
      try await sync.push(.put(4, key: .test(1)))
      #expect(try await keys(sync).map(\.id.low) == [1, 2, 4])
      #expect(try await keys(sync, since: 1).map(\.id.low) == [4])
      try await sync.change(.beginEpoch(2, raisesMinimum: true))
      func rewrap(_ epoch: Int32, _ ids: UInt64...) -> SpaceChange {
        .rewrapRecords(ids.map { ReplacedKey(.test($0), .test(epoch)) })
      }
      #expect(try await sync.refusal(of: rewrap(1, 1)) == .wrongEpoch(.test(1), epoch: 1, current: 2))
      #expect(try await sync.refusal(of: rewrap(2, 1, 9)) == .noRecord(.test(9)))
      #expect(try await keys(sync).allSatisfy { $0.key == WrappedKey.test(1).bytes })
      #expect(try await sync.change(rewrap(2, 1, 2)).count == 2)
      #expect(try await sync.change(rewrap(2)).count == 0)
      let now = try await keys(sync)
      let old = WrappedKey.test(1).bytes
      let new = WrappedKey.test(2).bytes
      #expect(now.map(\.key) == [new, new, old])
      #expect(now.map(\.cursor.value) == [1, 1, 2])
      #expect(try await sync.space().cursor == 2)
    }
  }

  @Test(arguments: StoreKind.tested)
  func recordsWrittenDuringARewrapKeepTheirKeys(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1, key: .test(1)), .put(2, key: .test(1)))
      try await sync.change(.beginEpoch(2, raisesMinimum: false))
      try await sync.push(.put(1, at: 1, "new", key: .test(2, 7)))
      let rewrapped = try await sync.change(
        .rewrapRecords([ReplacedKey(.test(1), .test(2, 5)), ReplacedKey(.test(2), .test(2, 5))]))
      #expect(rewrapped.count == 1)
      let stored = Dictionary(uniqueKeysWithValues: try await keys(sync).map { ($0.id, $0.key) })
      #expect(stored == [.test(1): WrappedKey.test(2, 7).bytes, .test(2): WrappedKey.test(2, 5).bytes])
    }
  }

  @Test func firstKeyIsNotChangedByItself() async throws {
    let time = ShiftedTime()
    try await SyncFixture(time: time).withSync { sync in
      try await sync.create(.one, .two)
      try await sync.change(.beginEpoch(2, raisesMinimum: false))
      time.advance(by: .seconds(26 * 86_400))
      let periodic = SpaceChange.beginEpoch(2, raisesMinimum: false)
      #expect(try await sync.refusal(of: .change(.two, periodic, by: SyncCaller())) == .periodicRotation)
      let removal = SpaceChange.beginEpoch(2, raisesMinimum: true)
      #expect(try await sync.refusal(of: .change(.two, removal, by: SyncCaller())) == nil)
      // Later keys may change: the damage is done.
      try await sync.change(.completeEpoch(2))
      #expect(try await sync.refusal(of: .beginEpoch(3, raisesMinimum: false)) == nil)
    }
  }

  @Test(
    arguments: StoreKind.tested
  )
  func rewrapsFileKeys(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1), .put(2))
      for file in 1...3 as ClosedRange<UInt64> { try await sync.change(.file(file, of: file == 3 ? 2 : 1)) }
      #expect(try await keys(sync, ofFiles: true, since: 2).map(\.id.low) == [2, 3])
      try await sync.push(.put(2, at: 1, nil))
      func rewrap(_ epoch: Int32, _ ids: UInt64...) -> SpaceChange {
        .rewrapFiles(ids.map { ReplacedKey(.test($0), .test(epoch, 5)) })
      }
      #expect(try await sync.refusal(of: rewrap(2, 1)) == .wrongEpoch(.test(1), epoch: 2, current: 1))
      #expect(try await sync.refusal(of: rewrap(1, 1, 9)) == .noFile(.test(9)))
      // The file 3 was deleted after its key was listed.
      #expect(try await sync.change(rewrap(1, 1, 3)).count == 1)
      #expect(try await sync.change(rewrap(1)).unchanged)
      let old = WrappedKey.test(1, 1).bytes
      let new = WrappedKey.test(1, 5).bytes
      #expect(try await keys(sync, ofFiles: true).map(\.key) == [new, old])
    }
  }

  @Test(arguments: StoreKind.tested)
  func strictPolicyRequiresCompleteRewrap(_ kind: StoreKind) async throws {
    var rules = SyncPolicy()
    rules.requiresRewrappedKeys = true
    try await SyncFixture(kind, rules).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1, key: .test(1)), .put(2), .put(3, key: .test(1)))
      try await sync.change(.file(1, of: 1))
      // Deleted records need no key.
      try await sync.change(.push([RecordChange(.test(3), expecting: 1, nil, key: .test(1))]))
      try await sync.change(.beginEpoch(2, raisesMinimum: false))
      #expect(try await sync.refusal(of: .completeEpoch(2)) == .rewrapIncomplete)
      try await sync.change(.rewrapRecords([ReplacedKey(.test(1), .test(2))]))
      #expect(try await sync.refusal(of: .completeEpoch(2)) == .rewrapIncomplete)
      try await sync.change(.rewrapFiles([ReplacedKey(.test(1), .test(2))]))
      #expect(try await sync.refusal(of: .completeEpoch(2)) == nil)
    }
  }

  @Test(arguments: StoreKind.tested)
  func conditionalRewrapReplacesAllKeysOrNone(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1, key: .test(1)), .put(2, key: .test(1, 2)))
      try await sync.change(.file(1, of: 1))
      try await sync.change(.file(2, of: 1, key: .test(1, 2)))
      try await sync.change(.beginEpoch(2, raisesMinimum: true))
      for ofFiles in [false, true] {
        func rewrap(observing second: WrappedKey) -> SpaceChange {
          let keys = [
            ReplacedKey(.test(1), .test(2, 5), observed: WrappedKey.test(1).bytes),
            ReplacedKey(.test(2), .test(2, 6), observed: second.bytes),
          ]
          return ofFiles ? .rewrapFiles(keys) : .rewrapRecords(keys)
        }
        let before = try await keys(sync, ofFiles: ofFiles)
        #expect(try await sync.refusal(of: rewrap(observing: .test(1, 9))) == .keyChanged(.test(2)))
        #expect(try await keys(sync, ofFiles: ofFiles) == before)
        #expect(try await sync.change(rewrap(observing: .test(1, 2))).count == 2)
        let expected = [WrappedKey.test(2, 5).bytes, WrappedKey.test(2, 6).bytes]
        #expect(try await keys(sync, ofFiles: ofFiles).map(\.key) == expected)
      }
    }
  }

  @Test(arguments: StoreKind.tested)
  func anEpochHasOneKey(_ kind: StoreKind) async throws {
    func share(_ epoch: Int, _ key: String) -> SpaceChange {
      .decideKey(epoch: epoch, shares: [KeyShare(for: "anna", ByteBuffer(key))])
    }
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      #expect(try await sync.refusal(of: share(2, "early")) == .epochMismatch(rewrapping: nil))
      // A client of February derives its key, whether it says so or just uses the key.
      try await sync.change(.beginEpoch(2, raisesMinimum: true), by: .february)
      #expect(try await sync.refusal(of: share(2, "late")) == .keyDecided(epoch: 2))
      try await sync.change(.completeEpoch(2))
      try await sync.change(.beginEpoch(3, raisesMinimum: false))
      try await sync.push(.put(1, key: .test(3)))
      #expect(try await sync.refusal(of: share(3, "late")) == .keyDecided(epoch: 3))
      try await sync.change(.completeEpoch(3))
      // Another administrator has found no shares.
      try await sync.change(.beginEpoch(4, raisesMinimum: false))
      try await sync.change(.decideKey(epoch: 4, shares: []))
      #expect(try await sync.refusal(of: share(4, "late")) == .keyDecided(epoch: 4))
      try await sync.change(.completeEpoch(4))
      try await sync.change(.beginEpoch(5, raisesMinimum: false))
      #expect(try await sync.change(share(5, "first")).count == 1)
      #expect(try await sync.refusal(of: share(5, "second")) == .keyDecided(epoch: 5))
      let stored = try await sync.view { view throws(DatabaseError) in
        try await view.keyShares(of: .one, after: 0)
      }
      #expect(stored?.epoch == 5 && stored?.shares == [KeyShare(for: "anna", ByteBuffer("first"))])
      #expect(try await sync.space().lastDerivedEpoch == 4)
    }
  }

  @Test func sharesHaveLimits() async throws {
    func shares(_ count: Int, bytes: Int) -> [KeyShare] {
      (0..<count).map { KeyShare(for: "member \($0)", ByteBuffer(repeating: 1, count: bytes)) }
    }
    let count = SyncLimits.keySharesMaximum
    let bytes = SyncLimits.keyShareBytesMaximum
    try await SyncFixture().withSync { sync in
      try await sync.create(.one)
      try await sync.change(.beginEpoch(2, raisesMinimum: true))
      let twice = shares(1, bytes: 1) + shares(1, bytes: 2)
      for unfit in [shares(count + 1, bytes: 1), shares(1, bytes: bytes + 1), shares(1, bytes: 0), twice] {
        #expect(try await sync.refusal(of: .decideKey(epoch: 2, shares: unfit)) == .unfitShares)
      }
      #expect(try await sync.change(.decideKey(epoch: 2, shares: shares(count, bytes: bytes))).count == count)
    }
  }

  @Test func clientsOfFebruaryCannotWriteAfterARandomKey() async throws {
    try await SyncFixture().withSync { sync in
      try await sync.create(.one)
      try await sync.change(.push([.put(1, key: .test(1))]), by: .february)
      try await sync.change(.beginEpoch(2, raisesMinimum: true), by: .current)
      let push = SpaceChange.push([.put(2, key: .test(2))])
      for change in [push, .rewrapRecords([ReplacedKey(.test(1), .test(2))])] {
        #expect(try await sync.refusal(of: change, by: .february) == .outdatedClient)
        #expect(try await sync.refusal(of: change, by: .current) == nil)
      }
      #expect(try await sync.refusal(of: .beginEpoch(2, raisesMinimum: false)) == .outdatedClient)
    }
  }

  @Test(arguments: StoreKind.tested)
  func onlySpacesWithoutClientsOfFebruaryChangeTheirKeysPeriodically(_ kind: StoreKind) async throws {
    let time = ShiftedTime()
    let histories: [[ClientVersion?]] = [
      [.current, .current], [.february, .current], [.current, .february], [.current, nil],
    ]
    try await SyncFixture(kind, time: time).withSync { sync in
      for (index, versions) in histories.enumerated() {
        let space = SpaceID(UUID(high: 1, low: UInt64(index)))
        try await sync.create(space)
        try await sync.change(.member(1), in: space)
        for (number, version) in versions.enumerated() {
          try await sync.change(.push([.put(UInt64(number), key: .test(1))]), in: space, by: version)
        }
        // A deletion has no key, and so shows no version.
        try await sync.push(.put(0, at: 2, nil), to: space)
        #expect(try await sync.space(space).hasOnlyCurrentClients == (index == 0))
        time.advance(by: .seconds(26 * 86_400))
        let refusal = try await sync.refusal(
          of: .beginEpoch(2, raisesMinimum: false), in: space, by: .current)
        #expect(refusal == (index == 0 ? nil : .periodicRotation))
      }
    }
  }

  @Test func currentClientsBeginNoEpochThatTheyCannotComplete() async throws {
    let maximum = SyncLimits.rewrappedKeysMaximum
    try await SyncFixture().withSync { sync in
      try await sync.create(.one)
      try await sync.change(.push((0...UInt64(maximum)).map { .put($0, key: .test(1)) }))
      let begin = SpaceChange.beginEpoch(2, raisesMinimum: true)
      #expect(try await sync.refusal(of: begin, by: .current) == .tooManyKeys(maximum: maximum))
      try await sync.push(.put(0, at: 1, nil))
      #expect(try await sync.refusal(of: begin, by: .current) == nil)
    }
  }
}
