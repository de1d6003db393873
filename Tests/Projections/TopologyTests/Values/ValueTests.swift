import Testing
import Topology

@Suite("Validation of cluster commands") struct ValueTests {
  @Test(
    arguments: [
      ("/", true), ("/a", true), ("/a/b c/ü", true), ("/...", true), ("/.hidden", true),
      ("/" + String(repeating: "x", count: 255), true), ("/" + String(repeating: "x", count: 256), false),
      (String(repeating: "/abcdefg", count: 512), true),
      (String(repeating: "/abcdefg", count: 512) + "/", false),
      (String(repeating: "/abcdefg", count: 513), false), ("", false), ("a", false), ("a/b", false),
      ("/a/", false), ("//", false), ("/a//b", false), ("/.", false), ("/..", false), ("/a/../b", false),
      ("/a/./b", false), ("/a\0b", false),
    ])
  func acceptsNormalizedAbsolutePathsOnly(text: String, isPath: Bool) {
    #expect(((try? ScopePath(text)) != nil) == isPath)
  }

  @Test func listsPathAndAncestors() throws {
    #expect(try ScopePath("/a/bc/d").upwards.map(\.text) == ["/a/bc/d", "/a/bc", "/a", "/"])
    #expect(ScopePath.root.upwards.map(\.text) == ["/"])
  }

  @Test(
    arguments: [
      (1, 0, 4096, nil), (4, 2, 1 << 20, nil), (1, 254, 1 << 26, nil), (255, 0, 4096, nil),
      (0, 2, 4096, "data shards"), (-1, 2, 4096, "data shards"), (256, 0, 4096, "data shards"),
      (4, -1, 4096, "parity shards"), (4, 252, 4096, "parity shards"), (4, Int.max, 4096, "parity shards"),
      (4, 2, 0, "stripe size"), (4, 2, 2048, "stripe size"), (4, 2, 4097, "stripe size"),
      (4, 2, 1 << 27, "stripe size"), (4, 2, -4096, "stripe size"), (4, 2, 12_288, "stripe size"),
    ] as [(Int, Int, Int, String?)])
  func limitsErasureCodingParameters(k: Int, m: Int, stripe: Int, field: String?) {
    var found: String?
    do throws(InvalidValue) {
      try ErasureCoding(dataShards: k, parityShards: m, stripeBytes: stripe).check()
    } catch {
      found = error.field
    }
    #expect(found == field)
  }

  @Test func computesDataBytesOfRawBytes() {
    #expect(ErasureCoding.standard.dataBytes(of: 600) == 400)
    #expect(ErasureCoding.standard.dataBytes(of: 5) == 3)
    #expect(ErasureCoding(dataShards: 255, parityShards: 0, stripeBytes: 4096).dataBytes(of: .max) == .max)
  }

  @Test func sizesOfDisksAddUpWithoutOverflow() {
    #expect([Int](repeating: 1 << 60, count: 17).saturatingSum == Int.max)
  }

  /// Commands with one invalid value, and the name of its field.
  static let invalidCommands: [(TopologyCommand, String)] = {
    let id = NodeID.test(1)
    func disk(_ change: (inout NewDisk) -> Void) -> TopologyCommand {
      var disk = NewDisk(name: "d", path: "/d")
      change(&disk)
      return .addDisk(id, disk)
    }
    let long = String(repeating: "x", count: 2000)
    return [
      (.create(name: "", policy: .standard), "cluster name"),
      (.create(name: "two words", policy: .standard), "cluster name"),
      (
        .create(name: "ok", policy: ErasureCoding(dataShards: 0, parityShards: 0, stripeBytes: 4096)),
        "data shards"
      ),
      (.join(id, name: "-x"), "node name"), (.join(id, name: long), "node name"),
      (.join(id, name: "ü"), "node name"),
      (.updateNode(id, failureDomain: "rack 1"), "failure domain"),
      (.updateNode(id, failureDomain: long), "failure domain"),
      (disk { $0.name = "a/b" }, "disk name"), (disk { $0.path = "d" }, "disk path"),
      (disk { $0.path = "/a\u{1b}[m" }, "disk path"),
      (.updateDisk(id, .test(1), DiskChange(totalBytes: -1)), "total bytes"),
      (.updateDisk(id, .test(1), DiskChange(totalBytes: 1 << 61)), "total bytes"),
      (disk { $0.minFreeBytes = -1 }, "minimum of free bytes"),
      (.updateNode(id, name: ""), "node name"),
      (.drain(id, reason: long), "reason"), (.remove(id, reason: "a\nb", isForced: true), "reason"),
      (.retireDisk(id, .test(1), reason: "\u{0}"), "reason"),
      (.updateDisk(id, .test(1), DiskChange(state: .retired)), "disk state"),
      (.updateDisk(id, .test(1), DiskChange(error: long)), "error"),
      (.updateDisk(id, .test(1), DiskChange(freeBytes: -1)), "free bytes"),
      (
        .setPolicy(.root, ErasureCoding(dataShards: 200, parityShards: 56, stripeBytes: 4096)),
        "parity shards"
      ),
    ]
  }()

  @Test(arguments: invalidCommands)
  func reportsInvalidField(command: TopologyCommand, field: String) {
    var found: String?
    do throws(InvalidValue) { try command.check() } catch { found = error.field }
    #expect(found == field)
  }

  @Test func errorTextIsShortAndPrintable() {
    let long = InvalidValue("name", String(repeating: "x", count: 500), accepted: "short")
    #expect(long.description.count < 120)
    #expect(!InvalidValue("name", "\u{1b}[31m", accepted: "plain").description.contains("\u{1b}"))
  }

  @Test(
    arguments: [
      (NodeAdministrativeState.active, Liveness.online, NodeState.active), (.active, .suspect, .suspect),
      (.active, .offline, .offline), (.draining, .online, .draining), (.draining, .offline, .draining),
      (.removed, .online, .removed),
    ])
  func administrativeStateOverridesLiveness(
    standing: NodeAdministrativeState, liveness: Liveness, state: NodeState
  ) {
    #expect(NodeState(standing, liveness) == state)
  }
}
