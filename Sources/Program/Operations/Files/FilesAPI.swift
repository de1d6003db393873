import FileInterface
package import Runtime

/// The requests and responses of the operations on the file system.
package enum FilesAPI {
  /// The way to the gRPC API, which commands on the node's machine use for files.
  package struct Endpoint: Codable, Sendable {
    package let address: String
    /// The directory of key files; null for that in the data directory.
    package let identities: String?
  }

  // MARK: Files

  package struct Listing: Codable, Sendable {
    let prefix: String?
    /// A time, an age, or an offset of the topic `files`; null for the present.
    let asOf: String?

    package init(prefix: String?, asOf: String?) {
      self.prefix = prefix
      self.asOf = asOf
    }
  }

  package struct ListedFile: Codable, Sendable {
    package let fileId, path: String
    package let size: UInt64
    package let stripes, chunks: Int
    /// In seconds since 1970.
    let created: Int64
  }

  package struct FileName: Codable, Sendable {
    /// A path or an id.
    let file: String

    package init(file: String) { self.file = file }
  }

  package struct FileRange: Codable, Sendable {
    /// A path or an id.
    let file: String
    /// Null for the beginning, and for all that follows.
    package var offset, length: UInt64?

    package init(file: String) { self.file = file }
  }

  package struct FileDigest: Codable, Sendable {
    package let sha256: String
  }

  package struct FileSize: Codable, Sendable {
    package let size: UInt64
    /// The permissions.
    package let mode: UInt32
  }

  package struct NewFile: Codable, Sendable {
    package var path: String
    package var replaces = false
    /// Null for a new one.
    package var fileId: String?
    package var modified: Timestamp?
    /// The permissions of the original, for a file that replaces none.
    package var sourceMode: UInt32?
    /// If these are set, other content is refused.
    package var size: UInt64?
    package var crc32: UInt32?

    package init(path: String) { self.path = path }
  }

  package struct StoredFile: Codable, Sendable {
    package let fileId, path: String
    package let size: UInt64
  }

  package struct NewOwner: Codable, Sendable {
    /// A path or an id.
    let file: String
    let user, group: UInt32
    let recursive: Bool

    package init(file: String, user: UInt32, group: UInt32, recursive: Bool) {
      self.file = file
      self.user = user
      self.group = group
      self.recursive = recursive
    }
  }

  package struct ChangedFiles: Codable, Sendable {
    package let changed: Int
  }

  // MARK: State

  package struct Health: Codable, Sendable {
    /// The reasons why files are less safe than their policies demand, or cannot be stored.
    package let problems: [String]
  }

  package struct Statistics: Codable, Sendable {
    /// The stripes that survive the loss of a number of disks.
    package struct Redundancy: Codable, Sendable {
      package let spareDisks, stripes, bytes: UInt64
    }

    package let nodeId: String
    package let files, stripes, chunks, bytes, freeBytes, totalBytes: UInt64
    package let dataShards, parityShards, stripeSize: UInt64
    package let repairBacklog, degradedStripes, lostStripes, narrowStripes: UInt64
    package let redundancy: [Redundancy]
    /// The work in the background; empty if there is none.
    package let activity: String
    package let examinedStripes, stripesToExamine: UInt64
  }

  // MARK: Disks

  package struct Disks: Codable, Sendable {
    package struct Disk: Codable, Sendable {
      package let name, state: String
      package let totalBytes, freeBytes: UInt64
      package let path, error: String
    }

    package let disks: [Disk]
  }

  package struct NewDisk: Codable, Sendable {
    package let name, path: String
    package let minFreeBytes: Int?
    /// Goes on although parity does not cover the loss of the disk.
    package var acceptLoss: Bool?

    package init(name: String, path: String, minFreeBytes: Int?) {
      self.name = name
      self.path = path
      self.minFreeBytes = minFreeBytes
    }
  }

  package struct Retirement: Codable, Sendable {
    package let name: String
    /// Gives up the chunks that cannot be moved.
    package let force: Bool
    /// Goes on although parity does not cover the loss of the disk.
    package var acceptLoss: Bool?

    package init(name: String, force: Bool) {
      self.name = name
      self.force = force
    }
  }

  package struct RetiredDisk: Codable, Sendable {
    package let movedChunks, lostChunks: Int
  }

  // MARK: Checks

  package struct Check: Codable, Sendable {
    package enum Depth: String, Codable, CaseIterable, Sendable {
      case quick, shallow, deep
    }

    /// Null for `shallow`.
    package var depth: Depth?
    /// The id of a file; null for all.
    package var file: String?
    /// Makes a repair also remove chunk files that belong to no file.
    package var removesOrphans = false

    package init() {}
  }

  package struct Issue: Codable, Sendable {
    package let type, severity: String
    package let fileId: String?
    package let path: String
    package let stripe, chunk: UInt64
    package let description: String
    package let repaired: Bool

    package var isOrphan: Bool { type == FileIssue.Kind.orphanedChunk.rawValue }
  }

  package struct CheckResult: Codable, Sendable {
    package struct Summary: Codable, Sendable {
      package var files = 0, stripes = 0, chunks = 0, issues = 0, repaired = 0, lostStripes = 0
    }

    package var summary = Summary()
    package var logIsUnreadable = false
    /// At most 1000; critical ones displace others.
    package var issues: [Issue] = []
  }

  // MARK: Deleted files

  package struct DeletedFile: Codable, Sendable {
    package let fileId: String
    package let path: String?
    package let size: UInt64
    package let deleted: Timestamp
  }

  package struct FileRestore: Codable, Sendable {
    package let file: String
    /// Null for the last path of the file.
    package let destination: String?

    package init(file: String, destination: String?) {
      self.file = file
      self.destination = destination
    }
  }

  package struct RestoredFile: Codable, Sendable {
    package let path: String
  }

  package struct TreeRestore: Codable, Sendable {
    package let path: String
    package let destination: String?
    /// Null to undo the last deletion.
    package let asOf: Timestamp?

    package init(path: String, destination: String?, asOf: Timestamp?) {
      self.path = path
      self.destination = destination
      self.asOf = asOf
    }
  }

  package struct RestoreProblem: Codable, Sendable {
    package let problem, path, description: String
  }

  package struct RestoredTree: Codable, Sendable {
    package struct Summary: Codable, Sendable {
      package var since: Timestamp?
      package var restored = 0, skipped = 0, restoredBefore = 0, older = 0
    }

    package var summary = Summary()
    /// The number of names that were to be restored.
    package var total = 0
    /// The number of problems of each kind.
    package var problemCounts: [String: Int] = [:]
    /// The first 1000.
    package var problems: [RestoreProblem] = []
  }
}
