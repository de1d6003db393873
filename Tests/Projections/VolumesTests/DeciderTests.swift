import Database
import DomainTestKit
import EventLog
import Projections
import Testing
import Volumes

@Suite("Volume map commands") struct DeciderTests {
  /// A command after a history of others, and the expected events.
  struct Case: Sendable, CustomTestStringConvertible {
    var testDescription: String
    var history: [VolumesCommand]
    var command: VolumesCommand
    var events: [String]

    init(_ name: String, after history: [VolumesCommand], _ command: VolumesCommand, makes events: String...)
    {
      testDescription = name
      self.history = history
      self.command = command
      self.events = events
    }
  }

  private static let one: [VolumesCommand] = [.has(.plain(1))]
  private static let away: [VolumesCommand] = one + [.has(unmounted: [1])]

  static let cases: [Case] = [
    Case("a server without volumes", after: [], .has()),
    Case(
      "volumes from before the log", after: [], .has(.plain(1), .plain(2)), makes: "Mounted",
      "Mounted"),
    Case("a volume is created", after: one, .has(.plain(1), .plain(2, origin: .created)), makes: "Created"),
    Case(
      "a volume is received", after: [], .has(.plain(1, origin: .received(from: "b:1"))), makes: "Received"
    ),
    Case("an unchanged volume", after: one, .has(.plain(1))),
    Case("an unchanged volume with its origin", after: one, .has(.plain(1, origin: .created))),
    Case("only sizes differ", after: one, .has(.plain(1, needles: 7))),
    Case("a volume is sealed", after: one, .has(.plain(1, seals: .marked)), makes: "Sealed"),
    Case(
      "a volume is sealed for one more reason", after: [.has(.plain(1, seals: .marked))],
      .has(.plain(1, seals: [.marked, .diskFull])), makes: "Sealed"),
    Case(
      "a volume becomes writable", after: [.has(.plain(1, seals: .marked))], .has(.plain(1)),
      makes: "Unsealed"),
    Case("a volume is vacuumed", after: one, .has(.plain(1, vacuums: 1)), makes: "Vacuumed"),
    Case(
      "the vacuum counter wraps around", after: [.has(.plain(1, vacuums: 65_535))],
      .has(.plain(1, vacuums: 0)), makes: "Vacuumed"),
    Case("a scrub finds damage", after: one, .has(.plain(1, faults: 3)), makes: "Scrubbed"),
    Case(
      "a scrub finds the same as before", after: one + [.has(.plain(1, faults: 3))],
      .has(.plain(1, faults: 3))),
    Case("no scrub since a restart", after: one + [.has(.plain(1, faults: 3))], .has(.plain(1))),
    Case(
      "a scrub finds the damage repaired", after: one + [.has(.plain(1, faults: 3))],
      .has(.plain(1, faults: 0)),
      makes: "Scrubbed"),
    Case("another replica placement", after: one, .has(.plain(1, replication: "010")), makes: "Configured"),
    Case(
      "everything at once", after: one, .has(.plain(1, replication: "010", seals: .marked, vacuums: 1)),
      makes: "Configured", "Vacuumed", "Sealed"),
    Case("a volume is unmounted", after: one, .has(unmounted: [1]), makes: "Unmounted"),
    Case("a volume stays unmounted", after: away, .has(unmounted: [1])),
    Case("a volume is mounted again", after: away, .has(.plain(1)), makes: "Mounted"),
    Case(
      "an unmounted volume is replaced by a copy", after: away,
      .has(.plain(1, origin: .received(from: "b:1"))),
      makes: "Received"),
    Case("a volume is deleted", after: one, .has(), makes: "Deleted"),
    Case("an unmounted volume is deleted", after: away, .has(), makes: "Deleted"),
    Case("files of an unknown volume", after: [], .has(unmounted: [9])),
    Case(
      "volumes of another server", after: one,
      .report(VolumeReport(server: "b:1", volumes: [.plain(1)])), makes: "Mounted"),
    Case("a volume is decoded", after: [], .has(.plain(1, origin: .decoded)), makes: "Decoded"),
    Case(
      "a volume is encoded", after: [], .hasShards(.some(unmounted: [0, 1], origin: .encoded)),
      makes: "Encoded"),
    Case(
      "a volume is encoded, and its shards are mounted", after: [], .hasShards(.some(0, 1, origin: .encoded)),
      makes: "Encoded",
      "ShardsMounted"),
    Case(
      "a volume is encoded again", after: [.hasShards(.some(0, 1))],
      .hasShards(.some(0, 1, cutAt: 6, origin: .encoded)),
      makes: "Encoded"),
    Case(
      "shards from before the log", after: [], .hasShards(.some(3, unmounted: [4])),
      makes: "ShardsMounted"),
    Case(
      "unmounted shards", after: [], .hasShards(.some(unmounted: [4])),
      makes: "ShardsUnmounted"),
    Case(
      "unchanged shards", after: [.hasShards(.some(0, 1))],
      .hasShards(.some(0, 1, origin: .encoded))),
    Case(
      "shards are received", after: [.hasShards(.some(0))],
      .hasShards(.some(0, unmounted: [7], origin: .received(from: "b:1"))),
      makes: "ShardsReceived"),
    Case(
      "a shard is rebuilt", after: [.hasShards(.some(0))],
      .hasShards(.some(0, unmounted: [7], origin: .rebuilt)),
      makes: "ShardsRebuilt"),
    Case(
      "shards are mounted", after: [.hasShards(.some(unmounted: [4]))], .hasShards(.some(4)),
      makes: "ShardsMounted"),
    Case(
      "shards are unmounted", after: [.hasShards(.some(4, 5))], .hasShards(.some(4, unmounted: [5])),
      makes: "ShardsUnmounted"),
    Case(
      "some shards are deleted", after: [.hasShards(.some(4, 5))], .hasShards(.some(4)),
      makes: "ShardsDeleted"),
    Case(
      "all shards are deleted", after: [.hasShards(.some(4, unmounted: [5]))], .has(), makes: "ShardsDeleted"),
    Case(
      "a shard is moved to another disk", after: [.hasShards(.some(4, 5))],
      .hasShards(.some(4), .some(5, in: "/b")),
      makes: "ShardsMounted", "ShardsDeleted"),
    Case(
      "a server with shards only is forgotten", after: [.hasShards(.some(4))], .forget(server: "a:1"),
      makes: "ServerForgotten"),
    Case("a server is forgotten", after: one, .forget(server: "a:1"), makes: "ServerForgotten"),
    Case("a forgotten server comes back", after: one + [.forget(server: "a:1")], one[0], makes: "Mounted"),
  ]

