import CommandLine
package import Core
import Disk
import Runtime

/// The file of an increment, which continues a backup with the records and the content of the next moment.
///
/// Increments are numbered without gaps, and a number can be taken only once. So a missing increment is noticed, and two nodes cannot
/// continue the same backup. docs/reference/formats/backup.md describes the bytes.
package struct IncrementFile: Hashable, Sendable {
  static let folder = "increments"
  /// One request lists a whole folder of a bucket.
  static let filesPerFolder = 1000
  /// The file ends with its ID, the length of its manifest, and a checksum.
  static let trailerBytes = 16

  package let number: Int
  let bytes: Int

  package var path: String { Self.path(of: number) }

  static func path(of number: Int) -> String {
    "\(folder)/\(padded(number / filesPerFolder, to: 9))/\(padded(number, to: 12))"
  }

  private static func padded(_ number: Int, to digits: Int) -> String {
    String(repeating: "0", count: max(0, digits - "\(number)".count)) + "\(number)"
  }
}

/// The newest state of the log that a repository has.
package struct BackupHead: Sendable {
  /// The newest increment or point, without its entries.
  package private(set) var manifest: Manifest
  /// The number that the next increment gets.
  package let nextIncrement: Int

  init(_ manifest: Manifest, nextIncrement: Int) {
    self.manifest = manifest
    self.manifest.entries = []
    self.nextIncrement = max(nextIncrement, manifest.nextIncrement)
  }
}

extension BackupRepository {
  /// A file up to this size is read with one request, since a restore needs most of its pieces.
  private static let wholeReadBytesMaximum = 4 << 20

  // MARK: Listing

  /// The folders of increments with their first numbers, oldest first.
  func incrementFolders() async throws -> [(path: String, first: Int)] {
    try await store.folders(in: IncrementFile.folder).sorted().compactMap { name in
      guard name.count == 9, let number = Int(name) else { return nil }
      return ("\(IncrementFile.folder)/\(name)", number * IncrementFile.filesPerFolder)
    }
  }

  private func increments(in folder: String) async throws -> [IncrementFile] {
    try await store.list(folder).compactMap { name, bytes in
      Int(name).flatMap { IncrementFile.path(of: $0) == "\(folder)/\(name)" ? $0 : nil }.map {
        IncrementFile(number: $0, bytes: bytes)
      }
    }.sorted { $0.number < $1.number }
  }

  /// Passes on the increments from a number on in their order, for as long as `take` returns true.
  func readIncrements<Output: Sendable>(
    from first: Int, load: @escaping @Sendable (IncrementFile) async throws -> Output,
    take: (IncrementFile, Result<Output, any Error>) async throws -> Bool
  ) async throws {
    var goesOn = true
    for folder in try await incrementFolders()
    where goesOn && folder.first + IncrementFile.filesPerFolder > first {
      let files = try await increments(in: folder.path).filter { $0.number >= first }
      try await forEach(files, ahead: 16, load: load) { file, outcome in
        observer.heartbeat()
        goesOn = try await take(file, outcome)
        return goesOn
      }
    }
  }

  /// Returns the first of some numbers that has no increment.
  func firstMissingIncrement(of numbers: Range<Int>) async throws -> Int? {
    var expected = numbers.lowerBound
    while expected < numbers.upperBound {
      let folder = FilePath(IncrementFile.path(of: expected)).parent.string
      let start = expected
      for file in try await increments(in: folder) where file.number == expected { expected += 1 }
      if expected == start { return expected }
    }
    return nil
  }

  /// Finds the newest state with a fixed number of requests; nil if the location has no intact point.
  package func head() async throws -> BackupHead? {
    let points = try await backups()
    let (increment, next) = try await lastIncrement()
    // The manifest of a point can be large, so it is read only if the last increment does not know the point.
    if let increment, increment.point == points.last { return BackupHead(increment, nextIncrement: next) }
    for id in points.reversed() {
      guard let point = try await intactManifest(of: id) else { continue }
      guard var increment, increment.lineage == point.lineage, increment.id > point.id else {
        return BackupHead(point, nextIncrement: next)
      }
      increment.follow(point)
      return BackupHead(increment, nextIncrement: next)
    }
    return nil
  }

  /// Returns the newest intact increment of the newest folder, and the first number that is free.
  func lastIncrement() async throws -> (manifest: Manifest?, next: Int) {
    for folder in try await incrementFolders().reversed() {
      let files = try await increments(in: folder.path)
      guard let last = files.last else { continue }
      for file in files.reversed() {
        do { return (try await manifest(of: file), last.number + 1) } catch let damage as BackupDamage {
          observer.warn(damage.description)
        }
      }
      return (nil, last.number + 1)
    }
    return (nil, 0)
  }

  // MARK: Reading

  func manifest(of file: IncrementFile) async throws -> Manifest {
    guard (IncrementFile.trailerBytes...Self.packBytesMaximum).contains(file.bytes) else {
      throw damage(file.path, "has a size that no increment has")
    }
    var end = try await store.read(file.path, max(0, file.bytes - Self.wholeReadBytesMaximum)..<file.bytes)
    let needed = IncrementFile.trailerBytes + Int(end.word(at: end.count - 8))
    if needed > end.count && needed <= file.bytes {
      end = try await store.read(file.path, file.bytes - needed..<file.bytes)
    }
    return try await pool.blocking { [end] in
      cache?.add(end, of: file)
      return try manifest(ending: end, of: file)
    }
  }

