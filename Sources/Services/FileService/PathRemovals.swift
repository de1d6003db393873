import Core
import Database
import Disk
public import EventLog
import FileInterface
import Namespace
import Projections
import Protobuf
public import Runtime

/// An event that has taken a path, or one of its directories, away from its file.
public struct PathRemoval: Equatable, Sendable {
  public enum Kind: String, Codable, CaseIterable, Sendable {
    case deleted
    /// The file got another name.
    case moved
    /// Another file was renamed to the path, which deletes the former file.
    case replaced
  }

  public let path: String
  public let kind: Kind
  public let time: Timestamp
  /// Nil if the event names no principal.
  public let actor: String?
  /// The offset of the event in the topic of the files.
  public let offset: Int64
}

/// Follows a path backwards through the events of the namespace. It does no I/O.
///
/// Events name a directory by its inode, and a deleted directory is no longer in the tables. But the removal of a directory comes after
/// the removals in that directory, so a reader that goes backwards learns each inode before it needs the inode.
struct PathTrail {
  /// A name that an inode has lost.
  struct LostName {
    let directory: InodeNumber
    let name: ByteBuffer
    let inode: InodeNumber
    let kind: PathRemoval.Kind
  }

  let names: [ByteBuffer]
  /// The directories that hold the first names of the path, at the time that the trail has reached.
  private var directories: [InodeNumber]

  /// - Parameter directories: the root, and the directories of the path that exist now.
  init(_ names: [ByteBuffer], through directories: [InodeNumber]) {
    self.names = names
    self.directories = directories
  }

  /// Goes back to the time before an event. Returns the length of the part of the path that the event has removed, if any.
  mutating func undo(_ lost: LostName) -> Int? {
    guard
      let index = zip(directories, names).enumerated().first(where: { $1 == (lost.directory, lost.name) })?
        .offset
    else { return nil }
    let length = index + 1
    if length < names.count && directories.dropFirst(length).first != lost.inode {
      directories = directories.prefix(length) + [lost.inode]
    }
    return length
  }
}

extension FileInspector {
  /// The events are read in pieces of this many, from the newest piece to the oldest.
  private static let eventsPerPiece: Int64 = 16_384

  /// Returns the latest removals of a path and of its directories, the newest first. The search reads the log backwards, as far as
  /// the log has its history.
  ///
  /// - Parameter maximum: the search ends when the path itself has been removed this often.
  public func removals(of path: String, in partition: Partition, maximum: Int) async throws -> [PathRemoval] {
    let names = try PathResolver.names(of: path)
    let directories = try await read { queries throws(DatabaseError) in
      var found = [InodeNumber.root]
      for name in names.dropLast() {
        guard let next = try await queries.lookUp(name, in: found[found.count - 1]) else { break }
        found.append(next.attributes.inode)
      }
      return found
    }
    // A single node has its newest events only in the journal.
    try await service.checkpointer.syncLog()
    var trail = PathTrail(names, through: directories)
    var removals: [PathRemoval] = []
    var missing = maximum
    var end = partition.extent().end.value
    while case let first = max(end - Self.eventsPerPiece, partition.extent().first.value), first < end {
      for (record, lost) in try await Self.lostNames(in: first..<end, of: partition).reversed() {
        guard let length = trail.undo(lost) else { continue }
        removals.append(
          PathRemoval(
            path: FileName.path(Array(names.prefix(length)), below: "/"), kind: lost.kind,
            time: Timestamp(nanoseconds: record.timestamp * 1_000_000),
            actor: record.record.header(Record.actorHeader), offset: record.offset))
        if length == names.count { missing -= 1 }
        if missing == 0 || removals.count == Self.removalsMaximum { return removals }
      }
      end = first
    }
    return removals
  }

  /// The limit of one search, including the removals of directories.
  public static let removalsMaximum = 1000

  private static func lostNames(in offsets: Range<Int64>, of partition: Partition) async throws
    -> [(StoredRecord, PathTrail.LostName)]
  {
    var found: [(StoredRecord, PathTrail.LostName)] = []
    var subscription = try await partition.subscribe(from: .offset(LogOffset(offsets.lowerBound)))
    while subscription.nextOffset.value < offsets.upperBound, let batch = try await subscription.nextIfAny() {
      try Task.checkCancellation()
      for record in try batch.records() where offsets.contains(record.offset) {
        found += try PathTrail.LostName.all(in: record.record).map { (record, $0) }
      }
      await EventLoop.current?.yield()
    }
    return found
  }
}

extension PathTrail.LostName {
  private init(_ directory: UInt64, _ name: ByteBuffer, _ inode: UInt64, _ kind: PathRemoval.Kind) {
    self.init(directory: InodeNumber(directory), name: name, inode: InodeNumber(inode), kind: kind)
  }

  fileprivate static func all(in record: Record) throws -> [Self] {
    let value = record.value ?? ByteBuffer()
    switch record.header("ce_type") {
    case "varve.files.Unlinked.v1":
      let event = try Varve_Files_V1_Unlinked(serializedBytes: value)
      return [Self(event.directory, event.name, event.inode, .deleted)]
    case "varve.files.Renamed.v1":
      let event = try Varve_Files_V1_Renamed(serializedBytes: value)
      let moved = Self(event.directory, event.name, event.inode, .moved)
      if event.replaced == 0 { return [moved] }
      return [moved, Self(event.newDirectory, event.newName, event.replaced, .replaced)]
    case "varve.files.Exchanged.v1":
      let event = try Varve_Files_V1_Exchanged(serializedBytes: value)
      return [
        Self(event.directory, event.name, event.inode, .moved),
        Self(event.otherDirectory, event.otherName, event.otherInode, .moved),
      ]
    default: return []
    }
  }
}
