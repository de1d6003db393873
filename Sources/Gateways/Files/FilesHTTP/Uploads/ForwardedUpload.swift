import Core
import Crypto
import FileInterface
import FilesProtocol
import HTTP
import HTTPServer
import Namespace
import Runtime

/// A PUT, or a PATCH of tus, that a follower has received. The follower passes the content to the leader in parts.
///
/// A part is sent only when all of it is in memory, and the leader commits the part before it responds. So no
/// request to the leader waits for the client, and any leader can take the next part.
struct ForwardedUpload: Sendable {
  /// The field that has the length of the content from this part on, if the client has announced a length.
  static let lengthField: StaticString = "varve-remaining-length"
  /// The number of times that a part of a PUT is sent while leaders fail.
  private static let attemptsMaximum = 4

  private let head: HTTPRequestHead
  private let length: Int?
  /// The offset at which a PATCH begins; nil for a PUT.
  private let patchOffset: UInt64?
  private let id = UUID.random()
  private let partBytes: Int
  private let memory: MemoryBudget.Reservation
  private let deposits: DepositTable
  private let send: ClusterFilesHandler.Send

  /// Returns nil for a request that is no upload.
  init?(
    _ head: HTTPRequestHead, _ body: HTTPBodyLength, of user: FileUser, in deposits: DepositTable,
    send: @escaping ClusterFilesHandler.Send
  ) {
    let method = head.fields["x-http-method-override"] ?? head.method.name
    patchOffset = method == "PATCH" ? head.fields["upload-offset"].flatMap { UInt64($0) } : nil
    guard head.method == .put && method == "PUT" || patchOffset ?? .max < Int64.max, body != .none,
      !head.fields.contains(UploadPart.field), !head.fields.contains("content-range"),
      !head.fields.contains(Self.lengthField)
    else { return nil }
    length = if case .exactly(let count) = body { count } else { nil }
    self.head = head
    self.deposits = deposits
    self.send = send

    // One part is received while the other is stored. Without memory the upload goes on in small parts.
    let memory = MemoryBudget.Reservation(deposits.memory, user: user.name)
    let sizes = patchOffset == nil ? [Deposit.bytesMaximum, Batch.contentBytes] : [Batch.contentBytes]
    partBytes =
      sizes.first { [length] in memory.tryResize(to: min(length ?? .max, 2 * $0)) }
      ?? MemoryBudget.smallMessageBytes
    self.memory = memory
  }

  /// Returns the response of the leader to the last part, or to the first part that the leader has refused.
  /// Returns nil, and leaves the body unread, if the leader does not begin the upload.
  func run(_ exchange: inout Exchange) async throws -> HTTPResponse? {
    defer { memory.resize(to: 0) }
    var body = BodyParts(partBytes: partBytes)
    if length ?? .max <= min(partBytes, Batch.contentBytes) {
      let whole = await body.next(of: &exchange)
      if let failure = whole.failure, patchOffset == nil { throw failure }
      let response = try await send(head, whole.content)
      if let failure = whole.failure { throw failure }
      return response
    }
    // An empty part lets the leader refuse the upload before the client sends the content.
    guard try await store(BodyParts.Part()).status.category == 2 else { return nil }

    var isFinished = false
    defer { if !isFinished && patchOffset == nil { abandon(on: exchange.loop) } }
    var part = await body.next(of: &exchange)
    while true {
      // An interrupted PATCH keeps the bytes that have arrived.
      if let failure = part.failure, patchOffset == nil { throw failure }
      let current = part
      async let stored = store(current)
      let next = part.isLast || part.failure != nil ? nil : await body.next(of: &exchange)
      let response = try await stored
      if let failure = part.failure { throw failure }
      isFinished = part.isLast && response.status.category == 2
      guard let next, response.status.category == 2 else { return response }
      part = next
    }
  }

