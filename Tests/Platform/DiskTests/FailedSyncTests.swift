// A failed sync on the simulated disk behaves like the kernel's: it clears the dirty flags, so that the next
// sync succeeds without saving the data.

import Core
import Disk
import SimulatedDisk
import Testing

@Suite("Failed syncs") struct FailedSyncTests {
  /// A disk whose durable file `/file` holds eight sectors of ones, open for writing.
  private func start() throws -> (SimulatedFileSystem, File) {
    let files = SimulatedFileSystem(seed: 5)
    try files.replace(atomically: "/file", with: runs((1, 4096)))
    return (files, try files.open("/file", [.read, .write]))
  }

  private func failNextSync(_ files: SimulatedFileSystem, _ error: ErrorNumber = .inputOutput) {
    files.faults.removeAll()
    files.faults.add(FaultRule(.fail(error), on: [.syncData, .sync], at: .call(1)))
  }

  @Test func nextSyncSucceedsWithoutSavingData() throws {
    let (files, file) = try start()
    try file.write(runs((2, 4096)), at: 0)
    failNextSync(files)
    #expect(number { () throws(FileError) in try file.syncData() } == .inputOutput)
    try file.syncData()
    #expect(try files.contents(of: "/file", bytesMaximum: 4096) == runs((2, 4096)), "the cache has them")
    let kept = try files.afterCrash(.everything).contents(of: "/file", bytesMaximum: 4096)
    #expect(kept != runs((2, 4096)))
  }

  @Test func rewrittenPagesBecomeDurable() throws {
    let (files, file) = try start()
    try file.write(runs((2, 4096)), at: 0)
    failNextSync(files)
    #expect(throws: FileError.self) { try file.sync() }
    // One byte makes its whole page dirty again.
    try file.write(runs((3, 1)), at: 1000)
    try file.sync()
    let kept = try files.afterCrash(.nothing).contents(of: "/file", bytesMaximum: 4096)
    #expect(kept == runs((2, 1000), (3, 1), (2, 3095)))
  }

  @Test func errorIsReportedOncePerDescriptor() throws {
    let (files, file) = try start()
    let other = try files.open("/file", [.read, .write])
    try file.write(runs((2, 10)), at: 0)
    failNextSync(files, .noSpace)
    #expect(number { () throws(FileError) in try file.sync() } == .noSpace)
    #expect(number { () throws(FileError) in try other.sync() } == .noSpace)
    try other.sync()
    try file.sync()
    let later = try files.open("/file", .write)
    try later.sync()
  }

  @Test func retrySavesSizeWithoutData() throws {
    var lengths: Set<Int> = []
    for seed in 0..<40 as Range<UInt64> {
      let files = SimulatedFileSystem(seed: seed)
      try files.replace(atomically: "/file", with: runs((1, 512)))
      let file = try files.open("/file", .write)
      try file.write(runs((2, 4096)), at: 512)
      failNextSync(files)
      #expect(throws: FileError.self) { try file.sync() }
      try file.sync()
      let kept = try files.afterCrash(.nothing).contents(of: "/file", bytesMaximum: 1 << 20)
      #expect(kept.count == 4608)
      lengths.insert([UInt8](kept).count { $0 == 2 })
    }
    #expect(lengths.contains(0) && lengths.count > 2, "the amount written by the failed sync varies")
  }

  @Test func interruptedSyncIsRetried() throws {
    let (files, file) = try start()
    try file.write(runs((2, 4096)), at: 0)
    failNextSync(files, .interrupted)
    try file.syncData()
    #expect(try files.afterCrash(.nothing).contents(of: "/file", bytesMaximum: 4096) == runs((2, 4096)))
  }

  @Test func directorySyncLosesNames() throws {
    let files = SimulatedFileSystem(seed: 1)
    var kept = 0
    for index in 0..<20 {
      let path = FilePath("/file\(index)")
      _ = try files.open(path, [.write, .create])
      failNextSync(files)
      #expect(number { () throws(FileError) in try files.syncDirectory("/") } == .inputOutput)
      try files.syncDirectory("/")
      #expect(try files.exists(path))
      if try files.afterCrash(.everything).exists(path) { kept += 1 }
    }
    #expect(kept > 0 && kept < 20)
  }
}
