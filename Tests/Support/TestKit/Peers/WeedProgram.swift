import Foundation

/// SeaweedFS's program `weed`, installed by `scripts/setup`: master, volume server and shell in one.
public enum WeedProgram {
  /// The release that Varve's volume server is compatible with. Its indexes have offsets of five bytes.
  public static let path = Repository.root.appendingPathComponent(".venv/bin/weed").path

  /// An older release with offsets of four bytes, which is the default when SeaweedFS is built.
  public static let fourBytePath = Repository.root.appendingPathComponent(".peers/seaweedfs/bin/weed").path

  /// Runs commands in `weed shell` and returns its output.
  ///
  /// - Parameter filer: for commands about files.
  public static func shell(
    _ commands: [String], master: SeaweedServer, filer: SeaweedServer? = nil
  ) throws -> String {
    let input = Data((commands + ["exit", ""]).joined(separator: "\n").utf8)
    let arguments = ["shell", "-master=\(master.address)"] + (filer.map { ["-filer=\($0.address)"] } ?? [])
    return String(decoding: try InteropProgram.run(path, arguments, input: input), as: UTF8.self)
  }
}
