import Core
import Disk
import Foundation
import Needles
import Runtime
import TestKit
import Testing

/// Interop with SeaweedFS's command-line tools.
@Suite("Interop with weed export and weed fix") struct ToolInteropTests {
  private func weed(_ arguments: [String]) throws -> String {
    String(decoding: try InteropProgram.run(WeedProgram.path, arguments), as: UTF8.self)
  }

  private func fill(_ volume: NeedleVolume) async throws {
    for id in 1...20 {
      var needle = Needle(
        id: NeedleID(rawValue: UInt64(id)), cookie: 7, data: ByteBuffer("content \(id)"),
        name: ByteBuffer("file-\(id)"), mime: ByteBuffer("text/plain"), pairs: ByteBuffer(#"{"Owner":"me"}"#),
        lastModified: 1_700_000_000, ttl: id % 2 == 0 ? .none : TimeToLive(parsing: "9y"))
      _ = try await volume.write(needle)
      if id % 5 == 0 {
        needle.data = ByteBuffer("later \(id)")
        _ = try await volume.write(
          Needle(
            id: needle.id, cookie: 7, data: needle.data, name: needle.name, lastModified: 1_700_000_000))
      }
    }
    _ = try await volume.delete(3, cookie: 7)
    _ = try await volume.delete(10, cookie: 7)
  }

  @Test func weedExportFindsLiveNeedles() async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let fixture = try VolumeFixture(LocalFileSystem(), directory: FilePath(folder.path))
    let volume = try fixture.create()
    try await fill(volume)
    for round in 0..<2 {
      if round == 1 {
        try await volume.compact()
        try await volume.commitCompaction()
      }
      let archive = folder.path("out-\(round).tar")
      _ = try weed([
        "export", "-dir=\(folder.path)", "-collection=c", "-volumeId=7", "-o=\(archive)",
        "-fileNameFormat={{.Name}}",
      ])
      let names = String(decoding: try InteropProgram.run("tar", ["-tf", archive]), as: UTF8.self)
        .split(separator: "\n").map(String.init).sorted()
      #expect(names == (1...20).filter { $0 != 3 && $0 != 10 }.map { "file-\($0)" }.sorted())
      for (id, text) in [(2, "content 2"), (5, "later 5"), (20, "later 20")] {
        let content = try InteropProgram.run("tar", ["-xOf", archive, "file-\(id)"])
        #expect(String(decoding: content, as: UTF8.self) == text)
      }
    }
  }

  @Test func opensIndexOfWeedFix() async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let fixture = try VolumeFixture(LocalFileSystem(), directory: FilePath(folder.path))
    var volume = try fixture.create()
    try await fill(volume)
    let before = volume.statistics.counts
    try await volume.close()
    try fixture.files.remove(fixture.paths.path(.index))
    _ = try weed(["fix", "-volumeId=7", "-collection=c", folder.path])
    volume = try fixture.open()
    #expect(volume.statistics.isWritable)
    #expect(volume.statistics.counts.highestID == before.highestID)
    #expect(try await volume.read(5).text == "later 5")
    #expect(try await volume.read(1).pairs == ByteBuffer(#"{"Owner":"me"}"#))
    await #expect(throws: NeedleError.self) { try await volume.read(3) }
    _ = try await volume.write(needle(21, "new"))
    #expect(try await volume.read(21).text == "new")
  }
}
