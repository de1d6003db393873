import Core
import Disk
import FileInterface
import FilesProtocol
import HTTP
import HTTPServer
import Namespace
import Runtime

/// PUT, and the steps that it shares with COPY and resumable uploads.
extension FileRequest {
  func put(_ exchange: inout Exchange) async throws -> HTTPResponse {
    if head.path.hasSuffix("/") { throw FilesHTTPHandler.notAllowed(.put) }
    // A part must not be taken for the whole (RFC 9110 section 14.5).
    if head.fields.contains("content-range") && !head.fields.contains(UploadPart.field) {
      throw HTTPError.badRequest(code: "partial_put", "PUT takes whole files; use tus for parts")
    }
    // With this field, a follower of release 0.1.0 sends the names of deposits in place of the content.
    if head.fields.contains("varve-deposited-length") {
      throw HTTPError.unavailable(
        "the node that has received the upload runs an older release: upgrade that node")
    }
    let maximum = server.configuration.fileBytesMaximum
    let length = announcedLength ?? exchange.bodyLength
    try checkBody(length, maximum: maximum)
    _ = try namedTime()
    if let field = head.fields[UploadPart.field] {
      return try await put(try UploadPart(parsing: field), &exchange)
    }
    let entry = try await writableEntry()
    if case .exactly(let count) = exchange.bodyLength, count <= MemoryBudget.smallMessageBytes {
      var content = ByteBuffer()
      try await receive(at: 0, end: UInt64(count)) {
        try await exchange.nextChunk()
      } write: { bytes, _ in
        content.append(bytes)
      }
      let staged = try await server.staging.name()
      return try await server.paths.withLock(path) { try await store(content, through: staged) }
    }
    return try await stage(for: entry, access(of: entry)) { file in
      if case .exactly(let count) = length {
        try await files.checkSpace(forUploadOf: UInt64(count), to: file.handle)
      }
      try await receive(at: 0, end: maximum) {
        try await exchange.nextChunk()
      } write: { bytes, offset in
        try await files.write(bytes, to: file.handle, at: offset)
      }
    } then: { staged, inode in
      try await server.paths.withLock(path) { try await replaceContent(with: staged, inode) }
    }
  }

  /// The modification time in `X-OC-Mtime`, with which clients such as rclone recognize the files that they have copied.
  private func namedTime() throws(HTTPError) -> Timestamp? {
    guard let text = head.fields["x-oc-mtime"] else { return nil }
    guard let time = Timestamp(parsingSeconds: text) else {
      throw .badRequest(code: "invalid_mtime", "X-OC-Mtime must be the seconds since 1970")
    }
    return time
  }

  func checkBody(_ length: HTTPBodyLength, maximum: UInt64) throws(HTTPError) {
    if case .exactly(let count) = length, count > maximum { throw .bodyTooLarge(limit: Int(maximum)) }
    if try ContentCoding.ofBody(head.fields) != .identity {
      throw HTTPError(
        415, code: "unsupported_content_coding", "files are sent as they are",
        fields: ["Accept-Encoding": "identity"])
    }
  }

  /// The entry of the request, if it may get new content now.
  func writableEntry() async throws -> Entry {
    let entry = try await entry(at: path)
    if let existing = entry.existing {
      if existing.isDirectory { throw FilesHTTPHandler.notAllowed(head.method) }
      if existing.kind != .file { throw HTTPError.forbidden("neither a file nor a directory") }
      try Permissions.check(.write, of: existing, for: caller)
    }
    try checkChange(of: entry)
    try await checkConditions(entry.existing)
    try checkLocks(path, changesName: entry.existing == nil)
    return entry
  }

  /// Passes the body to `write` in batches with their offsets, also what arrived before an error.
  func receive(
    at start: UInt64, end: UInt64, from next: () async throws -> ByteBuffer?,
    write: (ByteBuffer, UInt64) async throws -> Void
  ) async throws {
    var offset = start
    var batch = ByteBuffer()
    while true {
      let piece: ByteBuffer?
      do { piece = try await next() } catch {
        try await write(batch, offset)
        throw error
      }
      try server.checkNotRevoked(user)
      guard let piece else { return try await write(batch, offset) }
      batch.append(piece)
      if offset + UInt64(batch.count) > end { throw HTTPError.bodyTooLarge(limit: Int(end - start)) }
      if batch.count < Batch.contentBytes { continue }
      try await write(batch, offset)
      offset = offset + UInt64(batch.count)
      batch = ByteBuffer()
    }
  }

