import Core
package import FileService
import Namespace
package import Runtime

/// The requests and responses of `TreeOperations`.
package enum TreeAPI {
  package struct Path: Codable, Sendable {
    package let path: String

    package init(_ path: String) { self.path = path }
  }

  package struct Rename: Codable, Sendable {
    package let path, destination: String
  }

  package struct Listing: Codable, Sendable {
    let path: String
    /// Text that the names must contain.
    package var search: String?
    /// `name`, `size` or `modified`, after `-` for the largest first.
    package var order: String?
    package var cursor: String?
    package var limit: Int?

    package init(path: String) { self.path = path }
  }

  package enum Kind: String, Codable, CaseIterable, Sendable {
    case file, directory, link, special

    init(_ kind: InodeKind) {
      switch kind {
      case .file: self = .file
      case .directory: self = .directory
      case .symbolicLink: self = .link
      case .pipe, .socket, .characterDevice, .blockDevice: self = .special
      }
    }
  }

  /// The state of stripes, as far as the states of their disks show it.
  package enum Health: String, Codable, CaseIterable, Sendable {
    case whole, degraded, lost

    init(_ stripes: [FileStripe], _ inspector: FileInspector) {
      let degraded = stripes.filter(inspector.isDegraded)
      self =
        degraded.isEmpty
        ? .whole : degraded.contains { inspector.spareDisks(of: $0) == nil } ? .lost : .degraded
    }
  }

  package struct Entry: Codable, Sendable {
    package let name: String
    /// False if the name is not UTF-8, so that no path of this API leads to it.
    package let isAddressable: Bool
    package let kind: Kind
    package let fileId: String
    package let inode, size: UInt64
    package let mode, user, group: UInt32
    package let created, modified: Timestamp
    /// The data and parity chunks of the first stripe, such as `4+2`; null without content.
    package var policy: String?
    /// Null without content, and for a file with too many stripes to be examined for this request.
    package var health: Health?

    init(_ name: ByteBuffer, _ file: FileAttributes) {
      self.name = String(decoding: [UInt8](name), as: UTF8.self)
      isAddressable = String(validating: name) != nil
      kind = Kind(file.kind)
      fileId = "\(file.fileID)"
      inode = file.inode.live.rawValue
      size = file.size
      mode = file.mode
      user = file.user
      group = file.group
      created = file.created
      modified = file.modified
    }
  }

  package struct Directory: Codable, Sendable {
    package let items: [Entry]
    package let next: String?
    package let total: Int
  }

  package struct Details: Codable, Sendable {
    package let entry: Entry
    /// The number of times that clients have the file open.
    package let handles: Int
    /// The target of a symbolic link.
    package let target: String?
    /// The files that had this path before and can still be restored, the newest first.
    package let versions: [Deletion]
    package let deletedKeptSeconds: Int64
    /// True for `/.snapshots` and everything below it.
    package let isInSnapshot: Bool
  }

  package struct LayoutRequest: Codable, Sendable {
    let path: String
    let firstStripe: UInt64?

    package init(path: String, firstStripe: UInt64?) {
      self.path = path
      self.firstStripe = firstStripe
    }
  }

  package struct Stripe: Codable, Sendable {
    package struct Chunk: Codable, Sendable {
      /// Null for a lost chunk.
      package let disk: String?
      package let isParity, isSound: Bool
    }

    package let index: UInt64
    package let bytes: Int
    package let health: Health
    /// The number of disks that it can lose; null if it cannot be read.
    package let spareDisks: Int?
    package let chunks: [Chunk]

    init(_ stripe: FileStripe, _ inspector: FileInspector) {
      index = stripe.index
      bytes = stripe.contentBytes
      health = Health([stripe], inspector)
      spareDisks = inspector.spareDisks(of: stripe)
      chunks = inspector.chunks(of: stripe).enumerated().map { number, chunk in
        Chunk(disk: chunk.disk, isParity: number >= stripe.dataChunks, isSound: chunk.isSound)
      }
    }
  }

  package struct Layout: Codable, Sendable {
    package let stripes: [Stripe]
    /// The `first_stripe` of the next page.
    package let next: UInt64?
  }

  package struct DeletionsRequest: Codable, Sendable {
    let cursor: String?

    package init(cursor: String?) { self.cursor = cursor }
  }

  package struct Deletion: Codable, Sendable {
    package let path: String
    package let entry: Entry
    package let deleted: Timestamp
    /// True if the file exists under another name. This one is then restored by its path, and not by the file's ID.
    package let hasOtherNames: Bool

    init(_ name: DeletedName, at path: String) {
      self.path = path
      entry = Entry(name.name, name.file)
      deleted = name.deleted
      hasOtherNames = name.file.links > 0
    }
  }

  package struct RemovalsRequest: Codable, Sendable {
    let path: String
    /// The number of removals of the path itself to find; 1 by default.
    let limit: Int?

    package init(path: String, limit: Int?) {
      self.path = path
      self.limit = limit
    }
  }

  package struct Removal: Codable, Sendable {
    /// The path of the request, or one of its directories.
    package let path: String
    package let change: PathRemoval.Kind
    package let time: Timestamp
    /// Null if the event names no principal.
    package let principal: String?
    /// The offset of the event in the topic `files`.
    package let offset: Int64

    init(_ removal: PathRemoval) {
      path = removal.path
      change = removal.kind
      time = removal.time
      principal = removal.actor
      offset = removal.offset
    }
  }

  package struct Removals: Codable, Sendable {
    package let items: [Removal]
  }

  package struct Deletions: Codable, Sendable {
    package let items: [Deletion]
    package let next: String?
    package let keptSeconds: Int64
  }
}
