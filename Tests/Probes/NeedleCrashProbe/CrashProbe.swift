import Core
import Disk
import Glibc
import Needles
import Runtime

/// `needle-crash-probe FOLDER FIRST`: writes needles from number FIRST on to volume 1 in the folder, and
/// prints each number as eight bytes once the needle is stored. NeedlesTests kills the process and checks the
/// volume.
@main
struct CrashProbe {
  private static let writers: UInt64 = 8

  static func main() async throws {
    let arguments = CommandLine.arguments
    guard arguments.count == 3, let first = UInt64(arguments[2]) else { exit(64) }
    let pool = try BlockingPool(name: "probe", threads: 4, queueLimit: 64)
    let volume = try NeedleVolume.open(
      VolumePaths(id: 1, directory: FilePath(arguments[1])),
      VolumeDependencies(files: LocalFileSystem(), pool: pool))
    try await withThrowingTaskGroup(of: Void.self) { group in
      for writer in 0..<writers {
        group.addTask {
          for id in stride(from: first + writer, to: .max, by: Int(writers)) {
            let needle = Needle(id: NeedleID(rawValue: id), cookie: 1, data: content(of: id))
            _ = try await volume.write(needle, isDurable: id % 1000 == 0)
            acknowledge(id)
          }
        }
      }
      try await group.waitForAll()
    }
  }

  /// Up to 3000 bytes that are different for each needle.
  private static func content(of id: UInt64) -> ByteBuffer {
    ByteBuffer("needle \(id) " + String(repeating: "x", count: Int(id % 3000)))
  }

  private static func acknowledge(_ id: UInt64) {
    // Writes of less than PIPE_BUF bytes are atomic, so numbers are complete.
    let written = withUnsafeBytes(of: id) { write(STDOUT_FILENO, $0.baseAddress, $0.count) }
    precondition(written == 8, "standard output is closed")
  }
}
