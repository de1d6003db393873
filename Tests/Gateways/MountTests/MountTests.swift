import CFuse
import Core
import Disk
import FileInterface
import FilesTestKit
import Foundation
import Glibc
import Mount
import Namespace
import Observability
import Runtime
import TestKit
import Testing

@Suite(.enabled(if: MountedDirectory.isPossible, MountedDirectory.reason)) struct MountTests {
  private static func create(_ path: String, _ text: String = "text") throws {
    try Data(text.utf8).write(to: URL(fileURLWithPath: path))
  }

  // MARK: Mounting

  @Test func refusesUnusableDirectories() async throws {
    let folder = try TemporaryFolder()
    try Self.create(folder.path("file"))
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    func error(at path: String, _ options: MountOptions = MountOptions()) async -> MountError? {
      do throws(MountError) {
        _ = try await Mount(at: path, of: ModelFileSystem(), options: options, on: group, logger: .disabled)
        return nil
      } catch {
        return error
      }
    }
    for (path, number) in [(folder.path("missing"), ENOENT), (folder.path("file"), ENOTDIR)] {
      let expected = MountError.unusableDirectory(path, SystemError(code: number, operation: "stat"))
      #expect(await error(at: path) == expected)
    }
    var options = MountOptions()
    options.kernelOptions = ["no-such-option"]
    let refusal = await error(at: folder.path, options)
    #expect(refusal?.description.contains("no-such-option") == true)
    await group.shutdown()
  }

  @Test func endsWhenUnmountedByOthers() async throws {
    try await MountedDirectory.with { mounted in
      _ = try InteropProgram.run("umount", [mounted.path])
      await mounted.mount.ended
    }
  }

  @Test func endsWhenItsLoopsStop() async throws {
    let folder = try TemporaryFolder()
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 2))
    let mount = try await Mount(at: folder.path, of: ModelFileSystem(), on: group, logger: .disabled)
    try await blocking { [path = folder.path("file")] in try Self.create(path) }
    await group.shutdown()
    await mount.ended
    #expect(try FileManager.default.contentsOfDirectory(atPath: folder.path) == [])
  }

  @Test func waitsForProgramsThatUseFiles() async throws {
    try await MountedDirectory.with { mounted in
      let descriptor = try await blocking { [path = mounted.path("file")] in
        open(path, O_CREAT | O_RDWR, 0o600)
      }
      async let unmounted: Void = mounted.mount.unmount()
      #expect(try await blocking { write(descriptor, "x", 1) } == 1)
      close(descriptor)
      await unmounted
    }
  }

  @Test func endsTheUseOfFilesAfterATimeout() async throws {
    var options = MountOptions()
    options.busyTimeout = .zero
    try await MountedDirectory.with(options: options) { mounted in
      let descriptor = try await blocking { [path = mounted.path("file")] in
        open(path, O_CREAT | O_RDWR, 0o600)
      }
      defer { close(descriptor) }
      await mounted.mount.unmount()
      #expect(error(of: write(descriptor, "x", 1)) != 0)
    }
  }

  // MARK: Processes

  @Test func aSignalUnmountsAndAKilledProcessLeavesNothingForLong() async throws {
    let folder = try TemporaryFolder()
    let program = BuiltProgram.url("mount-probe").path
    for signal in [SIGKILL, SIGTERM] {
      try await blocking { [path = folder.path] in
        let probe = try Subprocess(program, [path])
        let process = try #require(pid_t(try probe.next(after: "mounted by ")))
        try Self.create("\(path)/file")
        kill(process, signal)
        #expect((try? probe.rest()) == (signal == SIGTERM ? "" : nil))
      }
      var status = stat()
      #expect(error(of: stat(folder.path, &status)) == (signal == SIGKILL ? ENOTCONN : 0))
    }
    #expect(try FileManager.default.contentsOfDirectory(atPath: folder.path) == [])
  }

  // MARK: Requests

  @Test func namesDotsFirst() async throws {
    try await MountedDirectory.with { mounted in
      let names = try await blocking { [path = mounted.path] in
        for number in 0..<5 { try Self.create("\(path)/\(number)") }
        var names: [String] = []
        let stream = try #require(opendir(path))
        while let entry = readdir(stream) {
          names.append(
            withUnsafeBytes(of: entry.pointee.d_name) {
              String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self)
            })
        }
        closedir(stream)
        return names
      }
      #expect(names == [".", "..", "0", "1", "2", "3", "4"])
    }
  }

  @Test func reportsTheServicesErrors() async throws {
    let files = InterceptedFileSystem(ModelFileSystem()) { operation throws(FileOperationError) in
      switch operation {
      case .write: throw FileOperationError(.noSpace)
      case .read, .sync: throw FileOperationError(.inputOutput)
      default: break
      }
    }
    try await MountedDirectory.with(files) { mounted in
      try await blocking { [path = mounted.path("file")] in
        let descriptor = open(path, O_CREAT | O_RDWR, 0o600)
        #expect(error(of: write(descriptor, "x", 1)) == ENOSPC)
        #expect(error(of: ftruncate(descriptor, 10)) == 0)
        var byte: UInt8 = 0
        #expect(error(of: read(descriptor, &byte, 1)) == EIO)
        #expect(error(of: fsync(descriptor)) == EIO)
        #expect(error(of: close(descriptor)) == 0)
      }
    }
  }

  @Test func closeReportsLateErrors() async throws {
    let files = InterceptedFileSystem(ModelFileSystem()) { operation throws(FileOperationError) in
      if operation == .flush { throw FileOperationError(.noSpace) }
    }
    try await MountedDirectory.with(files) { mounted in
      try await blocking { [path = mounted.path("file")] in
        let descriptor = open(path, O_CREAT | O_RDWR, 0o600)
        #expect(write(descriptor, "x", 1) == 1)
        #expect(error(of: close(descriptor)) == ENOSPC)
        // Nothing was written.
        #expect(error(of: close(open(path, O_RDONLY))) == 0)
      }
    }
  }

  @Test func closeWaitsForTheFlushOfAnotherDescriptor() async throws {
    let flushes = LockedValue(0)
    let gate = AsyncSemaphore(permits: 0)
    let files = InterceptedFileSystem(ModelFileSystem()) { operation throws(FileOperationError) in
      guard operation == .flush else { return }
      let isFirst = flushes.withLock { count in
        count += 1
        return count == 1
      }
      if isFirst { do { try await gate.acquire() } catch { throw FileOperationError(.interrupted) } }
      throw FileOperationError(.noSpace)
    }
    try await MountedDirectory.with(files) { mounted in
      let (first, second) = try await blocking { [path = mounted.path("file")] in
        let descriptor = open(path, O_CREAT | O_RDWR | O_CLOEXEC, 0o600)
        #expect(write(descriptor, "x", 1) == 1)
        return (descriptor, fcntl(descriptor, F_DUPFD_CLOEXEC, 0))
      }
      async let firstError = blocking { error(of: close(first)) }
      defer { gate.release() }
      try await waitUntil { flushes.withLock { $0 } >= 1 }
      #expect(try await blocking { error(of: close(second)) } == ENOSPC)
      gate.release()
      #expect(try await firstError == ENOSPC)
    }
  }

  /// All loops execute as many slow requests as they may; those that need not wait go on.
  @Test func slowRequestsDelayNoOthers() async throws {
    let reads = LockedValue(0)
    let gate = AsyncSemaphore(permits: 0)
    let files = InterceptedFileSystem(ModelFileSystem()) { operation throws(FileOperationError) in
      guard operation == .read else { return }
      reads.withLock { $0 += 1 }
      do { try await gate.acquire() } catch { throw FileOperationError(.interrupted) }
    }
    try await MountedDirectory.with(files) { mounted in
      try await blocking { [path = mounted.path] in
        for number in 0..<40 { try Self.create("\(path)/\(number)") }
      }
      try await withThrowingTaskGroup(of: String.self) { group in
        for number in 0..<40 {
          group.addTask {
            try await blocking { [path = mounted.path] in
              String(decoding: try Data(contentsOf: URL(fileURLWithPath: "\(path)/\(number)")), as: UTF8.self)
            }
          }
        }
        try await blocking { [path = mounted.path] in
          try blockUntil { reads.withLock({ $0 }) >= 40 }
          try Self.create("\(path)/another")
          #expect(try FileManager.default.contentsOfDirectory(atPath: path).count == 41)
        }
        gate.release(1000)
        for try await text in group { #expect(text == "text") }
      }
    }
  }

  // MARK: Caches

  /// The kernel may cache for 60 seconds, but is told of changes.
  @Test func showsChangesOfOtherClients() async throws {
    let model = ModelFileSystem()
    let other = model.anotherClient()
    try await MountedDirectory.with(model) { mounted in
      let path = mounted.path("file")
      try await blocking { #expect(access(path, F_OK) != 0) }
      let opened = try await other.createAndOpen(
        NewNode(.file, mode: 0o644), as: ByteBuffer("file"), in: .root, [.read, .write], as: .root)
      try await blocking { try blockUntil { access(path, F_OK) == 0 } }
      for text in ["first", "a longer one", "short"] {
        _ = try await other.setAttributes(
          AttributeChange(size: 0), of: opened.attributes.inode, through: opened.handle, as: .root)
        try await other.write(ByteBuffer(text), to: opened.handle, at: 0)
        try await blocking {
          try blockUntil { try String(contentsOfFile: path, encoding: .utf8) == text }
        }
      }
      try await other.unlink(ByteBuffer("file"), in: .root, as: .root)
      try await blocking { try blockUntil { access(path, F_OK) != 0 } }
    }
  }

  // MARK: Programs

  @Test(arguments: ["", "cache=off"])
  func keepsTheContentOfARandomlyChangedFile(_ option: String) async throws {
    var options = MountOptions()
    if !option.isEmpty { #expect(try options.apply(option[...])) }
    try await MountedDirectory.with(options: options) { mounted in
      let program = Repository.root.appendingPathComponent("Tests/System/mount/random_file.py").path
      let output = try await blocking { [path = mounted.path] in
        try InteropProgram.run("python3", [program, path, "--count", "3000"])
      }
      #expect(String(decoding: output, as: UTF8.self).hasPrefix("3000 operations"))
    }
  }
}
