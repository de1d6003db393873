import Core
import Crypto
import HTTP
import Images
import Needles

/// The options of an upload, from its query, form fields and header.
struct UploadOptions: Sendable {
  /// In seconds since 1970.
  var lastModified: UInt64
  var ttl = TimeToLive.none
  var isChunkManifest = false
  /// True for the write of another server's needle, which is stored unchanged.
  var isReplica = false
  /// True to rotate photos upright.
  var fixesOrientation = false
  /// The maximum length of a compressed file after decompression.
  var expandedBytesMaximum = GzipContent.expandedBytesMaximum
  /// The header fields to store, as JSON.
  var pairs = ByteBuffer()
}

/// The needle for an uploaded file, and the data of the response.
///
/// Compressing and hashing take time in proportion to the length of the file: for long files the initializer
/// has to run on the pool.
struct UploadedNeedle: Sendable {
  let needle: Needle
  /// The stored file name.
  let name: String
  /// The stored media type.
  let mime: String
  /// The length of the file without compression.
  let byteCount: Int
  /// The MD5 that the client expects, which was verified; empty for none.
  let digest: String

  /// - Throws: when the data is too long, or does not have the expected MD5.
  init(
    _ file: UploadedFile, _ options: UploadOptions, id: NeedleID, cookie: NeedleCookie
  ) throws(RequestError) {
    let mime = Self.mime(of: file, options)
    let name = file.name
    digest = file.expectedDigest
    byteCount = try Self.check(file, bytesMaximum: options.expandedBytesMaximum)
    if options.isChunkManifest, byteCount > ChunkManifest.bytesMaximum {
      throw RequestError("chunk manifest over the limited \(ChunkManifest.bytesMaximum) bytes")
    }
    var data = file.data
    var flags = NeedleFlags([.hasName, .hasMime, .hasLastModified])
    if options.fixesOrientation, !file.isCompressed, let upright = Self.upright(data, name, mime) {
      data = upright
    }
    if file.isCompressed {
      flags.insert(.isCompressed)
    } else if !options.isReplica, let compressed = CompressionRule.compress(data, type: mime, name: name) {
      data = compressed
      flags.insert(.isCompressed)
    }
    if options.isChunkManifest { flags.insert(.isChunkManifest) }
    // A name or type that is too long is dropped: a truncated one would be wrong.
    if name.utf8.count > Needle.nameBytesMaximum { flags.remove(.hasName) }
    if mime.utf8.count > Needle.nameBytesMaximum { flags.remove(.hasMime) }
    needle = Needle(
      id: id, cookie: cookie, data: data, flags: flags,
      name: flags.contains(.hasName) ? ByteBuffer(name) : ByteBuffer(),
      mime: flags.contains(.hasMime) ? Self.bytes(of: mime) : ByteBuffer(), pairs: options.pairs,
      lastModified: options.lastModified, ttl: options.ttl)
    self.name = flags.contains(.hasName) ? name : ""
    self.mime = flags.contains(.hasMime) ? mime : ""
  }

  private static let unknownType = ByteBuffer(MediaTypes.unknown)

  /// Most needles have the same type, and share its bytes.
  private static func bytes(of mime: String) -> ByteBuffer {
    mime == MediaTypes.unknown ? unknownType : ByteBuffer(mime)
  }

  /// The media type to store, derived from the declared type and the file name. Only raw uploads keep
  /// `application/octet-stream`.
  private static func mime(of file: UploadedFile, _ options: UploadOptions) -> String {
    let declared = file.declaredType
    let unknown = MediaTypes.unknown
    let mime = file.isPart ? "" : declared
    if options.isChunkManifest { return mime }
    let byName = typeByName(file.name)
    if !declared.isEmpty && declared != unknown && declared != byName { return declared }
    return mime.isEmpty && byName != unknown ? byName : mime
  }

  private static func typeByName(_ name: String) -> String {
    // A leading dot does not start an extension.
    guard let dot = name.utf8.lastIndex(of: UInt8(ascii: ".")), dot > name.startIndex else { return "" }
    return MediaTypes.type(of: name[dot...].lowercased()) ?? ""
  }

  /// Verifies the MD5, and returns the length of the file without compression.
  private static func check(_ file: UploadedFile, bytesMaximum: Int) throws(RequestError) -> Int {
    var count: Int = file.data.count
    var expandedDigest: Digest<MD5>? = nil
    if file.isCompressed {
      var hash = MD5()
      let length = GzipContent.scan(file.data, bytesMaximum: bytesMaximum) { piece in
        if !file.expectedDigest.isEmpty { hash.update(piece) }
      }
      switch length {
      case .success(let length):
        count = length
        expandedDigest = hash.finalize()
      case .failure(.tooLong):
        throw RequestError("file over the limited \(bytesMaximum) bytes after decompression")
      // As in SeaweedFS, data that cannot be decompressed is stored all the same.
      case .failure(.corrupt): break
      }
    }
    if file.expectedDigest.isEmpty { return count }
    let digest = expandedDigest ?? MD5.hash(file.data)
    let text = digest.withBytes { Base64.standard.encode($0) }
    if text == file.expectedDigest { return count }
    throw RequestError(
      "Content-MD5 is \(file.expectedDigest), but the \(count) bytes of the upload have the digest \(text)"
    )
  }

  /// The photo rotated according to its EXIF orientation; nil when it is upright already, or not a JPEG.
  private static func upright(_ data: ByteBuffer, _ name: String, _ mime: String) -> ByteBuffer? {
    let fileExtension = MediaTypes.fileExtension(of: name).lowercased()
    guard mime == "image/jpeg" || fileExtension == ".jpg" || fileExtension == ".jpeg" else { return nil }
    let orientation = data.withReadableBytes(ImageOrientation.init(ofJPEG:))
    guard orientation != .upright, ImageLimits.sizeIfDecodable(data) != nil else { return nil }
    do {
      return try Image(decoding: data).upright(from: orientation).encoded(as: .jpeg)
    } catch {
      // An image that cannot be decoded is stored unchanged.
      return nil
    }
  }
}
