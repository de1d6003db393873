import Core
import Disk
import Glibc
import Runtime
import SimulatedDisk
import TestKit
import Testing

/// A file system under conformance test.
enum Subject: String, CaseIterable, CustomTestStringConvertible {
  case local, simulated, faulty

  var testDescription: String { rawValue }

  /// Runs `body` with a new temporary directory.
  func withDirectory<Result>(
    _ body: (any FileSystem, FilePath) throws -> Result
  ) throws -> Result {
    switch self {
    case .local:
      return try withLocalDirectory { try body(LocalFileSystem(), $0) }
    case .simulated:
      let files = SimulatedFileSystem()
      try files.createDirectories("/deep/base")
      return try body(files, "/deep/base")
    case .faulty:
      // Without rules the wrapper must not change the behaviour.
      let files = FaultyFileSystem(
        wrapping: LocalFileSystem(), random: SeededRandom(seed: 1), capacityBytes: 1 << 40)
      return try withLocalDirectory { try body(files, $0) }
    }
  }
}

/// Runs `body` with a new temporary directory.
func withLocalDirectory<Result>(_ body: (FilePath) throws -> Result) throws -> Result {
  let files = LocalFileSystem()
  let directory = try files.createTemporaryDirectory(in: temporaryRoot, prefix: "varve-files-")
  defer {
    do {
      try files.removeTree(directory)
    } catch {
      print("left behind: \(error)")
    }
  }
  return try body(directory)
}

/// The directory for temporary files.
let temporaryRoot = FilePath(getenv("TMPDIR").map { String(cString: $0) } ?? "/tmp")

/// The error number with which `body` fails.
func number(of body: () throws(FileError) -> Void) -> ErrorNumber? {
  do {
    try body()
    return nil
  } catch {
    return error.number
  }
}

/// Bytes in run-length form: pairs of a byte and its count.
func runs(_ runs: (UInt8, Int)...) -> ByteBuffer {
  var buffer = ByteBuffer()
  for (byte, count) in runs { buffer.append(repeating: byte, count: count) }
  return buffer
}

extension FileSystem {
  /// Makes a file that holds `text`.
  func put(_ text: String, at path: FilePath) throws(FileError) {
    let file = try open(path, [.write, .create, .truncate])
    try file.write(ByteBuffer(text), at: 0)
    try file.close()
  }

  /// The text a file holds.
  func text(of path: FilePath) throws(FileError) -> String {
    let bytes = try contents(of: path, bytesMaximum: 1 << 20)
    return String(validating: bytes) ?? "not UTF-8: \(bytes)"
  }

  /// The names in a directory.
  func names(in path: FilePath) throws(FileError) -> [String] { try list(path).map(\.name) }
}

extension File {
  /// Up to `count` bytes from `offset`, as text.
  func text(at offset: Int, count: Int) throws(FileError) -> String {
    var buffer = ByteBuffer()
    try read(into: &buffer, count: count, at: offset)
    return String(validating: buffer) ?? "not UTF-8: \(buffer)"
  }
}
