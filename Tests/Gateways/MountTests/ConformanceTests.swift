import Foundation
import Glibc
import Mount
import TestKit
import Testing

/// Runs Tests/System/mount/posix.py on a local ext4 and on a mount: each call has the same result.
@Suite(.enabled(if: MountedDirectory.isPossible, MountedDirectory.reason)) struct ConformanceTests {
  /// Lines that may differ.
  private static func exceptions(_ option: String) -> [String] {
    // The model forgets a removed directory at once, attributes and all. On ext4 it has them until no process works in it.
    var exceptions = ["rmdir effects_of_rmdir, listing it"]
    if option == "cache=off" {
      exceptions += [
        "rmdir effects_of_rmdir, creating in a removed directory",
        "rmdir effects_of_rmdir, making a directory there",
      ]
    }
    return exceptions
  }

  private static func results(in directory: String) async throws -> [String] {
    let program = Repository.root.appendingPathComponent("Tests/System/mount/posix.py").path
    let output = try await blocking { try InteropProgram.run("python3", [program, directory]) }
    return String(decoding: output, as: UTF8.self).split(separator: "\n").map(String.init)
  }

  private static let isExt4: Bool = {
    do {
      let type = try InteropProgram.run(
        "stat", ["-f", "-c", "%T", FileManager.default.temporaryDirectory.path])
      return String(decoding: type, as: UTF8.self) == "ext2/ext3\n"
    } catch {
      return false
    }
  }()

  @Test(
    .enabled(if: isExt4, "needs temporary files on ext4"), arguments: ["", "cache=off"])
  func behavesLikeExt4(_ option: String) async throws {
    let local = try TemporaryFolder(onDisk: true)
    var options = MountOptions()
    if !option.isEmpty { #expect(try options.apply(option[...])) }
    let expected = try await Self.results(in: local.path)
    try await MountedDirectory.with(options: options) { mounted in
      let actual = try await Self.results(in: mounted.path)
      #expect(actual.count == expected.count)
      let differences = zip(expected, actual).filter { expected, actual in
        expected != actual && !Self.exceptions(option).contains { expected.hasPrefix($0) }
      }
      #expect(differences.map { "ext4: \($0), mount: \($1)" } == [])
    }
  }
}