  @Test(arguments: cases)
  func recordsDifferencesToLastReport(_ example: Case) async throws {
    try await DomainFixture().withDomain { volumes, log in
      for command in example.history { try await volumes.submit(command) }
      let before = try log.volumeEvents().count
      let accepted = try await volumes.submit(example.command)
      let events = try log.volumeEvents().dropFirst(before)
      #expect(Array(events) == example.events)
      #expect(Int(accepted.reply.events) == example.events.count && !accepted.reply.isPartial)
      // A server that lost the response repeats the report, which changes nothing.
      if case .report = example.command {
        #expect(try await volumes.submit(example.command).reply.events == 0)
      }
    }
  }

  static let refusals: [(VolumesCommand, VolumesError)] = [
    (.report(VolumeReport(server: "", volumes: [])), .unnamedServer),
    (
      .report(VolumeReport(server: String(repeating: "a", count: 1024), volumes: [])),
      .tooLong(what: "server's name", bytes: 1024, maximum: 1023)
    ),
    (.has(.plain(7), .plain(7)), .repeated(7)),
    (.hasShards(.some(1), .some(2)), .repeatedShards(1, directory: "/srv")),
    (
      .has(ReportedVolume(7, VolumeDescription(directory: "/" + String(repeating: "d", count: 4096)))),
      .tooLong(what: "directory of volume 7", bytes: 4097, maximum: 4096)
    ),
    (.forget(server: "nobody"), .unknownServer("nobody")),
  ]

  @Test(arguments: refusals)
  func rejectsInvalidReports(_ command: VolumesCommand, _ refusal: VolumesError) async throws {
    try await DomainFixture().withDomain { volumes, log in
      #expect(try await volumes.refusal(of: command) == refusal)
      let events = try log.volumeEvents()
      #expect(events.isEmpty)
    }
  }

  @Test(
    arguments: [(200, String(repeating: "d", count: 4000)), (8000, "d")])
  func splitsLargeReports(_ count: Int, _ directory: String) async throws {
    let all = (1...UInt32(count)).map {
      ReportedVolume(VolumeNumber(rawValue: $0), VolumeDescription(directory: "/\(directory)"))
    }
    try await DomainFixture().withDomain { volumes, _ in
      for report in [all, []].map({ VolumeReport(server: "a:1", volumes: $0) }) {
        var replies: [VolumesDomain.Reply] = []
        repeat {
          replies.append(try await volumes.submit(.report(report)).reply)
        } while replies.last?.isPartial == true
        #expect(replies.reduce(0) { $0 + Int($1.events) } == count)
        // Deletions are small, so that one command may have all of them.
        #expect(replies.count > 1 || (report.volumes.isEmpty && count < 1000))
        let known = try await volumes.view { view throws(DatabaseError) in
          try await view.volumes(of: "a:1")
        }
        #expect(known.map(\.id) == report.volumes.map(\.id))
      }
    }
  }
}
