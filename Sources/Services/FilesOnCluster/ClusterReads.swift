import Chunks
package import ClusterCalls
package import Core
import Disk
package import Features
import FileInterface
package import FileService
import Namespace
import Observability
import Protobuf
import Runtime

/// Reads content on any node of a cluster. The leader checks each read and names its chunks, which then come
/// straight from their holders. Only unflushed or damaged content comes from the leader itself.
package struct ClusterReads: Sendable {
  package typealias Requests = PeerMethod<Request, FileOutcome<[Part]>>

  package struct Request: Codable, Sendable {
    /// The file may have been deleted since the node found it.
    let inode: UInt64
    let offset: UInt64
    let count: UInt32
    /// False to get all of the content from the leader.
    var isDirect: Bool
  }

  /// The encoding of a `ReadPart`.
  package enum Part: Codable, Sendable {
    case content(ByteBuffer)
    case stripe(location: ByteBuffer, start: UInt32, count: UInt32)
  }

  private static let countMaximum = 32 << 20

  private let requests: Requests
  private let reader: DirectReader
  let directBytes: Counter
  private let logger: Logger

  package init(
    _ requests: Requests, _ reader: DirectReader, files: FeatureReference<LocalFileOperations>,
    _ scope: FeatureScope
  ) async throws {
    self.requests = requests
    self.reader = reader
    logger = scope.logger
    directBytes = scope.metrics.counter(
      "varve_files_direct_read_bytes_total",
      help: "Content that the node has served straight from its chunks.")
    try await requests.start(scope) { request, _ in
      try await FileOutcome(in: files) { client in
        try await Self.execute(request, in: client).map(Part.init)
      }
    }
  }

  package func read(inode: UInt64, at offset: UInt64, count: Int) async throws -> ByteBuffer {
    var request = Request(
      inode: inode, offset: offset, count: UInt32(clamping: count), isDirect: !requests.isLeading)
    let parts = try await locate(request)
    if let content = await content(of: parts) { return content }
    request.isDirect = false
    return try await reader.content(of: try await locate(request))
  }

  /// Returns nil if a chunk is damaged or out of reach.
  func content(of parts: [ReadPart]) async -> ByteBuffer? {
    do {
      let content = try await reader.content(of: parts)
      for case .stripe(_, let range) in parts { directBytes.increment(by: UInt64(range.count)) }
      return content
    } catch {
      logger.debug("direct read failed", ["cause": .error(error)])
      return nil
    }
  }

  private func locate(_ request: Request) async throws -> [ReadPart] {
    try await requests.callLeader(request, isRepeatable: true).response.get().map { try $0.decoded() }
  }

  private static func execute(_ request: Request, in client: LocalFileOperations)
    async throws -> [ReadPart]
  {
    guard request.count <= countMaximum else { throw FileOperationError(.invalid) }
    let inode = InodeNumber(request.inode)
    let count = Int(request.count)
    let handle = try await client.open(inode, [.read, .keepsAccessTime, .reopen], as: .administrator).handle
    func read() async throws -> [ReadPart] {
      if request.isDirect { return try await client.locate(handle, at: request.offset, count: count) }
      return [.content(try await client.read(handle, at: request.offset, count: count))]
    }
    return try await withCleanup({ try await read() }, cleanup: { try await client.close(handle) })
  }
}

extension ClusterReads.Part {
  fileprivate init(_ part: ReadPart) throws {
    switch part {
    case .content(let content): self = .content(content)
    case .stripe(let location, let range):
      self = .stripe(
        location: try location.serializedBytes(), start: UInt32(range.lowerBound),
        count: UInt32(range.count))
    }
  }

  func decoded() throws -> ReadPart {
    switch self {
    case .content(let content): .content(content)
    case .stripe(let location, let start, let count):
      .stripe(try StripeLocation(serializedBytes: location), Int(start)..<Int(start) + Int(count))
    }
  }
}

/// The result of a forwarded request to the file system. These requests can be repeated.
package enum FileOutcome<Value: Codable & Sendable>: Codable, Sendable {
  case done(Value)
  case failed(number: Int32, reason: String)

  /// Runs `body` on the node's file system. Returns nil if the node has not started the file system, or no
  /// longer leads.
  package init?(
    in files: FeatureReference<LocalFileOperations>, _ body: (LocalFileOperations) async throws -> Value
  )
    async throws
  {
    guard let files = files.started() else { return nil }
    do { self = .done(try await body(files)) } catch let error as FileOperationError {
      if error.number == .interrupted { return nil }
      self = .failed(number: error.number.rawValue, reason: error.reason ?? "")
    }
  }

  package func get() throws -> Value {
    switch self {
    case .done(let value): return value
    case .failed(let number, let reason): throw FileOperationError(ErrorNumber(rawValue: number), reason)
    }
  }
}