  private func manifest(ending bytes: ByteBuffer, of file: IncrementFile) throws -> Manifest {
    do { return try codec.increment(file.number, ending: bytes) } catch let error
      where !(error is CommandFailure)
    {
      throw damage(file.path, "cannot be read: \(error)")
    }
  }

  /// Reads every byte of the increments from a number on, and returns a sentence for each that is damaged or missing.
  ///
  /// - Parameter newest: the first increment after the newest point. Pruning may have removed earlier increments.
  package func verifyIncrements(requiredFrom newest: Int) async throws -> (problems: [String], bytes: Int) {
    var problems: [String] = []
    var bytes = 0
    var expected: Int?
    try await readIncrements(from: 0) { file in
      let content = try await store.read(file.path, 0..<min(file.bytes, Self.packBytesMaximum))
      try await pool.blocking {
        _ = try manifest(ending: content, of: file)
        guard content.endsWithChecksum else { throw damage(file.path, "is damaged") }
      }
    } take: { file, outcome in
      if case let missing = expected ?? min(newest, file.number), missing < file.number {
        problems.append(damage(IncrementFile.path(of: missing), "is missing").description)
      }
      expected = file.number + 1
      bytes += file.bytes
      do { try outcome.get() } catch let damage as BackupDamage { problems.append(damage.description) }
      return true
    }
    return (problems, bytes)
  }
}

extension BackupCodec {
  /// Returns the parts of an increment's file.
  package func seal(_ increment: Manifest, number: Int, pieces: [ByteBuffer]) throws -> [ByteBuffer] {
    var trailer = try seal(increment, for: IncrementFile.path(of: number))
    let length = UInt32(trailer.count)
    trailer.append(bigEndian: increment.id.milliseconds)
    trailer.append(bigEndian: length)
    trailer.append(bigEndian: (pieces + [trailer]).checksum)
    return pieces + [trailer]
  }

  /// Reads the manifest from the last bytes of an increment's file.
  package func increment(_ number: Int, ending bytes: ByteBuffer, bytesMaximum: Int = Manifest.bytesMaximum)
    throws -> Manifest
  {
    let end = bytes.count - IncrementFile.trailerBytes
    guard end >= 0, case let length = Int(bytes.word(at: end + 8)), length <= end else {
      throw FormatError("its length is not valid")
    }
    let id = BackupID(milliseconds: Int64(bytes.word(at: end)) << 32 | Int64(bytes.word(at: end + 4)))
    var manifest = try manifest(
      in: bytes.slice(from: end - length, count: length), of: id, at: IncrementFile.path(of: number),
      bytesMaximum: bytesMaximum)
    let pack = PackID(increment: number, id: id)
    for entry in manifest.entries.indices {
      for piece in manifest.entries[entry].pieces.indices {
        manifest.entries[entry].pieces[piece].pack = pack
      }
    }
    return manifest
  }
}

/// Keeps the increments that a restore has downloaded in a temporary file. A restore writes one partition after another, and would
/// otherwise request each increment once for each partition. The bytes stay encrypted. All calls block.
final class IncrementCache: Sendable {
  private struct State {
    var file: File?
    var bytes = 0
    /// The cached part of each increment, and its position in the file.
    var parts: [Int: (range: Range<Int>, position: Int)] = [:]
  }

  /// Later increments are read from their location again.
  private static let shareOfFreeSpace: UInt64 = 4

  private let directory: FilePath
  private let state = LockedValue(State())

  init(in directory: FilePath) { self.directory = directory }

  /// - Parameter end: the last bytes of the increment.
  func add(_ end: ByteBuffer, of increment: IncrementFile) {
    state.withLock { state in
      guard state.parts[increment.number] == nil else { return }
      // Without a cache, the restore only takes longer.
      guard (try? write(end, to: &state)) == true else { return }
      state.parts[increment.number] = (increment.bytes - end.count..<increment.bytes, state.bytes)
      state.bytes += end.count
    }
  }

  private func write(_ bytes: ByteBuffer, to state: inout State) throws -> Bool {
    let files = LocalFileSystem()
    guard try files.space(at: directory).availableBytes / Self.shareOfFreeSpace > state.bytes else {
      return false
    }
    if state.file == nil {
      let (file, path) = try files.createTemporaryFile(in: directory, for: "varve-increments")
      try files.remove(path)
      state.file = file
    }
    try state.file?.write(bytes, at: state.bytes)
    return true
  }

  func read(_ range: Range<Int>, of number: Int) throws -> ByteBuffer? {
    let (file, part) = state.withLock { ($0.file, $0.parts[number]) }
    guard let file, let part, part.range.lowerBound <= range.lowerBound,
      range.upperBound <= part.range.upperBound
    else { return nil }
    let start = part.position + range.lowerBound - part.range.lowerBound
    return try file.contents(in: start..<start + range.count)
  }
}
