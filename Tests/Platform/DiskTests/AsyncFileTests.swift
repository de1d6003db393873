import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@Suite struct AsyncFileTests {
  private func withPool(
    threads: Int = 2, queueLimit: Int = 64,
    _ body: (SimulatedFileSystem, AsyncFileSystem) async throws -> Void
  ) async throws {
    let simulated = SimulatedFileSystem()
    try await TestKit.withPool(threads: threads, queueLimit: queueLimit) { pool in
      try await body(simulated, AsyncFileSystem(simulated, pool: pool))
    }
  }

  @Test func durableOperationsSurviveCrash() async throws {
    try await withPool { simulated, files in
      try await files.createDirectories("/a/b")
      try simulated.put("x", at: "/a/b/file")
      try await files.replace(atomically: "/a/other", with: ByteBuffer("whole"))

      try await files.removeDurably("/a/b/file")
      #expect(try simulated.afterCrash(.nothing).text(of: "/a/other") == "whole")
      #expect(try await files.contents(of: "/a/other", bytesMaximum: 9) == ByteBuffer("whole"))
      #expect(try await files.status(of: "/a/other").bytes == 5)
    }
  }

  @Test func stoppedPoolRefusesOperations() async throws {
    try await withPool { simulated, files in
      try simulated.put("x", at: "/file")
      let file = AsyncFile(try files.files.open("/file", [.read, .write]), pool: files.pool)
      await files.pool.shutdown()
      await #expect(throws: FileError.notRun(.write, path: "/file", .shutDown)) {
        try await file.write(ByteBuffer("y"), at: 0)
      }
      #expect(try simulated.text(of: "/file") == "x")

    }
  }

  @Test func fullPoolRefusesOperations() async throws {
    try await withPool(threads: 1, queueLimit: 0) { simulated, files in
      try simulated.put("x", at: "/file")
      let file = AsyncFile(try files.files.open("/file", [.read, .write]), pool: files.pool)
      let busy = ThreadSemaphore()
      let free = ThreadSemaphore()
      async let blocked: Void = file.perform(.write) { _ throws(FileError) in
        busy.signal()
        free.wait()
      }
      await Task.detached { busy.wait() }.value
      await #expect(throws: FileError.notRun(.write, path: "/file", .saturated(queued: 0))) {
        try await file.write(ByteBuffer("y"), at: 0)
      }
      free.signal()
      try await blocked
    }
  }

  @Test func tasksAndThreadsShareAFile() async throws {
    try await withPool(threads: 4, queueLimit: 1000) { simulated, files in
      try await withLocalDirectoryAsync { directory in
        for (system, path) in [
          (simulated as any FileSystem, FilePath("/shared")), (LocalFileSystem(), directory / "shared"),
        ] {
          let files = AsyncFileSystem(system, pool: files.pool)
          let file = AsyncFile(try files.files.open(path, [.read, .write, .create]), pool: files.pool)
          try await withThrowingTaskGroup(of: Void.self) { group in
            for index in 0..<32 {
              group.addTask {
                let piece = runs((UInt8(index + 1), 1000))
                for round in 0..<4 {
                  try await file.write(piece, at: (index * 4 + round) * 1000)
                  var back = ByteBuffer()
                  try file.file.read(exactly: 1000, into: &back, at: (index * 4 + round) * 1000)
                  #expect(back == piece)
                }
              }
            }
            try await group.waitForAll()
          }
          #expect(try file.file.status().bytes == 128_000)
          try file.file.close()
        }
      }
    }
  }
}

/// Runs `body` with a new temporary directory.
private func withLocalDirectoryAsync(_ body: (FilePath) async throws -> Void) async throws {
  let files = LocalFileSystem()
  let directory = try files.createTemporaryDirectory(in: temporaryRoot, prefix: "varve-files-")
  do {
    try await body(directory)
  } catch {
    try files.removeTree(directory)
    throw error
  }
  try files.removeTree(directory)
}
