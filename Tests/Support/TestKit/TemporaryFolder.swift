public import Foundation
import Glibc

/// A temporary folder, which is removed with the last reference.
public final class TemporaryFolder {
  private let folder: URL

  /// The place of temporary folders: TEST_MEMORY, where syncs cost nothing, if the runner has found such a place.
  private static let parent = ProcessInfo.processInfo.environment["TEST_MEMORY"] ?? parentOnDisk
  private static let parentOnDisk = FileManager.default.temporaryDirectory.path

  /// Creates an empty folder.
  ///
  /// - Parameter onDisk: true if the test is about what a real disk or its file system does. That includes reads from the
  ///   page cache that must not wait, which tmpfs refuses.
  public init(onDisk: Bool = false) throws {
    folder = URL(fileURLWithPath: onDisk ? Self.parentOnDisk : Self.parent).appendingPathComponent(
      "varve-test-\(UUID().uuidString)")
    try FileManager.default.createDirectory(at: folder, withIntermediateDirectories: true)
  }

  deinit {
    do {
      try FileManager.default.removeItem(at: folder)
    } catch {
      print("could not remove \(folder.path): \(error)")
    }
  }

  /// Creates a folder for a server with a Unix socket, whose path has at most 107 bytes. The caller removes it.
  static func createForSocket(of server: String) throws -> String {
    let name = "varve-\(server)-XXXXXX"
    let longestSocket = "\(parent)/\(name)/.s.PGSQL.65535"
    var template = Array("\(longestSocket.utf8.count <= 107 ? parent : "/tmp")/\(name)".utf8CString)
    guard mkdtemp(&template) != nil else { throw TestFailure("mkdtemp failed with \(errno)") }
    return String(decoding: template.dropLast().map(UInt8.init(bitPattern:)), as: UTF8.self)
  }

  /// The folder's path.
  public var path: String { folder.path }

  /// The URL of `name` in the folder.
  public func url(_ name: String) -> URL { folder.appendingPathComponent(name) }

  /// The path of `name` in the folder.
  public func path(_ name: String) -> String { url(name).path }
}

/// A tmpfs with a size limit, mounted for a test.
public enum SmallDisk {
  /// True when this process may mount file systems.
  public static let isPossible: Bool = {
    guard geteuid() == 0 else { return false }
    do {
      try withMounted(bytes: 65_536) { _ in }
      return true
    } catch {
      return false
    }
  }()

  /// Mounts a file system, runs `body` with its path, and unmounts it.
  public static func withMounted(bytes: Int, _ body: (String) async throws -> Void) async throws {
    let folder = try mounted(bytes)
    defer { umount2(folder.path, Int32(MNT_DETACH)) }
    try await body(folder.path)
  }

  /// Mounts a file system, runs a synchronous `body` with its path, and unmounts it.
  public static func withMounted(bytes: Int, _ body: (String) throws -> Void) throws {
    let folder = try mounted(bytes)
    defer { umount2(folder.path, Int32(MNT_DETACH)) }
    try body(folder.path)
  }

  private static func mounted(_ bytes: Int) throws -> TemporaryFolder {
    let folder = try TemporaryFolder()
    guard mount("tmpfs", folder.path, "tmpfs", 0, "size=\(bytes)") == 0 else { throw failure("mount") }
    return folder
  }

  /// Creates a file that fills the file system.
  public static func fill(_ path: String) throws {
    let descriptor = open(path, O_CREAT | O_WRONLY, 0o600)
    guard descriptor >= 0 else { throw failure("open") }
    defer { close(descriptor) }
    let page = [UInt8](repeating: 1, count: 4096)
    while write(descriptor, page, page.count) > 0 {}
    guard errno == ENOSPC else { throw failure("write") }
  }

  private static func failure(_ call: String) -> TestFailure {
    TestFailure("\(call) failed with \(errno)")
  }
}
