import Core
public import Disk
public import Observability
import Runtime

/// The `DamageList` of a process, and its file. The list is not in the log, because it is needed most when the log is damaged.
public final class DamageStore: Sendable {
  private static let fileBytesMaximum = 64 << 20

  private let file: (path: FilePath, files: AsyncFileSystem)?
  private let logger: Logger
  private let current = LockedValue(DamageList())
  /// The list as it was last read or written, or nil if the file is damaged.
  private let stored = LockedValue<DamageList?>(DamageList())
  private let hasFailed = LockedValue(false)
  private let saving = AsyncMutex()

  /// Creates a list without a file.
  public init() {
    file = nil
    logger = .disabled
  }

  /// Reads the intact entries of a file. The scrubbers rediscover the damage whose entries are lost.
  public init(at path: FilePath, in files: AsyncFileSystem, logger: Logger) async {
    file = (path, files)
    self.logger = logger
    let cause: String
    do throws(FileError) {
      let (list, damaged) = DamageList.parse(
        try await files.contents(of: path, bytesMaximum: Self.fileBytesMaximum))
      current.withLock { $0 = list }
      stored.withLock { $0 = list }
      if damaged == 0 { return }
      cause = "invalid lines: \(damaged)"
    } catch {
      if error.isNotFound { return }
      cause = "\(error)"
    }
    stored.withLock { $0 = nil }
    logger.warning("list of damage is incomplete", ["path": .describing(path), "cause": .string(cause)])
  }

  public var list: DamageList { current.withLock { $0 } }

  /// Changes the list in memory. The change is durable after the next `save`.
  public func change(_ body: (inout DamageList) -> Void) { current.withLock { body(&$0) } }

  /// Writes the list if it has changed. After a failure the list stays in effect, and the next call tries again.
  public func save() async {
    guard let (path, files) = file else { return }
    await saving.lock()
    defer { saving.unlock() }
    let list = list
    if stored.withLock({ $0 == list }) { return }
    do throws(FileError) {
      try await files.replace(atomically: path, with: list.encoded())
      stored.withLock { $0 = list }
      hasFailed.withLock { $0 = false }
    } catch {
      if Task.isCancelled || hasFailed.withLock({ exchange(&$0, with: true) }) { return }
      logger.warning("storing the list of damage failed", ["cause": .error(error)])
    }
  }
}
