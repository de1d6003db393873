public import Core
import GRPC
import HTTP
import HTTPClient
import JSON
import Needles
import VolumeProtocol

/// A file that is stored in several needles, which may be on other servers. Each is fetched when a reader
/// reaches it.
struct ChunkedFile: Sendable {
  let manifest: ChunkManifest
  private let context: VolumeHTTPContext

  var count: Int { manifest.byteCount }

  /// An estimate of the memory that a response needs for the manifest, which may be stored in a thousandth of
  /// that. The name and the type are copied on their way into the header.
  var memoryBytes: Int {
    let fieldBytes = manifest.name.utf8.count + manifest.mime.utf8.count
    return manifest.chunks.reduce(4 * fieldBytes) { $0 + 128 + $1.fileID.utf8.count }
  }

  /// Parses the chunk manifest in `needle`; nil when it has none.
  init?(_ needle: Needle, _ context: VolumeHTTPContext) async {
    do {
      manifest = try await context.manifest(in: needle)
    } catch {
      // The needle is then served as it is.
      return nil
    }
    self.context = context
  }

  func read(_ part: Range<Int>) -> PartReader { PartReader(manifest.pieces(of: part), context) }

  /// Reads the whole file, to transform an image; nil when a chunk is unavailable.
  func collect() async -> ByteBuffer? {
    var data = ByteBuffer(capacity: count)
    var reader = read(0..<count)
    do {
      while let piece = try await reader.next() { data.append(piece) }
    } catch {
      // The file is then sent unchanged, which meets the error again and reports it.
      return nil
    }
    return data
  }

  /// The reader of a range of the file.
  struct PartReader {
    private var pieces: ArraySlice<(chunk: ChunkManifest.Chunk, bytes: Range<Int>)>
    private let context: VolumeHTTPContext
    private var response: HTTPClientResponse?
    /// The number of bytes of the current chunk that are still to come.
    private var remaining = 0

    fileprivate init(
      _ pieces: [(chunk: ChunkManifest.Chunk, bytes: Range<Int>)], _ context: VolumeHTTPContext
    ) {
      self.pieces = pieces[...]
      self.context = context
    }

    mutating func next() async throws(RequestError) -> ByteBuffer? {
      while true {
        if let response, remaining > 0 {
          let bytes: ByteBuffer?
          do {
            bytes = try await response.nextChunk()
          } catch {
            throw RequestError("\(error)")
          }
          guard var bytes else { throw RequestError("a chunk is \(remaining) bytes too short") }
          if bytes.count >= remaining {
            bytes = bytes.split(remaining)
            self.response = nil
          }
          remaining -= bytes.count
          if !bytes.isEmpty { return bytes }
          continue
        }
        guard let (chunk, bytes) = pieces.popFirst() else { return nil }
        remaining = bytes.count
        response = try await context.fetch(chunk.fileID, from: bytes.lowerBound)
        // Otherwise each byte of a file could make a server read a long needle.
        if let length = response?.contentLength, length > chunk.size - bytes.lowerBound {
          await response?.cancel()
          throw RequestError("chunk \(chunk.fileID) is longer than its manifest says")
        }
      }
    }
  }
}

extension VolumeHTTPContext {
  /// Parses the chunk manifest in `needle`.
  fileprivate func manifest(in needle: Needle) async throws(RequestError) -> ChunkManifest {
    var json = needle.data
    if needle.flags.contains(.isCompressed), GzipContent.isGzip(json) {
      json = await work(on: json) { GzipContent.expand($0, bytesMaximum: ChunkManifest.bytesMaximum) } ?? json
    }
    let result = await work(on: json) { json -> Result<ChunkManifest, RequestError>? in
      Result { () throws(RequestError) in try ChunkManifest(parsing: json) }
    }
    guard let result else { throw RequestError("the server stops") }
    return try result.get()
  }

