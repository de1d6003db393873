import Chunks
import Core
import Disk
import Namespace
import Runtime
import TestKit
import Testing

@testable import FileService

/// Drives a `WriteBuffer` as the service does, with stripes of four bytes, and with dictionaries for the chunks and the tables.
private struct Driver {
  enum Step: Sendable {
    case write(String, at: Int)
    case truncate(Int)
    case punch(UInt64)
    /// The chunks of all dirty stripes are written, or cannot be written.
    case store, storeFails
    case commit
    /// The commit fails, and its event is in the log or not.
    case commitFails(isRecorded: Bool)
    /// Only a pending truncation to zero is committed.
    case commitTruncation
    case close
  }

  static let stripeBytes = 4

  var buffer: WriteBuffer
  /// The content of stripes by their version, which is unique here.
  private(set) var chunks: [UInt64: [UInt8]] = [:]
  private(set) var table: [UInt64: FileStripe] = [:]
  private(set) var recorded: FileAttributes
  private(set) var dirtyBytes = 0
  private var lastVersion: UInt64 = 1
  private var clock: Int64 = 0

  /// Opens a file with committed content.
  init(_ content: String = "") throws {
    let never = Timestamp(nanoseconds: 0)
    recorded = FileAttributes(
      inode: InodeNumber(2), fileID: UUID(high: 0, low: 2), kind: .file, mode: 0o4755, links: 1, user: 0,
      group: 0,
      size: 0, storedBytes: 0, accessed: never, modified: never, changed: never, created: never, generation: 1
    )
    let coding = try StripeCoding(dataChunks: 2, parityChunks: 1, stripeBytes: Self.stripeBytes)
    buffer = WriteBuffer(recorded, coding: coding, isNew: false)
    run([.write(content, at: 0), .commit])
    buffer = WriteBuffer(recorded, coding: coding, isNew: false)
  }

  /// The content that a reader of the open file gets, with dots for zeros.
  mutating func content() -> String {
    let size = Int(buffer.attributes.size)
    return Self.text(size, (0...size / Self.stripeBytes).map { bytes(of: UInt64($0)) })
  }

  /// The content after a crash, with question marks for chunks that were removed.
  var recordedContent: String {
    let size = Int(recorded.size)
    return Self.text(size, (0...size / Self.stripeBytes).map { table[UInt64($0)].map(bytes(in:)) ?? [] })
  }

  /// The number of stripes whose chunks exist although the tables do not have them.
  var unlisted: Int { Set(chunks.keys).subtracting(table.values.map(\.version)).count }

  private static func text(_ size: Int, _ stripes: [[UInt8]]) -> String {
    let bytes = stripes.flatMap { $0 + [UInt8](repeating: 0, count: stripeBytes - $0.count) }
    return String(decoding: bytes.prefix(size).map { $0 == 0 ? UInt8(ascii: ".") : $0 }, as: UTF8.self)
  }

  private func bytes(in stripe: FileStripe) -> [UInt8] {
    chunks[stripe.version] ?? [UInt8](repeating: UInt8(ascii: "?"), count: stripe.contentBytes)
  }

  private mutating func bytes(of index: UInt64) -> [UInt8] {
    if let bytes = buffer.read(0..<Self.stripeBytes, of: index) {
      return bytes.withReadableBytes { Array($0) }
    }
    return stripe(index) { $0.source(of: index) }.map(bytes(in:)) ?? []
  }

  private mutating func stripe(_ index: UInt64, _ source: (WriteBuffer) -> WriteBuffer.Source) -> FileStripe?
  {
    if source(buffer) == .unknown {
      buffer.remember(table[index].map { [$0] } ?? [], in: index..<index + 1, commits: buffer.commits)
    }
    if case .chunks(let stripe) = source(buffer) { return stripe }
    return nil
  }

  private mutating func perform(_ effects: WriteBuffer.Effects) {
    dirtyBytes += effects.dirtyBytes
    for stripe in effects.garbage { chunks[stripe.version] = nil }
  }

