package import Core
package import Disk
import HTTP
package import Runtime
package import S3

/// The storage under a repository: files that appear completely or not at all, and never change.
package protocol BackupStore: Sendable {
  /// A path or a URL, for messages.
  var location: String { get }

  /// Returns the sizes of the files in a folder by their names. A missing folder has none.
  func list(_ folder: String) async throws -> [String: Int]
  /// Returns the names of the folders in a folder.
  func folders(in folder: String) async throws -> [String]
  func read(_ path: String, _ range: Range<Int>) async throws -> ByteBuffer
  /// On return the file is durable.
  func write(_ parts: [ByteBuffer], to path: String) async throws
  /// Like `write`, but returns false if the file exists.
  ///
  /// - Parameter predecessor: a file that a directory must have. Otherwise the directory is not mounted, or has been set back.
  func create(_ parts: [ByteBuffer], at path: String, after predecessor: String) async throws -> Bool
  func remove(_ path: String) async throws
  /// Removes a folder if it is empty.
  func removeFolder(_ path: String) async throws
}

package struct DirectoryStore: BackupStore {
  /// Marks a file that is being written, or that an interrupted backup has left.
  static let partialSuffix = ".partial"
  /// A sync of the node waits for all that its disk has been given, so a backup to the same disk syncs after so many bytes.
  private static let sharedDiskBytesMaximum = 512 << 10

  private let root: FilePath
  private let busy: FilePath?
  private let files: any FileSystem
  private let pool: BlockingPool

  /// - Parameter busy: a directory in which clients wait for syncs.
  package init(_ root: FilePath, beside busy: FilePath? = nil, files: any FileSystem, pool: BlockingPool) {
    self.root = root
    self.busy = busy
    self.files = files
    self.pool = pool
  }

  package var location: String { root.string }

  /// Runs a blocking call, but does not wait for its end once the task is cancelled. A call to a lost file server never returns, and
  /// the backup would hold back the node's deletions forever.
  private func call<Output: Sendable>(_ work: @escaping @Sendable () throws -> Output) async throws -> Output
  {
    try Task.checkCancellation()
    let (outcomes, sink) = AsyncStream.makeStream(of: Result<Output, any Error>.self)
    try pool.start {
      do { sink.yield(.success(try work())) } catch { sink.yield(.failure(error)) }
    }
    for await outcome in outcomes { return try outcome.get() }
    throw CancellationError()
  }

  package func list(_ folder: String) async throws -> [String: Int] {
    try await call {
      var sizes: [String: Int] = [:]
      for entry in try files.exists(root / folder) ? files.list(root / folder) : [] {
        do throws(FileError) {
          sizes[entry.name] = try files.status(of: root / folder / entry.name).bytes
        } catch {
          // A running backup renames its files.
          if !error.isNotFound { throw error }
        }
      }
      return sizes
    }
  }

  package func folders(in folder: String) async throws -> [String] {
    try await call { try files.exists(root / folder) ? files.list(root / folder).map(\.name) : [] }
  }

  package func read(_ path: String, _ range: Range<Int>) async throws -> ByteBuffer {
    try await call { try files.open(root / path, .read).contents(in: range) }
  }

  package func write(_ parts: [ByteBuffer], to path: String) async throws {
    try await call {
      let partial = root / (path + Self.partialSuffix)
      try files.createDirectories(partial.parent)
      try fill(partial, with: parts)
      try files.renameDurably(partial, to: root / path)
    }
  }

  package func create(_ parts: [ByteBuffer], at path: String, after predecessor: String) async throws -> Bool
  {
    try await call {
      let target = root / path
      let partial = root / "\(path).\(UUID.random())\(Self.partialSuffix)"
      _ = try files.status(of: root / predecessor)
      if try !files.exists(target.parent) { try files.createDirectories(target.parent) }
      try fill(partial, with: parts)
      let isNew = try name(partial, as: target)
      if try files.exists(partial) { try files.remove(partial) }
      try files.syncDirectory(target.parent)
      return isNew
    }
  }

  /// Gives a file a name, unless another file has that name.
  private func name(_ file: FilePath, as target: FilePath) throws -> Bool {
    do throws(FileError) { try files.link(file, to: target) } catch {
      if try files.exists(target) { return false }
      // Some file systems have no hard links. There, two nodes that write at the same instant can both succeed.
      try files.rename(file, to: target)
    }
    return true
  }

  private func fill(_ path: FilePath, with parts: [ByteBuffer]) throws {
    do { try writeAndSync(parts, to: path) } catch {
      // The file would keep a full disk full. If it cannot be removed, pruning does that later.
      try? files.remove(path)
      throw error
    }
  }

  private func writeAndSync(_ parts: [ByteBuffer], to path: FilePath) throws {
    let file = try files.open(path, [.write, .create, .truncate])
    if let busy, try files.status(of: busy).device == file.status().device {
      try Self.writeInSteps(parts, to: file)
    } else {
      try file.write(gathering: parts, at: 0)
    }
    try file.syncData()
    // A backup must not push the node's own data out of the page cache.
    try file.advise(.dontNeed)
    try file.close()
  }

  private static func writeInSteps(_ parts: [ByteBuffer], to file: File) throws {
    var position = 0
    for var part in parts {
      while !part.isEmpty {
        let piece = part.split(min(part.count, sharedDiskBytesMaximum - position % sharedDiskBytesMaximum))
        try file.write(piece, at: position)
        position += piece.count
        if position.isMultiple(of: sharedDiskBytesMaximum) { try file.syncData() }
      }
    }
  }

  package func remove(_ path: String) async throws {
    try await call { try files.removeDurably(root / path) }
  }

  package func removeFolder(_ path: String) async throws {
    try await call { if try files.list(root / path).isEmpty { try files.removeDirectory(root / path) } }
  }
}

