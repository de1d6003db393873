import Core
import Disk
import Needles
import Runtime
import Testing

@Suite("Operations that discard the old copy") struct AccountingTests {
  private static let rowBytes = OffsetWidth.five.rowBytes
  private static let counts = ShardCounts(data: 2, parity: 1) ?? .usual

  private func flip(_ mask: UInt8, at offset: Int, of file: VolumeFile, _ fixture: ErasureFixture) throws {
    let path = fixture.paths.path(file)
    let byte = try fixture.content(path)[offset]
    try fixture.files.open(path, [.write]).write(ByteBuffer([byte ^ mask]), at: offset)
  }

  private func truncate(_ file: VolumeFile, rows: Int, _ fixture: ErasureFixture) throws {
    try fixture.files.open(fixture.paths.path(file), [.write]).truncate(to: rows * Self.rowBytes)
  }

  /// Needles 1 to 5 of equal length, of which 2 is deleted by the fifth row.
  private func prepare() async throws -> ErasureFixture {
    let fixture = try ErasureFixture()
    let volume = try await fixture.create([20, 20, 20, 20])
    _ = try await volume.delete(2)
    _ = try await volume.write(needle(5, 20))
    try await volume.close()
    return fixture
  }

  private func expectNeedles(_ volume: NeedleVolume, _ comment: Comment? = nil) async throws {
    for id in [1, 3, 4, 5] {
      #expect(try await volume.read(needle(id, 20).id).data == needle(id, 20).data, comment)
    }
  }

  /// The vacuum may succeed or be refused, but a rebuilt index finds all needles afterwards.
  @Test(arguments: 0..<6) func vacuumLosesNothingToFlippedIndexBit(row: Int) async throws {
    // Low bits of the ID, bits of the offset within and beyond the file, the sign, and bits of the size.
    let bits: [(Int, UInt8)] = [
      (7, 1), (7, 2), (7, 4), (9, 1), (11, 1), (11, 8), (13, 128), (14, 1), (16, 1),
    ]
    for (byte, mask) in bits {
      let fixture = try await prepare()
      try flip(mask, at: row * Self.rowBytes + byte, of: .index, fixture)
      let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
      try await volume.markWritable()
      do throws(NeedleError) {
        try await volume.compact()
        try await volume.commitCompaction()
      } catch {
        guard case .unaccountedData = error else { throw error }
        #expect(throws: error) { try volume.snapshot() }
      }
      try await volume.close()
      try fixture.files.remove(fixture.paths.path(.index))
      try await expectNeedles(NeedleVolume.open(fixture.paths, fixture.parts), "byte \(byte), mask \(mask)")
    }
  }

  @Test func scrubNoticesDeletionOfAnotherNeedle() async throws {
    let fixture = try await prepare()
    try flip(1, at: 4 * Self.rowBytes + 7, of: .index, fixture)
    let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
    var limiter = BackgroundRateLimiter(bytesPerSecond: nil, fixture.parts.time)
    #expect(try await volume.scrub(.records, &limiter).faults.listed == [.otherNeedle(7, 3, found: 2)])
  }

