import Core
import Namespace
import Runtime

/// The attributes and the content that have come with `open`, for the requests of the kernel that follow at once.
///
/// An entry begins before its call and ends with any sign of a change, so it is never older than what the client has seen.
final class PrefetchedFiles: Sendable {
  private struct Entry {
    let number: UInt64
    /// Not every mount is told of the changes of others.
    let end = SystemTime().monotonic.advanced(by: .seconds(1))
    var attributes: FileAttributes?
    var content = ByteBuffer()
  }

  private static let entriesMaximum = 256
  private let state = LockedValue((entries: [InodeNumber: Entry](), last: UInt64(0)))

  /// Returns the number for `finish`.
  func begin(_ inode: InodeNumber) -> UInt64 {
    state.withLock { state in
      if state.entries.count == Self.entriesMaximum { state.entries = [:] }
      state.last += 1
      state.entries[inode] = Entry(number: state.last)
      return state.last
    }
  }

  func finish(_ number: UInt64?, _ attributes: FileAttributes, content: ByteBuffer) {
    withEntry(of: attributes.inode) { entry in
      if entry?.number != number { entry = nil }
      entry?.attributes = attributes
      if content.count == attributes.size { entry?.content = content }
    }
  }

  func attributes(of inode: InodeNumber) -> FileAttributes? { withEntry(of: inode) { $0?.attributes } }

  /// Returns nil at the end of the file, which may have grown.
  func read(_ inode: InodeNumber, at offset: UInt64, count: Int) -> ByteBuffer? {
    withEntry(of: inode) { entry in
      // The read may change the time of the last access.
      entry?.attributes = nil
      guard let content = entry?.content, offset < content.count else { return nil }
      return content.slice(from: Int(offset), count: min(count, content.count - Int(offset)))
    }
  }

  /// Notes the attributes that another call has returned.
  func compare(with attributes: FileAttributes) {
    withEntry(of: attributes.inode) { if $0?.attributes != attributes { $0 = nil } }
  }

  /// - Parameter inode: nil for all.
  func forget(_ inode: InodeNumber?) {
    state.withLock { if let inode { $0.entries[inode] = nil } else { $0.entries = [:] } }
  }

  private func withEntry<Output: Sendable>(of inode: InodeNumber, _ body: (inout Entry?) -> Output) -> Output
  {
    state.withLock { state in
      if let end = state.entries[inode]?.end, end < SystemTime().monotonic { state.entries[inode] = nil }
      return body(&state.entries[inode])
    }
  }
}