  mutating func run(_ steps: [Step]) {
    for step in steps {
      clock += 1
      let now = Timestamp(nanoseconds: clock)
      switch step {
      case .write(let text, let offset): write(Array(text.utf8), at: offset, now)
      case .truncate(let size):
        let index = UInt64(size / Self.stripeBytes)
        let length = size % Self.stripeBytes
        let kept = size < buffer.attributes.size ? Array(bytes(of: index).prefix(length)) : []
        let last = kept.isEmpty ? nil : writeChunks(kept, index)
        perform(buffer.truncate(to: UInt64(size), last: last, time: now))
      case .punch(let index): perform(buffer.punch(index, time: now))
      case .store: store(fails: false)
      case .storeFails: store(fails: true)
      case .commit, .commitFails:
        store(fails: false)
        commit(buffer.beginCommit(), step)
      case .commitTruncation: if let change = buffer.beginCommitOfTruncation() { commit(change, .commit) }
      case .close: perform(buffer.close())
      }
    }
  }

  private mutating func write(_ bytes: [UInt8], at offset: Int, _ now: Timestamp) {
    var rest = bytes[...]
    var offset = offset
    while !rest.isEmpty {
      let index = UInt64(offset / Self.stripeBytes)
      let start = offset % Self.stripeBytes
      let part = Array(rest.prefix(Self.stripeBytes - start))
      var replacedBytes = 0
      if let stripe = stripe(index, { $0.source(of: index) }) {
        if start == 0 && part.count >= stripe.contentBytes {
          replacedBytes = stripe.contentBytes
        } else {
          let content = ByteBuffer(self.bytes(in: stripe))
          perform(buffer.load(content, as: index))
        }
      }
      perform(buffer.write(ByteBuffer(part), at: UInt64(offset), replacedBytes: replacedBytes, time: now))
      rest = rest.dropFirst(part.count)
      offset = offset + part.count
    }
  }

  private mutating func writeChunks(_ bytes: [UInt8], _ index: UInt64) -> FileStripe {
    lastVersion += 1
    chunks[lastVersion] = bytes
    return FileStripe(
      index: index, version: lastVersion, contentBytes: bytes.count, chunkBytes: 2, dataChunks: 2,
      parityChunks: 1,
      checksum: 0, disks: [1, 2, 3])
  }

  private mutating func store(fails: Bool) {
    for index in buffer.dirtyStripes(below: .max) {
      guard let (_, effects) = buffer.takeForStoring(index) else { continue }
      perform(effects)
      if fails {
        perform(buffer.storingFailed(index, FileOperationError(.noSpace)))
      } else {
        let stripe = writeChunks(bytes(of: index), index)
        perform(buffer.didStore(stripe))
      }
    }
  }

  private mutating func commit(_ change: ContentChange, _ step: Step) {
    let end = change.removedFrom ?? .max
    var replaced = table.values.filter { $0.index >= end }
    for index in change.stripes.map(\.index) + change.removed where index < end {
      if let old = stripe(index, { $0.committedSource(of: index) }) { replaced.append(old) }
    }
    guard case .commitFails(let isRecorded) = step else {
      record(change)
      return perform(buffer.commitSucceeded(change, replaced: replaced, result: recorded))
    }
    if isRecorded { record(change) }
    buffer.commitFailed(change, replaced: replaced, FileOperationError(.inputOutput))
    // Another client looks at the file.
    buffer.update(recorded)
  }

  private mutating func record(_ change: ContentChange) {
    table = table.filter { $0.key < change.removedFrom ?? .max && !change.removed.contains($0.key) }
    for stripe in change.stripes { table[stripe.index] = stripe }
    recorded.size = change.size
    recorded.storedBytes = UInt64(table.values.reduce(0) { $0 + $1.contentBytes })
    recorded.generation += 1
    if change.dropsPrivileges { recorded.dropPrivileges() }
  }
}

