public import Disk
public import Runtime

/// An error of a volume or a needle. SeaweedFS's clients, masters and shells look for some of the texts.
public enum NeedleError: FileErrorWrapper, Equatable, Sendable {
  /// The volume has no such needle, not even a deleted one.
  case notFound(NeedleID)
  case alreadyDeleted(NeedleID)
  /// The needle's TTL is over.
  case expired(NeedleID)
  case cookieMismatch(id: NeedleID, given: NeedleCookie)
  /// The data does not match its checksum.
  case checksum(id: NeedleID, stored: UInt32, computed: UInt32)
  /// The record's size differs from that in the index.
  case sizeMismatch(id: NeedleID, stored: Int32, indexed: Int32)
  /// Invalid bytes of a record, superblock or description.
  case malformed(String)
  /// The body's length exceeds the size field.
  case needleTooLarge(bytes: Int)
  case unsupportedVersion(UInt32)

  /// The volume rejects writes, or also deletions.
  case readOnly(VolumeID)
  /// The next record's offset does not fit the offset width.
  case volumeTooLarge(VolumeID, bytes: Int, bytesMaximum: Int)
  case volumeNotFound(VolumeID)
  case volumeExists(VolumeID)
  /// The volume does not meet the condition of the deletion.
  case volumeNotEmpty(VolumeID)
  /// A vacuum, or a move to or from remote storage, is running.
  case compacting(VolumeID)
  /// The volume was opened with files that do not match, so a vacuum or an encoding could lose needles.
  case damaged(VolumeID)
  /// The index does not account for the data, so a vacuum or an encoding would lose needles.
  case unaccountedData(VolumeID, fault: String, remedy: String)
  /// There is no vacuumed copy to commit.
  case notCompacted(VolumeID)
  /// The vacuumed copy is unusable.
  case compactionFailed(VolumeID, String)
  /// The commit of a vacuum was interrupted. The next start completes it.
  case compactionCommitting(VolumeID)
  /// The data is on a remote storage that is not configured.
  case tiered(VolumeID)
  /// The operation needs the data on local disk.
  case onRemoteStorage(VolumeID)
  /// The data is on local disk only.
  case notTiered(VolumeID)
  /// A remote storage failed.
  case remoteStorage(String)

  /// No directory accepts another volume.
  case noFreeSpace
  /// The disk has too little free space for the vacuumed copy.
  case insufficientSpace(VolumeID, neededBytes: Int, freeBytes: Int)
  /// The directory holds volumes of another offset width.
  case offsetWidth(path: FilePath, found: UInt32)

  case file(FileError)
  /// The volume is closed.
  case stopped(VolumeID)
  /// The volume's write queue is full.
  case overloaded(VolumeID, waiting: Int)
  /// The thread pool did not run the operation.
  case notRun(PoolError)
}

extension NeedleError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .notFound(let id): "needle \(id) not found"
    case .alreadyDeleted: "already deleted"
    case .expired(let id): "needle \(id) not found: TTL expired"
    case .cookieMismatch(_, let given): "mismatching cookie \(given)"
    case .checksum(let id, let stored, let computed):
      "needle \(id): invalid CRC, data on disk corrupted: stored \(NeedleCookie(rawValue: stored)), "
        + "computed \(NeedleCookie(rawValue: computed))"
    case .sizeMismatch(let id, let stored, let indexed):
      "needle \(id): size mismatch: found \(stored), expected \(indexed)"
    case .malformed(let detail): "malformed: \(detail)"
    case .needleTooLarge(let bytes): "a needle of \(bytes) bytes does not fit a record"
    case .unsupportedVersion(let version): "volume super block version \(version) is not supported"
    case .readOnly(let id): "volume \(id) is read only"
    case .volumeTooLarge(_, let bytes, let maximum): "Volume Size \(bytes) Exceeded \(maximum)"
    case .volumeNotFound(let id): "volume \(id) not found"
    case .volumeExists(let id): "Volume Id \(id) already exists!"
    case .volumeNotEmpty: "volume not empty"
    case .compacting(let id): "volume \(id) is compacting"
    case .damaged(let id):
      "volume \(id) is damaged: its .dat, .idx and .vif do not match; replace it by a replica, or keep a copy "
        + "of its files and repair it with volume.mark -writable"
    case .unaccountedData(let id, let fault, let remedy):
      "volume \(id): the index does not account for the data: \(fault); replace the volume by a replica, or "
        + "keep a copy of its files and \(remedy)"
    case .notCompacted(let id): "volume \(id) has no compacted copy to commit"
    case .compactionFailed(let id, let reason): "volume \(id): the compacted copy cannot be used: \(reason)"
    case .compactionCommitting(let id): "volume \(id): a compaction is being committed"
    case .tiered(let id): "volume \(id) is on a remote storage that is not configured"
    case .onRemoteStorage(let id): "volume \(id) is on a remote tier: move it back first"
    case .notTiered(let id): "volume \(id) is already on local disk"
    case .remoteStorage(let reason): "remote storage: \(reason)"
    case .noFreeSpace: "No more free space left"
    case .insufficientSpace(let id, let needed, let free):
      "insufficient free space for compaction: volume \(id) needs \(needed) bytes, \(free) are free"
    case .offsetWidth(let path, let found):
      "\(path) was written with offsets of \(found) bytes: start with -index.offsetBytes=\(found), or without that flag"
    case .file(let error): "\(error)"
    case .stopped(let id): "volume \(id) is closed"
    case .overloaded(let id, let waiting): "volume \(id): write queue is full, \(waiting) waiting"
    case .notRun(let error): "not run: \(error)"
    }
  }
}
