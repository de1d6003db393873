import Core
import Disk
import FileInterface
import FilesProtocol
import GRPC
import Namespace
import Runtime

/// The extents of the sections of files that are being read.
///
/// An entry begins before its call and ends with any sign of a change, so it is never older than what the client has seen.
final class LocatedSections: Sendable {
  struct Key: Hashable {
    let inode: InodeNumber
    let offset: UInt64
    let session: String
  }

  final class Entry: Sendable {
    /// Not every mount is told of the changes of others.
    let end = SystemTime().monotonic.advanced(by: .seconds(1))
    let locating = AsyncSemaphore(permits: 1)
    let places = LockedValue<Wormfs_LocateResponse?>(nil)
  }

  static let sectionBytes = 16 << 20
  private static let entriesMaximum = 64
  private let entries = LockedValue<[Key: Entry]>([:])

  /// Returns nil for the first read of a section, which may be the only one.
  func entry(for key: Key) -> Entry? {
    entries.withLock { entries in
      if let entry = entries[key], SystemTime().monotonic < entry.end { return entry }
      if entries.count == Self.entriesMaximum { entries = [:] }
      entries[key] = Entry()
      return nil
    }
  }

  /// - Parameter inode: nil for all.
  func forget(_ inode: InodeNumber?) {
    entries.withLock { for key in $0.keys where key.inode == inode ?? key.inode { $0[key] = nil } }
  }
}

extension RemoteFileSystem {
  /// For less, the leader's cache is worth more than its bandwidth.
  private static let directReadBytes = 64 << 10...partBytes
  /// The requests of one read fit into the buffers of a socket.
  private static let extentsPerReadMaximum = 64

  /// Those of the current loop.
  var connections: ContentConnections {
    guard let found = contentConnections.first(where: \.loop.isCurrent) else {
      preconditionFailure("calls are made on the event loops of the group")
    }
    return found
  }

  /// Reads from the holders as far as possible, and the rest from the leader.
  func read(_ file: RemoteFile, at offset: UInt64, count: Int, in session: NodeSession)
    async throws(CallError) -> ByteBuffer
  {
    let handle = try await files.handle(of: file, in: session)
    guard session.offersDirectReads, Self.directReadBytes.contains(count),
      max(offset, file.end) > Self.directReadBytes.lowerBound
    else { return try await session.read(handle, at: offset, count: count) }
    let places = try await locate(handle, of: file.inode, at: offset, count: count, in: session)
    var (parts, planned) = ([(holder: String, request: Wormfs_ContentRequest)](), 0)
    for extent in places.extents where planned < count && parts.count < Self.extentsPerReadMaximum {
      guard case let start = offset &+ UInt64(planned) &- extent.offset, start < extent.length else {
        continue
      }
      var request = Wormfs_ContentRequest()
      (request.ticket, request.offset) = (extent.ticket, UInt32(start))
      request.length = min(extent.length - request.offset, UInt32(count - planned))
      parts.append((extent.node, request))
      planned += Int(request.length)
    }
    if parts.isEmpty { return try await session.read(handle, at: offset, count: count) }
    var content = ByteBuffer(capacity: count)
    await connections.read(parts, near: session.node, into: &content)
    let end = offset + UInt64(content.count)
    if content.count < count && end < places.size {
      content.append(try await session.read(handle, at: end, count: count - content.count))
    }
    return content
  }

  private func locate(
    _ handle: ByteBuffer, of inode: InodeNumber, at offset: UInt64, count: Int, in session: NodeSession
  )
    async throws(CallError) -> Wormfs_LocateResponse
  {
    func call(at offset: UInt64, count: Int) async throws(CallError) -> Wormfs_LocateResponse {
      var request = Wormfs_ReadRequest()
      (request.handle, request.offset, request.length) = (handle, offset, UInt32(count))
      return try await session.call(Wormfs_WormFSService.Methods.locate, request)
    }
    let start = offset - offset % UInt64(LocatedSections.sectionBytes)
    guard configuration.combinesCalls, !files.files(of: inode).contains(where: { $0.mode.contains(.write) }),
      let entry = files.located.entry(for: .init(inode: inode, offset: start, session: session.name))
    else { return try await call(at: offset, count: count) }
    do { try await entry.locating.acquire() } catch { throw .failed(FileOperationError(.interrupted)) }
    defer { entry.locating.release() }
    if let known = entry.places.withLock({ $0 }) { return known }
    // A read may reach into the next section.
    let places = try await call(at: start, count: LocatedSections.sectionBytes + Self.partBytes)
    entry.places.withLock { $0 = places }
    return places
  }
}
