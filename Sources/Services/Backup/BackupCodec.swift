import CZstd
import CommandLine
package import Core
import Crypto

/// Compresses and encrypts the pieces and manifests of backups. docs/reference/formats/backup.md describes the bytes.
package struct BackupCodec: Sendable {
  /// The text in place of a key with which an operator goes without encryption.
  package static let noKey = "none"
  package static let keyBytesMinimum = 32
  private static let magic = ByteBuffer("varve backup 5\n")
  private static let keyIDBytes = 8
  private static let noKeyID = ByteBuffer(repeatElement(0 as UInt8, count: keyIDBytes))
  /// At this level one core keeps up with a disk, and passes over content that does not shrink at almost the speed of a copy.
  private static let level: Int32 = 1

  private let key: HMAC<SHA256>?
  /// Distinguishes a wrong key from damage, which pruning and `--accept-loss` would pass over.
  private let keyID: ByteBuffer

  package static func isValid(key: Secret) -> Bool {
    key.reveal() == noKey || key.reveal().utf8.count >= keyBytesMinimum
  }

  package init(key secret: Secret) {
    let text = secret.reveal()
    let key = text == Self.noKey ? nil : HMAC<SHA256>(key: SecretBytes(utf8: text))
    var id = Self.noKeyID
    if var hmac = key {
      hmac.update(ByteBuffer("key id"))
      id = hmac.finalize().withBytes { ByteBuffer(copying: $0) }.slice(from: 0, count: Self.keyIDBytes)
    }
    self.key = key
    keyID = id
  }

  /// Each backup has a key of its own, because random nonces are safe for only 2^32 messages under one key.
  private func key(of backup: BackupID) throws -> AEADKey? {
    guard var hmac = key else { return nil }
    hmac.update(ByteBuffer("backup \(backup.milliseconds)"))
    return try AEADKey(.aes256GCM, hmac.finalize().withBytes { SecretBytes(copying: $0) })
  }

  // MARK: Blocks

  /// The compression is the only copy of the content, since the encryption works in place.
  ///
  /// - Parameter label: is authenticated, so that no block can take the place of another.
  func seal(_ content: ByteBuffer, in backup: BackupID, label: ByteBuffer) throws -> ByteBuffer {
    let bound = ZSTD_compressBound(content.count)
    var block = ByteBuffer(capacity: bound + AEADTag.byteCount + AEADNonce.byteCount)
    _ = try block.withWritableBytes(minimum: bound) { target in
      try Self.checked(
        content.withReadableBytes {
          ZSTD_compress(target.baseAddress, bound, $0.baseAddress, $0.count, Self.level)
        })
    }
    if let key = try key(of: backup) {
      var cipher = key.cipher()
      let nonce = AEADNonce.random()
      try cipher.seal(&block, nonce: nonce, associatedData: label.readable)
      block.append(nonce.value)
    }
    // A pack of blocks that have shrunk a lot would otherwise hold gigabytes of unused memory.
    if block.count < bound / 2 { return block.withReadableBytes { ByteBuffer(copying: $0) } }
    return block
  }

  func open(_ block: ByteBuffer, in backup: BackupID, label: ByteBuffer, bytesMaximum: Int) throws
    -> ByteBuffer
  {
    var frame = block
    if let key = try key(of: backup) {
      let end = frame.count - AEADNonce.byteCount
      guard end >= 0 else { throw FormatError("it is too short") }
      let nonce = try frame.withReadableBytes {
        try AEADNonce(UnsafeRawBufferPointer(rebasing: $0[end...]).bytes)
      }
      frame.truncate(to: end)
      var cipher = key.cipher()
      try cipher.open(&frame, nonce: nonce, associatedData: label.readable)
    }
    let size = frame.withReadableBytes { ZSTD_getFrameContentSize($0.baseAddress, $0.count) }
    guard size <= bytesMaximum else { throw FormatError("its length is not valid") }
    var content = ByteBuffer(capacity: Int(size))
    _ = try content.withWritableBytes(minimum: Int(size)) { target in
      try Self.checked(
        frame.withReadableBytes { ZSTD_decompress(target.baseAddress, Int(size), $0.baseAddress, $0.count) })
    }
    return content
  }

  private static func checked(_ result: Int) throws -> Int {
    if ZSTD_isError(result) == 0 { return result }
    throw FormatError("zstd: \(String(cString: ZSTD_getErrorName(result)))")
  }

  // MARK: Manifests

  /// - Parameter path: the file in the repository that gets the bytes. The list in a pack must not pass for a whole backup.
  func seal(_ manifest: Manifest, for path: String) throws -> ByteBuffer {
    let fields = manifest.encoded()
    guard fields.count <= Manifest.bytesMaximum else {
      throw CommandFailure(.data, "\(manifest.entries.count) entries are more than a backup can list")
    }
    let block = try seal(fields, in: manifest.id, label: ByteBuffer(path))
    var bytes = ByteBuffer(joining: [Self.magic, keyID, block])
    bytes.append(bigEndian: [bytes].checksum)
    return bytes
  }

  /// Throws a `CommandFailure` if the manifest is intact, but has another key.
  package func manifest(
    in bytes: ByteBuffer, of id: BackupID, at path: String, bytesMaximum: Int = Manifest.bytesMaximum
  ) throws -> Manifest {
    guard bytes.endsWithChecksum else { throw FormatError("its checksum is wrong") }
    var rest = bytes.slice(from: 0, count: bytes.count - 4)
    guard rest.count >= Self.magic.count + Self.keyIDBytes, rest.split(Self.magic.count) == Self.magic else {
      throw FormatError("its format is unknown: another version of Varve has written it")
    }
    let found = rest.split(Self.keyIDBytes)
    guard found == keyID else {
      // An unencrypted backup is refused too, since anyone who can write to the location could have forged it.
      let (state, value) =
        found == Self.noKeyID ? ("not encrypted", Self.noKey) : ("encrypted with another key", "that key")
      throw CommandFailure(
        .configuration, "the backup \(id) is \(state)",
        hint:
          "if you have made that backup, set backup.encryption_key to \(value); a new key needs a new location"
      )
    }
    let manifest = try Manifest(
      parsing: open(rest, in: id, label: ByteBuffer(path), bytesMaximum: bytesMaximum))
    guard manifest.id == id else { throw FormatError("it is the manifest of \(manifest.id)") }
    return manifest
  }
}