  /// Requests the bytes of a needle from `offset` on from one of its servers.
  fileprivate func fetch(_ fileID: String, from offset: Int) async throws(RequestError) -> HTTPClientResponse
  {
    let id: FileID
    do {
      id = try FileID(parsing: fileID)
    } catch {
      throw RequestError("Invalid fileId \(fileID)")
    }
    let volume = id.volume
    var failure = RequestError("no server has volume \(volume)")
    let addresses: [VolumeAddress]
    do {
      addresses = try await server.master.locations(of: volume.rawValue)
    } catch {
      throw RequestError("\(error)")
    }
    for address in addresses.shuffled() {
      do {
        // Manifests could name each other in a circle. With `cm=false` no server follows one, and with
        // `chunk=true` ours refuse it instead of sending its text.
        let url = "\(scheme)://\(address.url)/\(id)"
        var request = try HTTPClientRequest(.get, "\(url)?cm=false&chunk=true")
        if offset > 0 { request.fields.append("Range", "bytes=\(offset)-") }
        let response = try await client.execute(request)
        if response.status == (offset > 0 ? 206 : 200) { return response }
        failure = RequestError("Read chunk needle error: [\(response.status.code)] \(url)")
        await response.cancel()
      } catch {
        failure = RequestError("\(error)")
      }
    }
    throw failure
  }
}

/// The manifest of a file that is too large for one needle: a list of the needles with its chunks.
public struct ChunkManifest: Hashable, Sendable {
  /// The maximum number of chunks.
  public static let chunksMaximum = 1 << 16
  /// The maximum length of the JSON text.
  public static let bytesMaximum = 4 << 20

  public struct Chunk: Hashable, Sendable {
    /// The needle with the chunk, such as `3,01637037d6`.
    public var fileID: String
    /// The position of the chunk in the file.
    public var offset: Int
    public var size: Int
  }

  /// Empty when unknown.
  public var name = ""
  /// Empty when unknown.
  public var mime = ""
  /// The length of the file as declared by its writer.
  public var size = 0
  /// The chunks, sorted by offset.
  public private(set) var chunks: [Chunk] = []

  /// The length of the file according to its chunks.
  public private(set) var byteCount = 0

  public init(parsing json: ByteBuffer) throws(RequestError) {
    let value: JSONValue
    do {
      // A chunk is an object with three members.
      let limits = JSONLimits(
        documentBytesMaximum: Self.bytesMaximum, depthMaximum: 4, valuesMaximum: 4 * Self.chunksMaximum + 16)
      value = try JSONValue(parsing: json.readable, limits: limits, duplicateKeys: .keepEvery)
    } catch {
      throw RequestError("\(error)")
    }
    guard let object = value.object else { throw RequestError("the manifest is not an object") }
    name = try Self.text(object["name"])
    mime = try Self.text(object["mime"])
    size = try Self.number(object["size"])
    let list = object["chunks"]
    guard let elements = list == nil || list == .null ? [] : list?.array else {
      throw RequestError("chunks is not an array")
    }
    guard elements.count <= Self.chunksMaximum else {
      throw RequestError("more than \(Self.chunksMaximum) chunks")
    }
    for element in elements {
      guard let chunk = element.object else { throw RequestError("a chunk is not an object") }
      let offset = try Self.number(chunk["offset"])
      let size = try Self.number(chunk["size"])
      guard offset >= 0, size >= 0, byteCount.addingReportingOverflow(size).overflow == false else {
        throw RequestError("a chunk has an invalid offset or size")
      }
      byteCount += size
      chunks.append(Chunk(fileID: try Self.text(chunk["fid"]), offset: offset, size: size))
    }
    chunks.sort { $0.offset < $1.offset }
  }

  private static func text(_ value: JSONValue?) throws(RequestError) -> String {
    guard let value, value != .null else { return "" }
    guard let text = value.string else { throw RequestError("a member of the manifest is not a string") }
    // The file stays readable without such a name or type.
    return CombiningMarks.exceedLimit(in: text) ? "" : text
  }

  private static func number(_ value: JSONValue?) throws(RequestError) -> Int {
    guard let value, value != .null else { return 0 }
    guard let number = value.number?.int64 else {
      throw RequestError("a member of the manifest is not a number")
    }
    return Int(number)
  }