package struct BucketStore: BackupStore {
  private static let readBytesMaximum = 8 << 20

  private let bucket: Bucket
  /// Empty, or with a slash at its end.
  private let prefix: String
  /// False once the service has said that it lacks conditional writes.
  private let hasConditions = LockedValue(true)
  package let location: String

  package init(_ bucket: Bucket, folders: [String]) {
    self.bucket = bucket
    prefix = folders.map { $0 + "/" }.joined()
    location = "s3://" + ([bucket.configuration.address.name] + folders).joined(separator: "/")
  }

  package func list(_ folder: String) async throws -> [String: Int] {
    let start = "\(prefix)\(folder)/"
    let objects = try await pages(from: start).flatMap(\.objects)
    return Dictionary(objects.map { (String($0.key.dropFirst(start.count)), $0.bytes) }) { first, _ in first }
  }

  package func folders(in folder: String) async throws -> [String] {
    let start = "\(prefix)\(folder)/"
    return try await pages(from: start, delimiter: "/").flatMap(\.prefixes).map {
      String($0.dropFirst(start.count).dropLast())
    }
  }

  private func pages(from start: String, delimiter: String? = nil) async throws -> [ObjectListing] {
    var pages: [ObjectListing] = []
    repeat {
      pages.append(try await bucket.list(prefix: start, delimiter: delimiter, from: pages.last?.next))
    } while pages.last?.next != nil
    return pages
  }

  package func read(_ path: String, _ range: Range<Int>) async throws -> ByteBuffer {
    if range.isEmpty { return ByteBuffer() }
    return try await bucket.read(prefix + path, range, pieceBytes: Self.readBytesMaximum, concurrency: 2)
  }

  package func write(_ parts: [ByteBuffer], to path: String) async throws {
    _ = try await bucket.put(ByteBuffer(joining: parts), as: prefix + path)
  }

  package func create(_ parts: [ByteBuffer], at path: String, after predecessor: String) async throws -> Bool
  {
    let isConditional = hasConditions.withLock { $0 }
    do { _ = try await bucket.put(ByteBuffer(joining: parts), as: prefix + path, isNew: isConditional) } catch
    {
      if error.alreadyExists { return false }
      guard isConditional, case .refused(_, let response) = error, response.status == 501 else { throw error }
      hasConditions.withLock { $0 = false }
      try await write(parts, to: path)
    }
    return true
  }

  package func remove(_ path: String) async throws { try await bucket.remove(prefix + path) }

  /// A bucket has no folders.
  package func removeFolder(_ path: String) async throws {}
}

extension BlockingPool {
  /// The pools in which calls of a cancelled task were still running at its end.
  private static let abandoned = LockedValue<[(location: String, pool: BlockingPool)]>([])

  private var isIdle: Bool {
    let now = statistics
    return now.running + now.queued == 0
  }

  /// Runs `body` with threads for a location of backups. It waits while earlier calls to the location hang, so that they do not add up.
  package static func forBackups<Output: Sendable>(
    at location: String, lowPriority: Bool, _ body: (BlockingPool) async throws -> Output
  ) async throws -> Output {
    try await waitWhile { abandoned.withLock { $0.contains { $0.location == location && !$0.pool.isIdle } } }
    let pool = try BlockingPool(name: "backup", threads: 4, queueLimit: 0, lowPriority: lowPriority)
    return try await withCleanup {
      try await body(pool)
    } cleanup: {
      abandoned.withLock { $0.append((location, pool)) }
      while let idle = abandoned.withLock({ all in
        all.firstIndex { $0.pool.isIdle }.map { all.remove(at: $0) }
      }) {
        await idle.pool.shutdown()
      }
    }
  }

  func blocking<Output: Sendable>(_ work: @escaping @Sendable () throws -> Output) async throws -> Output {
    try await perform(whenFull: .wait, refusal: { $0 as any Error }) { () throws(any Error) in try work() }
  }
}

extension File {
  package func contents(in range: Range<Int>) throws -> ByteBuffer {
    var bytes = ByteBuffer(capacity: range.count)
    try read(exactly: range.count, into: &bytes, at: range.lowerBound)
    return bytes
  }
}

extension ByteBuffer {
  init(joining parts: [ByteBuffer]) {
    if parts.count == 1 {
      self = parts[0]
      return
    }
    self.init(capacity: parts.reduce(0) { $0 + $1.count })
    for part in parts { append(part) }
  }
}
