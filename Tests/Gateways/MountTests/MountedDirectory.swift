import FileInterface
import FilesTestKit
import Foundation
import Glibc
import Mount
import Observability
import Runtime
import TestKit
import Testing

/// A file system that a test has mounted.
struct MountedDirectory {
  let path: String
  let mount: Mount

  /// True when this process may mount with FUSE.
  static let isPossible = geteuid() == 0 && access("/dev/fuse", R_OK | W_OK) == 0
  static let reason: Comment = "needs root and /dev/fuse"

  /// Mounts a file system, runs `body`, and unmounts it.
  static func with(
    _ operations: any FileOperations = ModelFileSystem(), options: MountOptions = MountOptions(),
    _ body: (MountedDirectory) async throws -> Void
  ) async throws {
    let folder = try TemporaryFolder()
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 2))
    do {
      let mount = try await Mount(
        at: folder.path, of: operations, options: options, on: group, logger: .disabled)
      do {
        try await body(MountedDirectory(path: folder.path, mount: mount))
      } catch {
        await mount.unmount()
        throw error
      }
      await mount.unmount()
    } catch {
      await group.shutdown()
      throw error
    }
    await group.shutdown()
    // The folder is empty again and will be removed.
    #expect(try FileManager.default.contentsOfDirectory(atPath: folder.path) == [])
  }

  func path(_ name: String) -> String { "\(path)/\(name)" }
}

/// The errno of a call that returns -1 for an error; 0 if it returned something else.
func error(of result: some SignedInteger) -> Int32 { result == -1 ? errno : 0 }
