import Backup
import Runtime
import Testing

private let hour: Int64 = 3_600_000
private let day = 24 * hour

@Suite struct RetentionTests {
  @Test("The history keeps all its points and the one before, and older points are thinned by age")
  func thinning() {
    var times: [Int64] = []
    for now in stride(from: 0, through: 200 * day, by: Int(6 * hour)) {
      times.append(now)
      let (kept, base) = BackupRetention.history(since: now - 7 * day, now: now, older: nil).choose(
        among: times)
      #expect(times[base] == max(0, now - 7 * day))
      times = kept.sorted().map { times[$0] }
    }
    let months = (0...5).map { Int64($0) * 30 * day }
    let days = (171..<193).map { Int64($0) * day }
    #expect(times == months + days + stride(from: 193 * day, through: 200 * day, by: Int(6 * hour)))
    let limited = BackupRetention.history(since: 193 * day, now: 200 * day, older: 2).choose(among: times)
    #expect(limited.kept.sorted().map { times[$0] }.prefix(3) == [191 * day, 192 * day, 193 * day])
  }

  @Test("Pruning makes as many requests with many points as with few, and leaves all that is kept whole")
  func cost() async throws {
    var counts: [[String: Int]] = []
    for points in [4, 24] {
      try await ShippedLog.with { site in
        try await site.create("jobs")
        try await site.makePoint()
        var session = try await site.connect()
        var moments: [(time: Int64, contents: ShippedLog.Contents)] = []
        for number in 1..<points {
          try await site.append("job \(number)", to: "jobs")
          moments.append((try await site.ship(&session), try site.contents))
          try await site.makePoint()
        }
        site.store.takeCounts()
        let removed = try await site.repository.prune(.newest(points - 1)).backups
        // The number of packs that become free depends on their use.
        counts.append(site.store.takeCounts().filter { $0.key != "delete" })
        #expect(removed.count == 1)
        #expect(try await site.repository.verify(site.repository.backups()).problems == [])
        for moment in moments.dropFirst() {
          #expect(try await site.restored(asOf: moment.time) == moment.contents)
        }
        _ = try await site.repository.prune(.newest(1))
        #expect(try await site.repository.verifyIncrements(requiredFrom: 0).bytes == 0)
        #expect(try await site.restored() == site.contents)
      }
    }
    #expect(counts[0] == counts[1])
  }
}