  /// The chunks with the bytes in `range`, each with the range inside the chunk.
  public func pieces(of range: Range<Int>) -> [(chunk: Chunk, bytes: Range<Int>)] {
    var pieces = [(chunk: Chunk, bytes: Range<Int>)]()
    var start = 0
    for chunk in chunks {
      let from = max(range.lowerBound, start)
      let to = min(range.upperBound, start + chunk.size)
      if from < to { pieces.append((chunk, from - start..<to - start)) }
      start += chunk.size
    }
    return pieces
  }
}

extension VolumeHTTPContext {
  /// The timeout for deleting the chunks on one server.
  private static let timeout = Duration.seconds(60)

  /// Deletes the chunks of a file on every server that has a copy, with one call for each server.
  ///
  /// A client that may write a needle can list any file ID, so the cookie of each chunk is checked, as if the
  /// client deleted it directly.
  ///
  /// - Parameter isAuthorized: whether the client's token is valid for a file ID.
  /// - Returns: the length of the file.
  func deleteChunks(of needle: Needle, isAuthorized: (String) -> Bool) async throws(RequestError) -> Int {
    let manifest: ChunkManifest
    do {
      manifest = try await self.manifest(in: needle)
    } catch {
      throw RequestError("Load chunks manifest error: \(error.explanation)")
    }
    if let foreign = manifest.chunks.first(where: { !isAuthorized($0.fileID) }) {
      throw RequestError(
        "Delete chunks error: the token is not valid for chunk \(foreign.fileID): delete the chunks with their own tokens, then the manifest with cm=false"
      )
    }
    do {
      for (address, chunks) in try await servers(of: manifest) { try await delete(chunks, at: address) }
    } catch {
      throw RequestError("Delete chunks error: \(error.explanation)")
    }
    return manifest.size
  }

  /// Groups the file IDs of all chunks by server.
  ///
  /// - Throws: when a server does not allow deletions. Then no chunk must be deleted.
  private func servers(of manifest: ChunkManifest) async throws(RequestError) -> [ServerAddress: [String]] {
    var servers: [ServerAddress: [String]] = [:]
    var locations: [VolumeID: [VolumeAddress]] = [:]
    for chunk in manifest.chunks {
      let id: FileID
      do {
        id = try FileID(parsing: chunk.fileID)
      } catch {
        throw RequestError("chunk delete \(chunk.fileID): \(error)")
      }
      do {
        if locations[id.volume] == nil {
          locations[id.volume] = try await server.master.currentLocations(of: id.volume.rawValue)
        }
      } catch {
        throw RequestError("chunk delete \(chunk.fileID): \(error)")
      }
      for location in locations[id.volume, default: []] {
        guard location.allowsDeletions else {
          throw RequestError(
            "chunk delete \(chunk.fileID): volume \(id.volume) is read only at \(location.url)")
        }
        guard let address = location.address else { continue }
        servers[address, default: []].append(chunk.fileID)
      }
    }
    return servers
  }

  private func delete(_ chunks: [String], at address: ServerAddress) async throws(RequestError) {
    let channel = server.master.channels.open(address)
    var request = VolumeServerPb_BatchDeleteRequest()
    request.fileIds = chunks
    let result: Result<VolumeServerPb_BatchDeleteResponse, GRPCStatus>
    do {
      result = .success(
        try await VolumeServerPb_VolumeServerServiceClient(channel).batchDelete(
          request, .betweenServers(Self.timeout)))
    } catch {
      result = .failure(error)
    }
    await channel.close(within: .seconds(1))
    switch result {
    case .failure(let error): throw RequestError("chunk delete at \(address): \(error.message)")
    case .success(let response):
      // A chunk that does not exist counts as deleted. Nor is a needle with another cookie (400), or a
      // manifest (406), a chunk of this file.
      let failed = response.results.first { !$0.error.isEmpty && ![304, 400, 404, 406].contains($0.status) }
      if let failed { throw RequestError("chunk delete \(failed.fileID): \(failed.error)") }
    }
  }
}