@Suite("The buffer of an open file") struct WriteBufferTests {
  /// Steps on a file with the content "abcdefghij", and the state after them.
  private struct Row: Sendable, CustomTestStringConvertible {
    let testDescription: String
    let steps: [Driver.Step]
    let content: String?
    let recorded: String
    let dirtyBytes: Int
    let unlisted: Int

    init(
      _ name: String, _ steps: [Driver.Step], reads content: String?, recorded: String = "abcdefghij",
      dirty: Int = 0,
      unlisted: Int = 0
    ) {
      testDescription = name
      self.steps = steps
      self.content = content
      self.recorded = recorded
      dirtyBytes = dirty
      self.unlisted = unlisted
    }
  }

  private static let lost = Driver.Step.commitFails(isRecorded: false)
  private static let landed = Driver.Step.commitFails(isRecorded: true)

  private static let rows: [Row] = [
    Row("a write loads its stripe", [.write("X", at: 5)], reads: "abcdeXghij", dirty: 4),
    Row("a gap reads as zeros", [.write("X", at: 17)], reads: "abcdefghij.......X", dirty: 2),
    Row(
      "stored stripes wait for the commit", [.write("X", at: 5), .store], reads: "abcdeXghij", unlisted: 1),
    Row(
      "a commit frees what it replaces", [.write("X", at: 5), .commit], reads: "abcdeXghij",
      recorded: "abcdeXghij"),
    Row(
      "a stripe that is stored again frees its former chunks",
      [.write("X", at: 5), .store, .write("Y", at: 6), .store],
      reads: "abcdeXYhij", unlisted: 1),
    Row(
      "content that cannot be stored stays", [.write("X", at: 5), .storeFails], reads: "abcdeXghij", dirty: 4),
    Row("a truncation waits for the commit", [.truncate(0), .write("X", at: 1)], reads: ".X", dirty: 2),
    Row(
      "truncated content does not come back", [.truncate(5), .truncate(10)], reads: "abcde.....", unlisted: 1),
    Row(
      "a truncation drops uncommitted content",
      [.write("X", at: 9), .store, .write("Y", at: 0), .truncate(0)], reads: ""),
    Row(
      "a truncation and writes are one commit", [.truncate(0), .write("XY", at: 3), .commit], reads: "...XY",
      recorded: "...XY"),
    Row(
      "a truncation can go first", [.truncate(0), .write("XYZXY", at: 0), .store, .commitTruncation],
      reads: "XYZXY",
      recorded: "", unlisted: 2),
    Row("a hole", [.write("X", at: 5), .punch(1), .commit], reads: "abcd....ij", recorded: "abcd....ij"),
    Row(
      "a failed commit keeps both versions", [.write("X", at: 5), landed], reads: "abcdeXghij",
      recorded: "abcdeXghij", unlisted: 1),
    Row(
      "a retry frees the old version", [.write("X", at: 5), landed, .commit], reads: "abcdeXghij",
      recorded: "abcdeXghij"),
    Row(
      "a retry of a lost event", [.write("X", at: 5), lost, .commit], reads: "abcdeXghij",
      recorded: "abcdeXghij"),
    Row(
      "chunks that the log may have outlast a new version",
      [.write("X", at: 5), landed, .write("Y", at: 6), .store],
      reads: "abcdeXYhij", recorded: "abcdeXghij", unlisted: 2),
    Row(
      "a repeated truncation does not free the content after it",
      [.truncate(0), .write("X", at: 0), landed, .commit],
      reads: "X", recorded: "X"),
    Row(
      "closing gives up what is left", [.write("X", at: 5), .store, .write("Y", at: 0), .close], reads: nil),
    Row(
      "closing keeps what the log may have", [.write("X", at: 5), landed, .close], reads: nil,
      recorded: "abcdeXghij", unlisted: 1),
  ]

