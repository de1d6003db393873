import Runtime
import TestKit
import Testing
import VolumeProtocol

@testable import VolumeGateway

/// Caches of master lookups, and the queue of changes for the master.
@Suite struct CacheTests {
  private let here = [VolumeAddress(url: "a:1", publicURL: "a:1")]

  @Test func volumeLocationsExpireAfterTenMinutes() {
    let time = ManualTime()
    let locations = VolumeLookupCache(time: time)
    locations.store(here, of: 3)
    time.advance(by: .seconds(599))
    #expect(locations.addresses(of: 3) == here && locations.addresses(of: 4) == nil)
    time.advance(by: .seconds(1))
    #expect(locations.addresses(of: 3) == nil)
    locations.store(here, of: 3)
    time.advance(by: .seconds(9))
    #expect(!locations.remove(3, olderThan: .seconds(10)) && locations.addresses(of: 3) == here)
    time.advance(by: .seconds(1))
    #expect(locations.remove(3, olderThan: .seconds(10)) && locations.addresses(of: 3) == nil)
    locations.store(here, of: 3)
    #expect(locations.remove(3, olderThan: .zero) && locations.addresses(of: 3) == nil)
  }

  @Test func evictsOldLocationsBeyondLimit() {
    let locations = VolumeLookupCache(time: ManualTime())
    for volume in 0..<UInt32(VolumeLookupCache.countMaximum) { locations.store(here, of: volume) }
    locations.store(here, of: .max)
    #expect(locations.addresses(of: UInt32(VolumeLookupCache.countMaximum / 2)) == here)
    #expect(locations.addresses(of: 0) == nil && locations.addresses(of: .max) == here)
  }

  @Test func lifetimeOfShardLocationsDependsOnCompleteness() {
    let time = ManualTime()
    let locations = ShardLookupCache(time: time)
    func locationsOfShards(_ count: Int) -> [Int: [VolumeAddress]] {
      Dictionary(uniqueKeysWithValues: (0..<count).map { ($0, here) })
    }
    for (count, seconds) in [(0, 11), (9, 11), (10, 7 * 60), (13, 7 * 60), (14, 37 * 60)] {
      locations.store(locationsOfShards(count), of: 3)
      time.advance(by: .seconds(seconds - 1))
      #expect(locations.addresses(of: 3, dataShards: 10, allShards: 14)?.count == count)
      time.advance(by: .seconds(1))
      #expect(locations.addresses(of: 3, dataShards: 10, allShards: 14) == nil)
    }
    #expect(locations.staleAddresses(of: 3)?.count == 14 && locations.staleAddresses(of: 4) == nil)
    locations.store(locationsOfShards(10), of: 3)
    locations.remove(here[0], ofShard: 4, of: 3)
    #expect(locations.addresses(of: 3, dataShards: 10, allShards: 14)?[4] == nil)
    time.advance(by: .seconds(11))
    #expect(locations.addresses(of: 3, dataShards: 10, allShards: 14) == nil)
  }

  /// Shards that a server did not return may be back, or on another server.
  @Test func shardLocationsExpireSoonAfterFailedRead() {
    let time = ManualTime()
    let locations = ShardLookupCache(time: time)
    let all = Dictionary(uniqueKeysWithValues: (0..<14).map { ($0, here) })
    func isValid() -> Bool { locations.addresses(of: 3, dataShards: 10, allShards: 14) != nil }
    locations.store(all, of: 3)
    time.advance(by: .seconds(10))
    locations.remove(here[0], ofShard: 4, of: 3)
    #expect(isValid())
    time.advance(by: .seconds(1))
    #expect(!isValid())
    // A later failure allows one lookup at once, but not one for each read.
    locations.store(all, of: 3)
    time.advance(by: .seconds(60))
    #expect(isValid())
    locations.remove(here[0], ofShard: 4, of: 3)
    #expect(!isValid())
    locations.store(all, of: 3)
    locations.remove(here[0], ofShard: 4, of: 3)
    #expect(isValid())
  }

  @Test func tooManyChangesRequireFullHeartbeat() async throws {
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    let queue = ChangeQueue(group.loops[0])
    let change = StoreChange.volumeMounted(.init())
    for _ in 0..<ChangeQueue.countMaximum { queue.append(change) }
    #expect(queue.take()?.count == ChangeQueue.countMaximum && queue.isEmpty)
    for _ in 0...ChangeQueue.countMaximum { queue.append(change) }
    #expect(!queue.isEmpty && queue.take() == nil && queue.isEmpty)
    await group.shutdown()
  }
}

@Suite struct LeaderDiscoveryTests {
  private let a = ServerAddress("a:1")!
  private let b = ServerAddress("b:1")!
  private let c = ServerAddress("c:1")!

  @Test func triesSeedsInTurn() {
    var search = LeaderDiscovery([a, b])
    #expect(search.begin() == .connect(a, after: .zero))
    #expect(search.step(after: .broken, with: a) == .connect(b, after: .seconds(5)))
    #expect(search.step(after: .broken, with: b) == .connect(a, after: .seconds(5)))
  }

  @Test func returnsToSeedsWhenLeaderIsUnavailable() {
    var search = LeaderDiscovery([a, b])
    _ = search.begin()
    #expect(search.step(after: .redirected(c), with: a) == .connect(c, after: .seconds(3)))
    #expect(search.step(after: .broken, with: c) == .connect(b, after: .seconds(5)))
  }

  @Test func givesUpAfterFourthDuplicateReport() {
    var search = LeaderDiscovery([a, b])
    _ = search.begin()
    for seconds in [2, 4, 8] {
      #expect(search.step(after: .duplicate, with: a) == .connect(a, after: .seconds(seconds)))
    }
    #expect(search.step(after: .duplicate, with: a) == .giveUp)
  }

  @Test func otherOutcomeResetsDuplicateCount() {
    var search = LeaderDiscovery([a])
    _ = search.begin()
    for _ in 0..<3 { _ = search.step(after: .duplicate, with: a) }
    _ = search.step(after: .broken, with: a)
    #expect(search.step(after: .duplicate, with: a) == .connect(a, after: .seconds(2)))
  }
}

@Suite struct ServerAddressTests {
  @Test(
    arguments: [
      ("localhost:9333", "localhost", 9333, 19333),
      ("127.0.0.1:9333.5000", "127.0.0.1", 9333, 5000),
      ("master-1.example:1", "master-1.example", 1, 10001),
      ("[2001:db8::1]:8080", "2001:db8::1", 8080, 18080),
      ("[::1]:60000.60001", "::1", 60000, 60001),
    ] as [(String, String, UInt16, UInt16)])
  func parsesHTTPAndGRPCPorts(text: String, host: String, port: UInt16, grpcPort: UInt16) throws {
    let address = try #require(ServerAddress(text))
    #expect(address.host == host && address.port == port && address.grpcPort == grpcPort)
    #expect(address.description == text)
  }

  @Test(arguments: [
    "", ":", "host", "host:", ":80", "host:0", "host:65536", "host:80.", "host:80.0", "host:80.1.2",
    "host:+80",
    "host:60000", "::1:80", "[::1]", "[]:80", "a b:80", "http://host:80", "host:80/", "u@host:80", "hóst:80",
    "host:80.99999",
    "host:000080",
  ])
  func rejectsInvalidAddresses(text: String) { #expect(ServerAddress(text) == nil) }

  @Test func equalityIgnoresGRPCPort() {
    #expect(ServerAddress("a:80.90") == ServerAddress("a:80"))
    #expect(ServerAddress("a:80") != ServerAddress("a:81"))
  }
}
