import Core
import Disk
import Foundation
import GRPC
import Needles
import Observability
import Runtime
import TestKit
import Testing
import VolumeProtocol

/// Interop with SeaweedFS's volume server: both create the same shards, and it reads and decodes ours.
@Suite("Interop with SeaweedFS's erasure coding", .serialized) struct ServerInteropTests {
  /// Runs `body` with a master and a volume server on a folder.
  private func withServer(
    on folder: String,
    _ body: (SeaweedServer, VolumeServerPb_VolumeServerServiceClient) async throws -> Void
  ) async throws {
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 2))
    let outcome: Result<Void, any Error>
    do {
      // Waiting for servers blocks a thread, which must not be one of the other tests.
      try await withTaskExecutorPreference(group.loops[0]) {
        let master = try SeaweedServer.master()
        let server = try SeaweedServer.volumeServer(of: master, directories: [folder])
        let channel = GRPCChannel(
          GRPCChannel.Configuration(host: "127.0.0.1", port: server.grpcPort), on: group.loops[1],
          logger: .disabled)
        let outcome: Result<Void, any Error>
        do {
          outcome = .success(try await body(server, VolumeServerPb_VolumeServerServiceClient(channel)))
        } catch {
          print(server.logText.suffix(3000))
          outcome = .failure(error)
        }
        await channel.close(within: .zero)
        try outcome.get()
      }
      outcome = .success(())
    } catch {
      outcome = .failure(error)
    }
    await group.shutdown()
    try outcome.get()
  }

  private static func text(_ id: Int, _ length: Int) -> String {
    repeated("needle \(id) ", bytes: length)
  }

  /// The lengths of the needles, which cover several blocks.
  private static let lengths = [20, 5000, 3_000_000, 1, 2_200_000, 4_000_000, 100]

  private func fill(_ volume: NeedleVolume) async throws {
    for (index, length) in Self.lengths.enumerated() {
      let needle = Needle(
        id: NeedleID(rawValue: UInt64(index + 1)), cookie: 0x1234_5678,
        data: ByteBuffer(Self.text(index + 1, length)))
      _ = try await volume.write(needle)
    }
    _ = try await volume.delete(2, cookie: 0x1234_5678)
  }

  /// Reads every needle from the server. It serves shards only after its master has registered them.
  private func expectAll(_ server: SeaweedServer, except deleted: Set<Int>) {
    let end = Date(timeIntervalSinceNow: TimeInterval(Patience.seconds))
    while server.get("/7,0112345678").contains(" 500 "), Date() < end {}
    for (index, length) in Self.lengths.enumerated() {
      let response = server.get("/7,0\(index + 1)12345678")
      if deleted.contains(index + 1) {
        #expect(response.contains(" 404 "), "needle \(index + 1)")
      } else {
        #expect(response.hasSuffix("\r\n\r\n" + Self.text(index + 1, length)), "needle \(index + 1)")
      }
    }
  }

  @Test(
    arguments: [(10, 4), (4, 2), (3, 5)])
  func createsSameShards(data: Int, parity: Int) async throws {
    let counts = try #require(ShardCounts(data: data, parity: parity))
    let folder = try TemporaryFolder(onDisk: true)
    let ours = try ErasureFixture(LocalFileSystem(), directory: FilePath(folder.path("ours")))
    let theirs = try ErasureFixture(LocalFileSystem(), directory: FilePath(folder.path("theirs")))
    let volume = try await ours.create([])
    try await fill(volume)
    try await volume.sync()
    for file in [VolumeFile.data, .index] {
      try ours.files.replace(atomically: theirs.paths.path(file), with: ours.content(ours.paths.path(file)))
    }
    var info = volume.info
    var shards = VolumeInfo.ShardConfiguration()
    shards.dataShards = UInt32(data)
    shards.parityShards = UInt32(parity)
    info.shards = shards
    try info.store(theirs.files, at: theirs.paths.path(.info))
    try await withServer(on: theirs.paths.directory.string) { _, calls in
      var request = VolumeServerPb_VolumeEcShardsGenerateRequest()
      request.volumeID = 7
      request.collection = "c"
      _ = try await calls.volumeEcShardsGenerate(request)
    }
    let made = try await VolumeEncoder(ours.parts, counts: counts).run(volume)
    for shard in 0..<counts.all {
      let mine = try ours.content(ours.paths.shardPath(shard))
      let seaweed = try theirs.content(theirs.paths.shardPath(shard))
      #expect(mine == seaweed, "shard \(shard)")
    }
    #expect(try !theirs.files.exists(theirs.paths.shardPath(counts.all)))
    let ourIndex = try ours.content(ours.paths.path(.shardIndex))
    #expect(try theirs.content(theirs.paths.path(.shardIndex)) == ourIndex)
    let ourChecksums = try #require(try ShardChecksums.parse(ours.content(ours.paths.shardChecksumsPath)))
    let theirChecksums = try #require(
      try ShardChecksums.parse(theirs.content(theirs.paths.shardChecksumsPath)))
    #expect(ourChecksums.rows == theirChecksums.rows && ourChecksums.counts == theirChecksums.counts)
    let theirInfo = try #require(try VolumeInfo.load(theirs.files, from: theirs.paths.path(.info)))
    #expect(theirInfo.shards?.blockBytes == made.shards?.blockBytes)
    #expect(theirInfo.dataFileBytes == made.dataFileBytes && theirInfo.version == made.version)
    let opened = try theirs.open(except: [0, 1])
    for (index, length) in Self.lengths.enumerated() where index != 1 {
      let needle = try await opened.read(NeedleID(rawValue: UInt64(index + 1)))
      #expect(needle.data == ByteBuffer(Self.text(index + 1, length)))
    }
  }

  @Test(
    arguments: [VolumeEncoder.Layout.oneRow, .striped])
  func seaweedReadsRebuildsAndDecodesOurShards(layout: VolumeEncoder.Layout) async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let fixture = try ErasureFixture(LocalFileSystem(), directory: FilePath(folder.path))
    let volume = try await fixture.create([])
    try await fill(volume)
    try await VolumeEncoder(fixture.parts, layout: layout).run(volume)
    try await volume.close()
    try fixture.removeVolume()
    try await fixture.open().delete(7)
    // Two shards that the server must rebuild.
    for shard in [0, 11] { try fixture.files.remove(fixture.paths.shardPath(shard)) }
    try await withServer(on: folder.path) { server, calls in
      expectAll(server, except: [2, 7])
      var rebuild = VolumeServerPb_VolumeEcShardsRebuildRequest()
      rebuild.volumeID = 7
      rebuild.collection = "c"
      #expect(try await calls.volumeEcShardsRebuild(rebuild).rebuiltShardIds == [0, 11])
      var mount = VolumeServerPb_VolumeEcShardsMountRequest()
      mount.volumeID = 7
      mount.collection = "c"
      mount.shardIds = [0]
      _ = try await calls.volumeEcShardsMount(mount)
      var decode = VolumeServerPb_VolumeEcShardsToVolumeRequest()
      decode.volumeID = 7
      decode.collection = "c"
      _ = try await calls.volumeEcShardsToVolume(decode)
      var open = VolumeServerPb_VolumeMountRequest()
      open.volumeID = 7
      _ = try await calls.volumeMount(open)
      expectAll(server, except: [2, 7])
    }
  }

  @Test func seaweedOpensDecodedVolume() async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let fixture = try ErasureFixture(LocalFileSystem(), directory: FilePath(folder.path))
    let volume = try await fixture.create([])
    try await fill(volume)
    try await VolumeEncoder(fixture.parts).run(volume)
    try await volume.close()
    try fixture.removeVolume()
    try await VolumeDecoder(fixture.parts).run(fixture.paths)
    try fixture.paths.removeShards(fixture.files)
    try await withServer(on: folder.path) { server, calls in
      expectAll(server, except: [2])
      var request = VolumeServerPb_VolumeStatusRequest()
      request.volumeID = 7
      let status = try await calls.volumeStatus(request)
      #expect(!status.isReadOnly)
    }
  }
}