  private func store(_ part: BodyParts.Part) async throws(HTTPError) -> HTTPResponse {
    var head = head
    if let length { head.fields.append(Self.lengthField, "\(length - part.offset)") }
    if let patchOffset {
      head.fields.set("upload-offset", "\(patchOffset + UInt64(part.offset))")
      return try await send(head, part.content)
    }
    var named = UploadPart(upload: id, step: part.isLast ? .finish : .append, offset: UInt64(part.offset))
    var content = part.content
    if content.count > Deposit.bytesMinimum {
      named.deposit = Deposit(on: deposits.node, count: exchange(&content, with: ByteBuffer()).count)
    }
    named.mark(&head)
    defer { named.deposit.map(deposits.remove) }
    // The last part is sent once: a repetition could replace the file that another client has stored since.
    var attemptsLeft = part.isLast ? 0 : Self.attemptsMaximum - 1
    while true {
      if let deposit = named.deposit { deposits.add(part.content, as: deposit) {} }
      let result = await Result { [head, content] () async throws(HTTPError) in try await send(head, content)
      }
      let status =
        switch result {
        case .success(let response): response.status
        case .failure(let error): error.status
        }
      guard status == 503, attemptsLeft > 0, !Task.isCancelled else { return try result.get() }
      attemptsLeft -= 1
    }
  }

  /// Has the leader remove the parts. If that fails, they expire.
  private func abandon(on loop: EventLoop) {
    var head = head
    UploadPart(upload: id, step: .abandon, offset: 0).mark(&head)
    loop.spawn { [head, send] in _ = try? await send(head, ByteBuffer()) }
  }
}

/// Divides the body of a request into parts.
private struct BodyParts {
  struct Part: Sendable {
    var offset = 0
    var content = ByteBuffer()
    var isLast = false
    /// The error that has ended the body after `content`.
    var failure: HTTPError?
  }

  let partBytes: Int
  private var offset = 0
  /// Bytes that have arrived with the end of the last part.
  private var rest = ByteBuffer()

  init(partBytes: Int) { self.partBytes = partBytes }

  mutating func next(of exchange: inout Exchange) async -> Part {
    var part = Part(offset: offset)
    if case .exactly(let length) = exchange.bodyLength {
      part.content.reserve(min(partBytes, length - offset))
    }
    defer { offset += part.content.count }
    // A part is complete only when the next byte has arrived. HTTP/2 tells only at the end of the stream
    // whether the request is valid.
    while true {
      part.content.append(rest.split(min(rest.count, partBytes - part.content.count)))
      if !rest.isEmpty { return part }
      do {
        guard let piece = try await exchange.nextChunk() else { break }
        rest = piece
      } catch {
        part.failure = error
        return part
      }
    }
    part.isLast = true
    return part
  }
}

/// The leader's side of a `ForwardedUpload`.
extension FileRequest {
  /// The length of the content that the client still has to send, if this request is a part of an upload.
  var announcedLength: HTTPBodyLength? {
    head.fields[ForwardedUpload.lengthField].flatMap { Int($0) }.map { .exactly(max($0, 0)) }
  }

  func put(_ part: UploadPart, _ exchange: inout Exchange) async throws -> HTTPResponse {
    // Any client can send the field, so the name depends on the user too.
    let staged = try await server.staging.name(
      UUID(version5: part.upload, name: "\(user.name) \(path.href())"))
    return try await server.paths.withLock(staged.path) {
      if part.step == .abandon {
        try await server.staging.remove(staged)
        return HTTPResponse(204)
      }
      let file = try await open(staged, at: part.offset, for: try await writableEntry())
      try await files.closing(file) {
        if part.offset == 0, case .exactly(let count)? = announcedLength {
          try await files.checkSpace(forUploadOf: UInt64(count), to: file.handle)
        }
        try await write(part, of: &exchange, to: file.handle)
        try await files.sync(file.handle)
      }
      guard part.step == .finish else { return HTTPResponse(202) }
      return try await server.paths.withLock(path) {
        try await replaceContent(with: staged, file.attributes.inode)
      }
    }
  }

  private func open(_ staged: StagedFile, at offset: UInt64, for entry: Entry) async throws -> OpenedFile {
    let found = try await files.find(staged.contentName, in: staged.directory, as: .root)
    guard found?.size ?? 0 >= offset else { throw HTTPError.conflict("the beginning of the upload is gone") }
    if let found { return try await files.open(found.inode, .write, as: .root) }
    return try await server.staging.create(staged, for: entry, access(of: entry))
  }

  private func write(_ part: UploadPart, of exchange: inout Exchange, to handle: FileHandle) async throws {
    if let deposit = part.deposit {
      guard let node = server.configuration.content else {
        throw HTTPError.badRequest("only a cluster has deposits")
      }
      return try await node.write(deposit, to: handle, of: files, at: part.offset)
    }
    try await receive(at: part.offset, end: server.configuration.fileBytesMaximum) {
      try await exchange.nextChunk()
    } write: { bytes, offset in
      try await files.write(bytes, to: handle, at: offset)
    }
  }
}
