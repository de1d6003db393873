public import Core
import Glibc
public import Runtime

/// An exclusive lock on a data directory, held until `release()` or until it goes out of scope.
///
/// The kernel locks the open file and unlocks it when the process ends, so a lock is never stale. The file's
/// content is only for people.
public struct FileLock: ~Copyable, Sendable {
  private let file: File

  /// Takes the lock without waiting; throws `.locked` with the holder when it is taken.
  ///
  /// - Parameters:
  ///   - path: the lock file, created when missing. It is never removed: otherwise two processes could each
  ///     lock a file of that name.
  ///   - holder: the file's content: `LockHolder.current(time:)`.
  public init(_ files: some FileSystem, at path: FilePath, as holder: LockHolder) throws(FileError) {
    let file = try files.open(path, [.read, .write, .create])
    do {
      try file.lock()
    } catch {
      guard error.number == .wouldBlock else { throw error }
      throw .locked(path: path, holder: try Self.holder(in: file))
    }
    // Not synced: after a power failure no process holds the lock, whatever the content.
    do {
      // A process that restarts stays named throughout.
      try file.write(holder.text, at: 0)
      try file.truncate(to: holder.text.count)
    } catch {
      // The lock works without the text, and the process that wants it may be about to free space.
      guard error.isOutOfSpace else { throw error }
      try file.truncate(to: 0)
    }
    self.file = file
  }

  /// Empties the file and releases the lock.
  public consuming func release() throws(FileError) {
    try file.truncate(to: 0)
    try file.close()
  }

  /// Reads the holder of the lock at `path` without touching the lock; nil when there is none that is visible
  /// from this machine and process namespace. The result may be outdated at once: use it only for messages.
  public static func holder(_ files: some FileSystem, of path: FilePath) throws(FileError) -> LockHolder? {
    do throws(FileError) {
      guard
        let owner = try files.attempt(
          .status, path,
          { calls throws(ErrorNumber) in
            try calls.lockOwner(of: path)
          })
      else { return nil }
      let file = try files.open(path, .read)
      if let holder = try holder(in: file) { return holder }
      return LockHolder(processID: owner, host: "this host", started: try file.status().modified)
    } catch {
      if error.isNotFound { return nil }
      throw error
    }
  }

  private static func holder(in file: File) throws(FileError) -> LockHolder? {
    var text = ByteBuffer()
    try file.read(into: &text, count: LockHolder.textBytesMaximum + 1, at: 0)
    return LockHolder(parsing: text)
  }
}

/// The process that holds a lock file, as written into the file.
///
/// `pid=4711`, `host=storage-3` and `started=1732180000000` (milliseconds since 1970), each on a line.
public struct LockHolder: Hashable, Sendable {
  /// The process id on `host`.
  public let processID: Int32
  public let host: String
  /// The time at which it took the lock.
  public let started: Timestamp

  /// The longest valid content of a lock file.
  public static let textBytesMaximum = 1024

  public init(processID: Int32, host: String, started: Timestamp) {
    self.processID = processID
    self.host = host
    self.started = started
  }

  /// The current process.
  public static func current(time: any TimeSource) -> LockHolder {
    let host = withUnsafeTemporaryAllocation(of: CChar.self, capacity: 256) { name in
      name.initialize(repeating: 0)
      let start = name.baseAddress.flatMap { gethostname($0, name.count - 1) == 0 ? $0 : nil }
      return start.flatMap { String(validatingCString: $0) }
    }
    return LockHolder(processID: getpid(), host: host ?? "unknown", started: time.wall)
  }

  package var text: ByteBuffer {
    // A host name should not contain a line break, but the content must stay parseable.
    let short = String(decoding: host.utf8.prefix(255), as: UTF8.self)
    let oneLine = String(short.map { $0.isNewline ? "_" : $0 })
    return ByteBuffer("pid=\(processID)\nhost=\(oneLine)\nstarted=\(started.milliseconds)\n")
  }

  /// Parses the content of a lock file; nil when it is invalid, for example while the holder writes it.
  public init?(parsing text: ByteBuffer) {
    guard text.count <= Self.textBytesMaximum, let lines = String(validating: text) else { return nil }
    var values: [Substring: Substring] = [:]
    for line in lines.split(separator: "\n") {
      guard let equals = line.firstIndex(of: "=") else { return nil }
      let key = line[..<equals]
      guard values.updateValue(line[line.index(after: equals)...], forKey: key) == nil else { return nil }
    }
    guard
      let processID = values["pid"].flatMap({ Int32($0) }), processID > 0,
      let host = values["host"], !host.isEmpty,
      let milliseconds = values["started"].flatMap({ Int64($0) })
    else { return nil }
    let (nanoseconds, overflow) = milliseconds.multipliedReportingOverflow(by: 1_000_000)
    guard !overflow else { return nil }
    self.init(processID: processID, host: String(host), started: Timestamp(nanoseconds: nanoseconds))
  }
}

extension LockHolder: CustomStringConvertible {
  public var description: String {
    "process \(processID) on \(host) since \(started)"
  }
}
