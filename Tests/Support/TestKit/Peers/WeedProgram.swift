import Foundation

/// SeaweedFS's program `weed`, installed by `scripts/setup`: master, volume server and shell in one.
public enum WeedProgram {
  /// The release that Varve's volume server is compatible with. Its indexes have offsets of five bytes.
  public static let path = Repository.root.appendingPathComponent(".venv/bin/weed").path
}
