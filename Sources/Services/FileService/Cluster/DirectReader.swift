public import Chunks
public import Core
import Disk
public import FileInterface
public import Namespace
import Protobuf
import Runtime

/// A part of the result of a read, as the leader of a cluster describes it to another node.
public enum ReadPart: Sendable {
  case content(ByteBuffer)
  /// A range of the content of a stripe, which the node reads from the holders of its chunks.
  case stripe(StripeLocation, Range<Int>)
}

extension LocalFileOperations {
  /// Like `read`, but returns locations instead of content for the stripes that another node can read by
  /// itself. Chunks never change, so that node gets the bytes that `read` would return now, or fails because
  /// the chunks have been removed.
  public func locate(_ handle: FileHandle, at offset: UInt64, count: Int) async throws(FileOperationError)
    -> [ReadPart]
  {
    let file = try await beginReading(handle)
    let (size, stripeBytes) = file.withBuffer { ($0.attributes.size, $0.stripeBytes) }
    if offset >= size || count <= 0 { return [] }
    let end = offset + min(UInt64(count), size - offset)
    let routes = service.chunks.routes
    var position = offset
    var parts = [ReadPart]()
    while position < end {
      let index = position / stripeBytes
      let start = Int(position % stripeBytes)
      let length = Int(min(end - position, stripeBytes - UInt64(start)))
      if let stripe = try await service.stripe(index, with: start..<start + length, of: file),
        !service.chunks.isDeferred(file.location(of: stripe)),
        let location = StripeLocation(file.location(of: stripe), on: routes)
      {
        parts.append(.stripe(location, start..<start + length))
      } else {
        let content = try await service.read(file, at: position, count: length)
        parts.append(.content(content))
        // The file has been truncated meanwhile.
        if content.count < length { break }
      }
      position += UInt64(length)
    }
    return parts
  }

  /// Returns the size of a file, and the large stripes in a range that have no newer content outside their
  /// chunks.
  package func locateStripes(_ handle: FileHandle, at offset: UInt64, count: Int)
    async throws(FileOperationError)
    -> (size: UInt64, stripes: [StripeLocation])
  {
    let file = try await beginReading(handle)
    let (size, stripeBytes) = file.withBuffer { ($0.attributes.size, $0.stripeBytes) }
    guard offset < size, count > 0, stripeBytes > MemoryBudget.smallMessageBytes else { return (size, []) }
    let routes = service.chunks.routes
    var stripes: [StripeLocation] = []
    for index in offset / stripeBytes...(min(size, offset + UInt64(count)) - 1) / stripeBytes {
      let length = Int(min(stripeBytes, size - index * stripeBytes))
      guard length > MemoryBudget.smallMessageBytes,
        let stripe = try await service.stripe(index, with: 0..<length, of: file),
        let location = StripeLocation(file.location(of: stripe), on: routes)
      else { continue }
      stripes.append(location)
    }
    return (size, stripes)
  }
}

/// Reads content from its holders on any node of a cluster, so that the content does not pass through the
/// leader.
public final class DirectReader: Sendable {
  private let transport: StripeLocation.Transports
  private let cache: ContentCache
  private let memory = StripeMemory()
  /// Loads each stripe only once, although the kernel reads ahead with several requests for the same stripe.
  private let loading = KeyedMutex<ContentCache.Key>()

  public init(cachedBytesMaximum: Int, transport: @escaping StripeLocation.Transports) {
    self.transport = transport
    cache = ContentCache(bytesMaximum: cachedBytesMaximum)
  }

  /// Reads and concatenates the parts. If this fails, the caller has to read through the leader.
  public func content(of parts: [ReadPart]) async throws -> ByteBuffer {
    var result = ByteBuffer()
    for part in parts {
      let content = try await content(of: part)
      if parts.count == 1 { return content }
      result.append(content)
    }
    return result
  }

  private func content(of part: ReadPart) async throws -> ByteBuffer {
    switch part {
    case .content(let content): return content
    case .stripe(let location, let range):
      let content = try await load(location)
      guard range.lowerBound >= 0, range.upperBound <= content.count else {
        throw FileOperationError(.outOfRange)
      }
      return content.slice(from: range.lowerBound, count: range.count).detached
    }
  }

  private func load(_ location: StripeLocation) async throws -> ByteBuffer {
    guard let name = location.chunks.first?.request.names.first, let origin = UUID(location.fileID) else {
      throw FileOperationError(.invalid)
    }
    let key = ContentCache.Key(stripe: name.stripe, version: name.version, origin: origin)
    await loading.lock(key)
    defer { loading.unlock(key) }
    if let cached = cache.value(key) { return cached }
    try await memory.acquire(Int(location.contentBytes))
    defer { memory.release(Int(location.contentBytes)) }
    let content = try await location.read(through: transport)
    cache.insert(content, key)
    return content
  }
}
