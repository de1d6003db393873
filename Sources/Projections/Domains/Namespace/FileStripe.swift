public import Core
import Database

/// A stored stripe of a file, with the metadata that is needed to find and decode its chunks.
public struct FileStripe: Hashable, Sendable {
  /// The file that has written the chunks of a shared stripe, which are named after it.
  public struct Origin: Hashable, Sendable {
    public let fileID: UUID
    /// See `StoredInode.folder`.
    public let folder: String

    public init(fileID: UUID, folder: String) {
      self.fileID = fileID
      self.folder = folder
    }
  }

  /// See `StripeIndex`.
  public var index: UInt64
  /// The version, which rises with each write of the stripe and is part of the names of its chunk files.
  public var version: UInt64
  public var contentBytes: Int
  /// The bytes of each chunk without its header.
  public var chunkBytes: Int
  public var dataChunks: Int
  public var parityChunks: Int
  /// CRC-32 of the content.
  public var checksum: UInt32
  /// The disk number of each chunk, or 0 for a lost chunk.
  public var disks: [UInt32]
  /// The version of the chunk files' format: 1 or 2.
  public var format: Int
  /// The number of data chunks in the stripe's policy if the disks allowed only fewer, and otherwise 0.
  public var policyDataChunks: Int
  /// The file that wrote a shared stripe, or nil if the stripe's own file wrote it.
  public var origin: Origin?

  /// The index of the stripe that this patch lies on, or of this stripe.
  public var base: UInt64 { StripeIndex.base(of: index) }
  /// The offset in its stripe at which the content ends.
  public var end: Int { StripeIndex.start(of: index) + contentBytes }
  public var isPatch: Bool { StripeIndex.isPatch(index) }

  public init(
    index: UInt64, version: UInt64, contentBytes: Int, chunkBytes: Int, dataChunks: Int, parityChunks: Int,
    checksum: UInt32, disks: [UInt32], format: Int = 2, policyDataChunks: Int = 0
  ) {
    self.index = index
    self.version = version
    self.contentBytes = contentBytes
    self.chunkBytes = chunkBytes
    self.dataChunks = dataChunks
    self.parityChunks = parityChunks
    self.checksum = checksum
    self.disks = disks
    self.format = format
    self.policyDataChunks = policyDataChunks
  }

  public init(stored stripe: Varve_Files_V1_Stripe) {
    self.init(
      index: stripe.index, version: stripe.version, contentBytes: Int(clamping: stripe.contentBytes),
      chunkBytes: Int(clamping: stripe.chunkBytes), dataChunks: Int(stripe.dataChunks),
      parityChunks: Int(stripe.parityChunks), checksum: stripe.checksum, disks: stripe.disks,
      format: stripe.format == 0 ? 2 : Int(stripe.format), policyDataChunks: Int(stripe.policyDataChunks))
    origin = UUID(bytes: stripe.origin.readable).map { Origin(fileID: $0, folder: stripe.originFolder) }
  }

  /// Reads the columns of `stripes` after `inode`.
  init(_ row: inout SQLRow) throws(DatabaseError) {
    index = UInt64(bitPattern: try row.take(Int64.self))
    version = UInt64(bitPattern: try row.take(Int64.self))
    contentBytes = try row.take()
    chunkBytes = try row.take()
    dataChunks = try row.take()
    parityChunks = try row.take()
    checksum = try row.take()
    disks = try Self.disks(inList: try row.take())
    format = try row.take()
    policyDataChunks = try row.take()
    let id = try row.take(UUID?.self)
    let folder = try row.take(String?.self)
    origin = id.map { Origin(fileID: $0, folder: folder ?? "") }
  }

  /// Parses the column `disks`.
  static func disks(inList list: String) throws(DatabaseError) -> [UInt32] {
    var disks: [UInt32] = []
    for number in list.utf8.split(separator: UInt8(ascii: ",")) {
      guard let disk = UInt32(Substring(number)) else {
        throw .inconsistent(reason: "a stripe is on the disks \(list)")
      }
      disks.append(disk)
    }
    return disks
  }

  /// The column `disks`.
  var diskList: String {
    var list = ""
    for disk in disks {
      if !list.isEmpty { list += "," }
      list += "\(disk)"
    }
    return list
  }

  var message: Varve_Files_V1_Stripe {
    var message = Varve_Files_V1_Stripe()
    message.index = index
    message.version = version
    message.contentBytes = UInt64(contentBytes)
    message.chunkBytes = UInt64(chunkBytes)
    message.dataChunks = UInt32(dataChunks)
    message.parityChunks = UInt32(parityChunks)
    message.checksum = checksum
    message.disks = disks
    message.format = format == 2 ? 0 : UInt32(format)
    message.policyDataChunks = UInt32(policyDataChunks)
    if let origin {
      message.origin = bytes(of: origin.fileID)
      message.originFolder = origin.folder
    }
    return message
  }
}

/// The file and index of a stripe. The file may be in a snapshot.
public struct StripeID: Hashable, Sendable {
  public let inode: InodeNumber
  public let index: UInt64

  public init(inode: InodeNumber, index: UInt64) {
    self.inode = inode
    self.index = index
  }

  /// The position before all stripes.
  public static let start = StripeID(inode: InodeNumber(0), index: 0)
}

/// A stripe with its file.
public struct ListedStripe: Hashable, Sendable {
  public var file: StoredInode
  public var stripe: FileStripe

  public var id: StripeID { StripeID(inode: file.attributes.inode, index: stripe.index) }

  /// The file that has written the stripe's chunks.
  public var origin: FileStripe.Origin { file.origin(of: stripe) }
}

/// The progress of the scrubber.
public struct ScrubCursor: Hashable, Sendable {
  /// The last stripe that was checked; `start` after a complete pass.
  public var last: StripeID
  /// The beginning of the pass, in milliseconds since 1970.
  public var began: Int64

  public init(last: StripeID, began: Int64) {
    self.last = last
    self.began = began
  }
}
