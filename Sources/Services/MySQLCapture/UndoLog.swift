import Core

/// The latest changes of the transaction that is being read. The binlog has changes that were rolled back if their transaction has also
/// used a temporary table, or a table without transactions.
final class UndoLog {
  private struct Entry {
    let table: UInt32
    /// The offsets of the images before and after the change.
    let before, after: Int
  }

  private let bytesMaximum: Int
  private var images = ByteSink(capacity: 64 << 10)
  private var entries: [Entry] = []
  /// The number of entries before each savepoint.
  private var savepoints: [String: Int] = [:]
  private var savepointBytes = 0
  private var hasBeginning = true

  init(bytesMaximum: Int = 16 << 20) { self.bytesMaximum = bytesMaximum }

  func beginTransaction() {
    forget()
    hasBeginning = true
  }

  private func forget() {
    images.truncate(to: 0)
    entries.removeAll(keepingCapacity: true)
    savepoints = [:]
    savepointBytes = 0
    hasBeginning = false
  }

  private var freeBytes: Int {
    bytesMaximum - images.count - entries.count * MemoryLayout<Entry>.stride - savepointBytes
  }

  /// - Parameter change: the image before the change, then the image after it.
  func add(_ change: UnsafeRawBufferPointer, beforeBytes: Int, of table: UInt32) {
    guard change.count <= freeBytes else { return forget() }
    entries.append(Entry(table: table, before: images.count, after: images.count + beforeBytes))
    images.append(change)
  }

  func addSavepoint(_ name: String) {
    savepointBytes += name.utf8.count + 64
    // The server ignores accents, so a name beyond ASCII may replace any other savepoint.
    guard freeBytes >= 0, name.allSatisfy(\.isASCII) else { return forget() }
    savepoints[name.lowercased()] = entries.count
  }

  /// The number of changes that a rollback undoes; nil if some of them were forgotten, after which no earlier change can be undone either.
  ///
  /// - Parameter savepoint: nil for the whole transaction.
  func beginRollback(to savepoint: String?) -> Int? {
    let kept: Int? = if let savepoint { savepoints[savepoint.lowercased()] } else { hasBeginning ? 0 : nil }
    if let kept, kept <= entries.count { return entries.count - kept }
    forget()
    return nil
  }

  /// Removes the last change, and returns its opposite.
  func undoLast() -> (table: UInt32, before: ByteBuffer, after: ByteBuffer) {
    let entry = entries.removeLast()
    defer { images.truncate(to: entry.before) }
    func image(_ range: Range<Int>) -> ByteBuffer {
      ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: images.bytes[range]))
    }
    return (entry.table, image(entry.after..<images.count), image(entry.before..<entry.after))
  }
}
