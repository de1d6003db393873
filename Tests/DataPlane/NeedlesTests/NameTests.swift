import Disk
import Needles
import Testing

@Suite("File ids, TTLs and replica placements") struct NameTests {
  @Test(
    arguments: [
      (3, 1, 0x6370_37d6, "3,01637037d6"), (3, 0x12, 0xa, "3,120000000a"),
      (7, 0x123, 0xaabb_ccdd, "7,0123aabbccdd"),
      (1, 0, 5, "1,00000005"), (4_294_967_295, UInt64.max, 0, "4294967295,ffffffffffffffff00000000"),
    ] as [(UInt32, UInt64, UInt32, String)])
  func formatsFileIDs(volume: UInt32, needle: UInt64, cookie: UInt32, text: String) throws {
    let id = FileID(
      volume: VolumeID(rawValue: volume), needle: NeedleID(rawValue: needle),
      cookie: NeedleCookie(rawValue: cookie))
    #expect(id.description == text)
    if needle > 0 { #expect(try FileID(parsing: text) == id) }
  }

  @Test(
    arguments: [
      ("01637037d6", 1, 0x6370_37d6), ("1637037d6", 1, 0x6370_37d6), ("01637037D6", 1, 0x6370_37d6),
      ("01637037d6_2", 3, 0x6370_37d6), ("01637037d6_", 1, 0x6370_37d6),
      ("ffffffffffffffff00000001", .max, 1),
      ("fffffffffffffffe00000001_1", .max, 1),
    ] as [(String, UInt64, UInt32)])
  func parsesNeedlePartOfFileID(text: String, needle: UInt64, cookie: UInt32) throws {
    let (id, number) = try FileID.needle(parsing: text[...])
    #expect(id.rawValue == needle)
    #expect(number.rawValue == cookie)
  }

  @Test(
    arguments: [
      ("", .invalid("")), ("01", .invalid("01")), ("637037d6", .invalid("637037d6")),
      ("637037d6_1", .tooShort),
      ("01637037d6+1", .badDigits("01637037d6+1")), ("01637037d6_x", .badDelta("01637037d6_x")),
      ("0163703zd6", .badDigits("0163703zd6")), ("1ffffffffffffffff00000001", .tooLong),
      ("ffffffffffffffff00000001_1", .badDelta("ffffffffffffffff00000001_1")),
      ("01637037d6_99999999999999999999", .badDelta("01637037d6_99999999999999999999")),
      ("01637037dé", .badDigits("01637037dé")),
    ] as [(String, FileIDError)])
  func reportsInvalidNeedleIDs(text: String, error: FileIDError) {
    #expect(throws: error) { try FileID.needle(parsing: text[...]) }
  }

  @Test func parsesVolumeIDs() {
    #expect(VolumeID(parsing: "007") == 7)
    #expect(VolumeID(parsing: "4294967299") == 3)
    for text in ["", "+1", "-1", "x", "1x", " 1", "99999999999999999999"] {
      #expect(VolumeID(parsing: text) == nil)
    }
    #expect(throws: FileIDError.noVolume) { try FileID(parsing: "01637037d6") }
    #expect(throws: FileIDError.badVolume("x")) { try FileID(parsing: "x,01637037d6") }
  }

  @Test(
    arguments: [
      ("5m", "5m", 5 << 8 | 1), ("90", "90m", 90 << 8 | 1), ("60m", "1h", 1 << 8 | 2),
      ("7d", "1w", 1 << 8 | 4),
      ("3d", "3d", 3 << 8 | 3), ("30d", "1M", 1 << 8 | 5), ("365d", "1y", 1 << 8 | 6),
      ("300m", "5h", 5 << 8 | 2),
      ("301m", "5h", 5 << 8 | 2), ("", "", 0), ("x", "", 0), ("5x", "", 0), ("0m", "", 0), ("-5m", "", 0),
      ("999999y", "", 0), ("9223372036854775807y", "", 0),
    ] as [(String, String, UInt32)])
  func normalizesTTLs(text: String, canonical: String, wire: UInt32) {
    let ttl = TimeToLive(parsing: text)
    #expect(ttl.description == canonical)
    #expect(ttl.wireValue == wire)
  }

  @Test func strictParserRejectsInvalidTTLs() throws {
    #expect(throws: TimeToLiveError.notANumber("x")) { try TimeToLive.parse("xm") }
    #expect(try TimeToLive.parse("") == .none)
    #expect(TimeToLive(count: 3, unit: .day).seconds == 259_200)
  }

  @Test func parsesReplicaPlacements() throws {
    #expect(try ReplicaPlacement(parsing: "") == .single)
    #expect(try ReplicaPlacement(parsing: "1").rawByte == 1)
    let placement = try ReplicaPlacement(parsing: "112")
    #expect(placement.rawByte == 112)
    #expect(placement.copyCount == 5)
    #expect(placement.description == "112")
    #expect(throws: ReplicaPlacementError.unexpected("300")) { try ReplicaPlacement(parsing: "300") }
    #expect(throws: ReplicaPlacementError.unknown("00/")) { try ReplicaPlacement(parsing: "/") }
  }

  @Test func parsesFileNames() {
    #expect(VolumePaths.parse(name: "3")?.id == 3)
    #expect(VolumePaths.parse(name: "a_b_12")?.collection == "a_b")
    #expect(VolumePaths.parse(name: "a_b_12")?.id == 12)
    #expect(VolumePaths.parse(name: "_3") == nil)
    #expect(VolumePaths.parse(name: "a_") == nil)
    let paths = VolumePaths(id: 3, collection: "photos", directory: "/data", indexDirectory: "/index")
    #expect(paths.path(.data) == "/data/photos_3.dat")
    #expect(paths.path(.index) == "/index/photos_3.idx")
  }
}