  @Test func damagedVolumeIsVacuumedAndEncodedOnlyAfterRepair() async throws {
    let fixture = try await prepare()
    try truncate(.index, rows: 2, fixture)
    let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
    await #expect(throws: NeedleError.damaged(7)) { try await volume.compact() }
    await #expect(throws: ErasureError.needle(.damaged(7))) {
      try await VolumeEncoder(fixture.parts).run(volume)
    }
    try await volume.markWritable()
    try await volume.compact()
    try await volume.commitCompaction()
    try await expectNeedles(volume)
  }

  @Test(arguments: [1, 2] as [UInt8]) func wrongVersionIsNotRepaired(mask: UInt8) async throws {
    let fixture = try await prepare()
    try flip(mask, at: 0, of: .data, fixture)
    let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
    await #expect(throws: NeedleError.self) { try await volume.markWritable() }
    await #expect(throws: NeedleError.damaged(7)) { try await volume.compact() }
    try await volume.close()
    try flip(mask, at: 0, of: .data, fixture)
    let corrected = try NeedleVolume.open(fixture.paths, fixture.parts)
    #expect(corrected.statistics.isWritable)
    try await expectNeedles(corrected)
  }

  @Test func vacuumContinuesAfterDeletionOfNeedleWithoutRecord() async throws {
    let fixture = try await prepare()
    try flip(1, at: Superblock.bytes + 15, of: .data, fixture)
    let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
    #expect(await refusal(volume).contains("the record of needle 1 at 8 is damaged"))
    _ = try await volume.delete(1)
    #expect(try await volume.compact()?.copied == 3)
  }

  /// Calls `change` with the offset of a needle's record, while the volume is closed.
  private func damage(_ id: NeedleID, _ fixture: ErasureFixture, _ change: (Int) throws -> Void) async throws
  {
    let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
    let offset = try volume.locate(id).offset
    try await volume.close()
    try change(offset)
  }

  private func refusal(_ volume: NeedleVolume) async -> String {
    await #expect(throws: NeedleError.self) { try await volume.compact() }?.description ?? ""
  }

  /// Needle 1 has the first record, and a tombstone follows that of needle 4.
  @Test(arguments: [1, 4], [false, true])
  func recordsBehindDamagedSizeAreIndexed(damaged: Int, isRebuilt: Bool) async throws {
    let id = needle(damaged, 20).id
    for (byte, mask) in [(12, 128), (12, 64), (13, 1), (14, 4), (15, 64), (15, 16), (15, 1), (19, 64)]
      as [(Int, UInt8)]
    {
      let comment: Comment = "byte \(byte), mask \(mask)"
      let fixture = try await prepare()
      try await damage(id, fixture) { try flip(mask, at: $0 + byte, of: .data, fixture) }
      // An empty index is rebuilt, a short one is repaired.
      try truncate(.index, rows: isRebuilt ? 0 : 1, fixture)
      let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
      try await volume.markWritable()
      if damaged == 1 && !isRebuilt && byte < NeedleVersion.headerBytes {
        // Its row is left, and has the size.
        #expect(try await volume.read(id).data == needle(damaged, 20).data, comment)
      } else {
        let error = await #expect(throws: NeedleError.self, comment) { try await volume.read(id) }
        if isRebuilt { #expect(error != .notFound(id), comment) }
      }
      _ = try await volume.delete(id)
      #expect(try await volume.compact()?.copied == 3, comment)
      try await volume.commitCompaction()
      for other in [1, 3, 4, 5] where other != damaged {
        #expect(try await volume.read(needle(other, 20).id).data == needle(other, 20).data, comment)
      }
    }
  }

  @Test(arguments: [(12, 128), (14, 1), (15, 1), (15, 16)] as [(Int, UInt8)])
  func lastRecordOutlivesItsDamagedSize(byte: Int, mask: UInt8) async throws {
    let fixture = try await prepare()
    try await damage(5, fixture) { try flip(mask, at: $0 + byte, of: .data, fixture) }
    let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
    try await volume.markWritable()
    try await expectNeedles(volume)
  }

  @Test func recordsWithinTornUploadAreNotIndexed() async throws {
    let fixture = try await prepare()
    var volume = try NeedleVolume.open(fixture.paths, fixture.parts)
    var forged = needle(1, 30)
    var upload = ByteBuffer([0, 0, 0, 0])
    upload.append(try forged.record(version: .three))
    upload.append(needle(6, 100).data)
    _ = try await volume.write(Needle(id: 6, cookie: 6, data: upload))
    let bytes = volume.statistics.dataBytes
    try await volume.close()
    try fixture.files.open(fixture.paths.path(.data), [.write]).truncate(to: bytes - 50)
    volume = try NeedleVolume.open(fixture.paths, fixture.parts)
    try await volume.markWritable()
    try await expectNeedles(volume)
  }

  @Test func dataWithoutAnyRowIsDamaged() async throws {
    let fixture = try ErasureFixture()
    try await fixture.create([20]).close()
    try flip(1, at: Superblock.bytes + 13, of: .data, fixture)
    try truncate(.index, rows: 0, fixture)
    let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
    await #expect(throws: NeedleError.damaged(7)) { try await volume.compact() }
  }

  @Test(arguments: [11, 16]) func damagedRowIsRemediedByRebuilding(byte: Int) async throws {
    let fixture = try await prepare()
    try flip(2, at: byte, of: .index, fixture)
    let text = await refusal(try NeedleVolume.open(fixture.paths, fixture.parts))
    #expect(text.contains("the row of needle 1") && text.contains("and rebuild the index"))
  }

  @Test func damagedIDIsRemediedByWritingAgain() async throws {
    let fixture = try await prepare()
    try await damage(3, fixture) { try flip(2, at: $0 + 11, of: .data, fixture) }
    let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
    for id in [3, 1] as [NeedleID] {
      let text = await refusal(volume)
      #expect(text.contains("needle 3 in the index and needle 1 in the data") && text.contains("read both"))
      let saved = try await volume.read(id)
      _ = try await volume.delete(id)
      _ = try await volume.write(Needle(id: id, cookie: saved.cookie, data: saved.data))
    }
    try await volume.compact()
    try await volume.commitCompaction()
    try await expectNeedles(volume)
  }

  @Test func damagedTombstoneIsRemediedByDeletingAgain() async throws {
    let fixture = try await prepare()
    let tombstoneBytes = NeedleVersion.three.recordBytes(size: 0)
    try await damage(5, fixture) { try flip(1, at: $0 - tombstoneBytes + 11, of: .data, fixture) }
    let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
    #expect(await refusal(volume).contains("write and delete needle 2 again"))
    _ = try await volume.write(needle(2, 1))
    _ = try await volume.delete(2)
    // The files would be the same if needle 3 had been deleted, and the row were damaged.
    #expect(await refusal(volume).contains("the tombstone of needle 3"))
    _ = try await volume.delete(3)
    _ = try await volume.write(needle(3, 20))
    #expect(try await volume.compact()?.copied == 4)
  }

  @Test func sizeMismatchIsReportedAsSuch() async throws {
    let fixture = try VolumeFixture(width: .four)
    let volume = try fixture.create()
    let size = try await volume.write(needle(1, "x")).size
    try fixture.edit(.data) { file, _ in try file.write(ByteBuffer([0]), at: Superblock.bytes + 15) }
    await #expect(throws: NeedleError.sizeMismatch(id: 1, stored: 0, indexed: size)) {
      try await volume.read(1)
    }
  }

  private func decodingFailure(_ fixture: ErasureFixture) async throws -> String {
    let error = await #expect(throws: ErasureError.self) {
      try await VolumeDecoder(fixture.parts).run(fixture.paths)
    }
    #expect(try !fixture.files.exists(fixture.paths.path(.data)))
    return error?.description ?? ""
  }

  @Test(arguments: [0, 2]) func truncatedShardIndexIsNotDecoded(rows: Int) async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards([20, 20, 20], Self.counts)
    try truncate(.shardIndex, rows: rows, fixture)
    #expect(try await decodingFailure(fixture).contains("lacks \(3 - rows) in all"))
  }

  @Test(arguments: [(7, 1), (11, 1), (13, 128), (16, 1)] as [(Int, UInt8)])
  func flippedShardIndexBitIsNotDecoded(byte: Int, mask: UInt8) async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards([20, 20, 20], Self.counts)
    try flip(mask, at: Self.rowBytes + byte, of: .shardIndex, fixture)
    #expect(try await decodingFailure(fixture).contains("keep the shards"))
  }

  @Test func wrongLayoutIsNotDecoded() async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards([2_200_000], Self.counts, .oneRow)
    try fixture.files.remove(fixture.paths.shardChecksumsPath)
    var info = try #require(try VolumeInfo.load(fixture.files, from: fixture.paths.path(.info)))
    info.shards?.blockBytes = 0
    try info.store(fixture.files, at: fixture.paths.path(.info))
    #expect(try await decodingFailure(fixture).contains("the decoded data is wrong"))
  }

  @Test func needlesDeletedBeforeEncodingAreAccountedFor() async throws {
    let fixture = try ErasureFixture()
    let volume = try await fixture.create([20, 20])
    _ = try await volume.delete(2)
    try await VolumeEncoder(fixture.parts, counts: Self.counts).run(volume)
    try await volume.close()
    try fixture.removeVolume()
    #expect(try await VolumeDecoder(fixture.parts).run(fixture.paths).needles == 1)
  }

  @Test func expiryBeforeEncodingDeletesNothing() async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards([20], Self.counts)
    var info = try #require(try VolumeInfo.load(fixture.files, from: fixture.paths.path(.info)))
    info.expiresAt = 1
    try info.store(fixture.files, at: fixture.paths.path(.info))
    let volumes = try await VolumeStore.open(
      VolumeStore.Configuration(locations: [DiskLocationSettings(path: "/data")]), fixture.parts)
    let (store, _) = try await ErasureStore.open(beside: volumes)
    try await store.sweepExpired()
    #expect(store.volume(7)?.evidentDamage?.hasPrefix("ignoring an expiry") == true)
    #expect(store.damagedVolumes == [7])
  }
}