  /// Fills a file in the staging directory and makes it durable, before `finish` gives it its name.
  func stage<Output>(
    for entry: Entry, _ access: FileAccess, _ fill: (OpenedFile) async throws -> Void,
    then finish: (StagedFile, InodeNumber) async throws -> Output
  ) async throws -> Output {
    let staged = try await server.staging.name()
    let file = try await server.staging.create(staged, for: entry, access)
    do {
      try await files.closing(file) {
        try await fill(file)
        try await files.sync(file.handle)
      }
      return try await finish(staged, file.attributes.inode)
    } catch {
      await server.staging.abandon(staged)
      throw error
    }
  }

  /// Makes a staged file the resource of the request, with the owner, permissions and properties of the old one.
  func replaceContent(with staged: StagedFile, _ inode: InodeNumber) async throws -> HTTPResponse {
    // The checks before the transfer only spared the client from sending in vain.
    let entry = try await writableEntry()
    let file = try await publish(
      staged, inode, as: entry, access(of: entry), attributesOf: entry.existing?.inode,
      modified: try namedTime())
    return response(toStoring: file, as: entry)
  }

  /// Combines `stage` and `replaceContent` in one command.
  private func store(_ content: ByteBuffer, through staged: StagedFile) async throws -> HTTPResponse {
    let entry = try await writableEntry()
    try server.checkNotRevoked(user)
    let rename = Rename(
      staged.contentName, in: staged.directory, to: entry.path.name, in: entry.directory.inode,
      entry.existing == nil ? .keep : .replace)
    let file = try await files.store(
      content, as: WholeFile(rename, access(of: entry), modified: try namedTime()),
      like: (entry.existing ?? entry.directory).inode)
    return response(toStoring: file, as: entry)
  }

  private func response(toStoring file: FileAttributes, as entry: Entry) -> HTTPResponse {
    var response = HTTPResponse(entry.existing == nil ? 201 : 204)
    if let tag = file.entityTag { response.fields.append("ETag", tag.description) }
    if head.fields.contains("x-oc-mtime") { response.fields.append("X-OC-Mtime", "accepted") }
    return response
  }

  /// The access of the file that PUT replaces, or that of a new one.
  func access(of entry: Entry) -> FileAccess {
    guard let old = entry.existing else { return newAccess(of: .standard(.file), in: entry.directory) }
    return FileAccess(user: old.user, group: old.group, mode: old.mode & 0o777, acl: old.acl(.access))
  }

  /// The owner, group and permissions that the user's new file in `directory` gets.
  func newAccess(of node: NewNode, in directory: FileAttributes) -> FileAccess {
    let (mode, acl) = directory.inheritance(mode: node.mode, maskedBits: node.maskedBits)
    return FileAccess(
      user: user.user, group: directory.mode & 0o2000 != 0 ? directory.group : user.group, mode: mode,
      acl: acl)
  }

  /// Renames a staged file to `entry`, durably. The caller has checked the permissions.
  func publish(
    _ staged: StagedFile, _ inode: InodeNumber, as entry: Entry, _ access: FileAccess,
    attributesOf model: InodeNumber?, modified: Timestamp? = nil
  ) async throws -> FileAttributes {
    let policy = StagingDirectory.policyAttribute
    var keepsPolicy = false
    if let model {
      try await copyAttributes(of: model, to: inode)
      keepsPolicy = try await files.extendedAttributes(of: model).contains(policy)
    }
    // At its destination the file follows the policy of its path.
    if !keepsPolicy, try await files.extendedAttributes(of: inode).contains(policy) {
      try await files.removeExtendedAttribute(policy, of: inode, as: .root)
    }
    // Last-Modified must not be earlier than that of a file that was stored during the transfer.
    let change = AttributeChange(
      mode: access.mode, user: access.user, group: access.group, modified: modified.map { .at($0) } ?? .now)
    let file = try await files.setAttributes(change, of: inode, through: nil, as: .root)
    // The file may have inherited an ACL from the staging directory.
    if file.acl(.access) != access.acl {
      try await files.setExtendedAttribute(
        AccessControlList.Kind.access.attribute, to: access.acl?.encoded ?? ByteBuffer(), .createOrReplace,
        of: inode, as: .root)
    }
    try server.checkNotRevoked(user)
    try await files.rename(
      staged.contentName, in: staged.directory, to: entry.path.name, in: entry.directory.inode,
      entry.existing == nil ? .keep : .replace, as: access.owner)
    try await files.syncDirectory(entry.directory.inode)
    return file
  }

  /// Copies the extended attributes of users, among them WebDAV's dead properties, to a new inode.
  func copyAttributes(of source: InodeNumber, to inode: InodeNumber) async throws {
    for name in try await files.extendedAttributes(of: source)
    where name.lossyText.utf8.starts(with: "user.".utf8) && name != StagingDirectory.policyAttribute {
      guard let value = try await files.findAttribute(name, of: source) else { continue }
      try await files.setExtendedAttribute(name, to: value, .createOrReplace, of: inode, as: .root)
    }
  }
}
