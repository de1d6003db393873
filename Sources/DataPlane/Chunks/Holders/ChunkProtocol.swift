public import Core
import Disk
import Protobuf
import Runtime

public typealias ChunkRequest = Varve_Chunk_V1_Request
public typealias ChunkResponse = Varve_Chunk_V1_Response

/// The connection from the leader of a cluster to the `ChunkHolder` of one node, which may be the leader
/// itself.
public protocol ChunkTransport: Sendable {
  /// Sends a request, and returns the response. It ignores the cancellation of its task.
  ///
  /// - Throws: `NetworkError.timedOut` after the timeout. After any error the request may still be executed.
  func send(_ request: ChunkRequest, content: [ByteBuffer], within timeout: Duration) async throws
    -> ChunkReply
}

/// A response with the content that follows it.
public struct ChunkReply: Sendable {
  public var response: ChunkResponse
  public var content: ByteBuffer

  public init(_ response: ChunkResponse = ChunkResponse(), content: ByteBuffer = ByteBuffer()) {
    self.response = response
    self.content = content
  }
}

/// The name and the limits of the protocol in Schemas/varve/chunk.proto.
public enum ChunkProtocol {
  public static let name = "/varve/chunk/1"
  /// The limit on a response, which is enough to list a folder with a million chunks.
  public static let responseBytesMaximum = 64 << 20
  /// The limit on the content of a message: the largest stripe in a single data chunk, with its header.
  public static let contentBytesMaximum = 1 << 30 + ChunkHeader.bytesMaximum
  /// The limit on the content that is under way between the leader and one holder.
  public static let bytesInFlightMaximum = 64 << 20

  /// The part of `bytesInFlightMaximum` that a request takes. The minimum also limits the number of requests.
  public static func cost(of request: ChunkRequest) -> Int {
    let bytes = Int(request.contentBytes) + Int(request.fileBytesMaximum)
    return min(max(bytes, 128 << 10), bytesInFlightMaximum)
  }
}

// MARK: Names

extension FolderHash {
  private static let folderNameBytesMaximum = 64

  static func isTopDirectory(_ text: String) -> Bool {
    Int(text).map { 1...topDirectories ~= $0 && directoryName($0) == text } ?? false
  }

  /// True if a string has the form of `folder` or `prefix`, and so cannot lead out of its top directory.
  static func isFolderOrPrefix(_ text: String) -> Bool {
    let parts = text.utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false)
    guard parts.count == 2, isTopDirectory(String(decoding: parts[0], as: UTF8.self)) else { return false }
    let name = parts[1].dropLast(parts[1].last == UInt8(ascii: ".") ? 1 : 0)
    return 1...folderNameBytesMaximum ~= name.count
      && name.allSatisfy { isDigit($0) || $0 == UInt8(ascii: "-") }
  }
}

extension ChunkFileName {
  init(_ message: Varve_Chunk_V1_Name) throws(ChunkError) {
    guard FolderHash.isFolderOrPrefix(message.folder), message.chunk <= UInt8.max, message.version > 0 else {
      throw .invalid("a message has an invalid name of a chunk")
    }
    self.init(
      folder: message.folder,
      name: ChunkName(stripe: message.stripe, chunk: Int(message.chunk), version: message.version))
  }

  var message: Varve_Chunk_V1_Name {
    var message = Varve_Chunk_V1_Name()
    message.folder = folder
    message.stripe = name.stripe
    message.chunk = UInt32(name.chunk)
    message.version = name.version
    return message
  }
}

extension FoundChunk {
  init(_ message: ChunkResponse.Header, on disk: DiskNumber) throws(ChunkError) {
    let name = try ChunkFileName(message.name)
    let bytes = message.header
    self.init(
      disk: disk, folder: name.folder, name: name.name, fileBytes: Int(clamping: message.fileBytes),
      dataBytes: Int(clamping: message.dataBytes), modified: Timestamp(nanoseconds: message.modified),
      header: Result { () throws(ChunkFormatError) in try ChunkHeader(parsing: bytes.readable) })
  }

  var message: ChunkResponse.Header {
    var message = ChunkResponse.Header()
    message.name = ChunkFileName(folder: folder, name: name).message
    message.modified = modified.nanoseconds
    message.fileBytes = UInt64(clamping: fileBytes)
    message.dataBytes = UInt64(clamping: dataBytes)
    if case .success(let header) = header { header.append(to: &message.header) }
    return message
  }
}

// MARK: Errors

extension ChunkResponse {
  init(_ error: ChunkError) {
    self.init()
    switch error {
    case .file(.failed(let operation, let path, _, _, let number)):
      failure = .systemCall
      reason = operation.rawValue
      self.path = path.string
      errorNumber = number.rawValue
    case .file(.fileTooLarge(let path, let bytes, _)):
      failure = .tooLong
      self.path = path.string
      fileBytes = UInt64(bytes)
    case .disk(.stalled): failure = .stalled
    case .fenced: failure = .fenced
    default:
      failure = .other
      reason = "\(error)"
    }
  }

  /// Returns the error that the response reports, or nil if the request has succeeded.
  func error(of request: ChunkRequest, on disk: DiskNumber) -> ChunkError? {
    var file: FilePath { FilePath(path.isEmpty || path.utf8.contains(0) ? "?" : path) }
    switch failure {
    case .none: return nil
    case .systemCall:
      let operation = FileOperation(rawValue: reason) ?? .open
      return .file(
        .failed(operation, path: file, offset: nil, length: nil, ErrorNumber(rawValue: errorNumber)))
    case .tooLong:
      let maximum = Int(request.fileBytesMaximum)
      return .file(.fileTooLarge(path: file, bytes: Int(clamping: fileBytes), bytesMaximum: maximum))
    case .stalled: return .disk(.stalled(disk))
    case .fenced: return .fenced
    default: return .holder(reason)
    }
  }
}