  @Test(arguments: rows) private func steps(_ row: Row) throws {
    var driver = try Driver("abcdefghij")
    driver.run(row.steps)
    if let content = row.content { #expect(driver.content() == content) }
    #expect(driver.recordedContent == row.recorded)
    #expect(driver.dirtyBytes == row.dirtyBytes)
    #expect(driver.unlisted == row.unlisted)
  }

  @Test("Stored bytes and the time of the last change include uncommitted writes") func attributes() throws {
    var driver = try Driver("abcdefghij")
    driver.run([.write("QRST", at: 0), .write("UVW", at: 9), .write("X", at: 101)])
    let own = driver.buffer.attributes
    #expect(own.storedBytes == 14 && own.changed == own.modified && own.changed > driver.recorded.changed)
    var renamed = driver.recorded
    renamed.generation = renamed.generation + 1
    renamed.links = 2
    driver.buffer.update(renamed)
    let merged = driver.buffer.attributes
    #expect(
      merged.links == 2 && merged.size == 102 && merged.storedBytes == 14 && merged.changed == own.changed)
  }

  @Test("Privileges that are dropped during a commit need another one") func privileges() throws {
    var driver = try Driver("a")
    driver.run([.truncate(0)])
    let change = driver.buffer.beginCommit()
    driver.buffer.dropPrivileges()
    var result = driver.recorded
    result.generation += 1
    _ = driver.buffer.commitSucceeded(change, replaced: [], result: result)
    #expect(driver.buffer.isModified && !driver.buffer.attributes.hasPrivileges)
    #expect(driver.buffer.beginCommit().dropsPrivileges)
  }

  @Test("A query that began before a commit is ignored") func outdatedQuery() throws {
    var driver = try Driver("abcd")
    let commits = driver.buffer.commits
    let old = Array(driver.table.values)
    driver.run([.write("X", at: 0), .commit])
    driver.buffer.remember(old, in: 0..<1, commits: commits)
    #expect(driver.content() == "Xbcd")
  }

  @Test("Random steps have the results of an array, and chunks are neither leaked nor lost", arguments: 1...8)
  func randomSteps(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    var driver = try Driver()
    var array = [UInt8]()
    var recorded = ""
    let dot = UInt8(ascii: ".")
    let stripeBytes = Driver.stripeBytes
    func extend(to size: Int) { array += [UInt8](repeating: dot, count: max(0, size - array.count)) }
    for number in 0..<500 {
      let offset = Int.random(in: 0..<20, using: &random)
      let step: Driver.Step
      switch Int.random(in: 0..<14, using: &random) {
      case 0..<5:
        let bytes = [UInt8](repeating: UInt8(65 + number % 26), count: .random(in: 1...7, using: &random))
        extend(to: offset + bytes.count)
        array.replaceSubrange(offset..<offset + bytes.count, with: bytes)
        step = .write(String(decoding: bytes, as: UTF8.self), at: offset)
      case 5, 6:
        let size = Bool.random(using: &random) ? 0 : offset
        extend(to: size)
        array.removeLast(array.count - size)
        step = .truncate(size)
      case 7:
        for index in array.indices where index / stripeBytes == offset / stripeBytes { array[index] = dot }
        step = .punch(UInt64(offset / stripeBytes))
      case 8: step = .store
      case 9: step = .storeFails
      case 10: step = .commitTruncation
      case 11, 12: step = .commitFails(isRecorded: .random(using: &random))
      default: step = .commit
      }
      let text = String(decoding: array, as: UTF8.self)
      switch step {
      case .commit, .commitFails(isRecorded: true): recorded = text
      case .commitTruncation where driver.buffer.replacesContent: recorded = ""
      default: break
      }
      driver.run([step])
      let content = driver.content()
      try #require(content == text && driver.recordedContent == recorded, "step \(number): \(step)")
      try #require(driver.buffer.attributes.storedBytes > 0 || array.allSatisfy { $0 == dot })
      guard case .commit = step else { continue }
      try #require(
        driver.unlisted == 0 && driver.dirtyBytes == 0 && !driver.buffer.isModified, "step \(number)")
      try #require(driver.buffer.attributes.storedBytes == driver.recorded.storedBytes)
    }
  }
}
