import CBOR
import CLibcbor
import Core
import Glibc
import Measure
import Protobuf

/// Compares CBOR with libcbor: a request of ten fields is decoded to a Swift struct (streaming, Codable) and to a
/// tree of values, and encoded from each; libcbor uses its own tree of values.
@main struct CBORBenchmark {
  static let operations = 20_000

  static func main() throws {
    let message = encodedExample()
    let request = try CBORDecoder().decode(Request.self, from: message)
    precondition(request == .example, "the streaming writer and Codable disagree")
    print("a request of \(message.count) bytes\n")
    decoding(message)
    encoding(request, message)
  }

  static func encodedExample() -> ByteBuffer {
    var writer = CBORWriter(capacity: 256)
    Request.example.write(to: &writer)
    return writer.finish()
  }

  // MARK: Decoding

  static func decoding(_ message: ByteBuffer) {
    let peer = { loadAndFree(message) }
    let comparisons: [(String, () -> Void)] = [
      ("decode to struct, streaming", { repeated { try stream(message, CBORReadingOptions()) } }),
      ("decode to struct, Codable", { repeated { try decodable(message) } }),
    ]
    for (name, ours) in comparisons where isWanted(name) {
      Comparison(name, operations: operations, ours: ours, peer: peer)
        .report(peerName: "cbor_load, free")
    }
  }

  static func stream(_ message: ByteBuffer, _ options: CBORReadingOptions) throws(CBORError) {
    var reader = try CBORReader(message, options: options)
    let request = try Request.read(&reader)
    try reader.finish()
    keep(request)
  }

  static func decodable(_ message: ByteBuffer) throws {
    keep(try CBORDecoder().decode(Request.self, from: message))
  }

  static func loadAndFree(_ message: ByteBuffer) {
    message.withReadableBytes { bytes in
      for _ in 0..<operations {
        var result = cbor_load_result()
        var item = cbor_load(bytes.baseAddress, bytes.count, &result)
        precondition(item != nil, "libcbor refused the message")
        cbor_decref(&item)
      }
    }
  }

  // MARK: Encoding

  static func encoding(_ request: Request, _ message: ByteBuffer) {
    var result = cbor_load_result()
    var item = message.withReadableBytes { cbor_load($0.baseAddress, $0.count, &result) }
    let peer = {
      for _ in 0..<operations {
        var buffer: UnsafeMutablePointer<UInt8>?
        var size = 0
        precondition(cbor_serialize_alloc(item, &buffer, &size) > 0, "libcbor could not serialize")
        free(buffer)
      }
    }
    let encoder = CBOREncoder()
    var output = ByteBuffer(capacity: 512)
    let comparisons: [(String, () -> Void)] = [
      (
        "encode struct, streaming",
        {
          repeated {
            output.clear()
            var writer = CBORWriter(appendingTo: &output)
            request.write(to: &writer)
            writer.finish(into: &output)
          }
        }
      ),
      ("encode struct, Codable", { repeated { keep(try encoder.encode(request)) } }),
    ]
    for (name, ours) in comparisons where isWanted(name) {
      Comparison(name, operations: operations, ours: ours, peer: peer)
        .report(peerName: "cbor_serialize_alloc")
    }
    cbor_decref(&item)
  }

  /// True if no filter is given, or if the name contains the first argument.
  static func isWanted(_ name: String) -> Bool {
    CommandLine.arguments.count < 2 || name.contains(CommandLine.arguments[1])
  }

  /// Repeats the work as often as all measured closures must.
  static func repeated(_ body: () throws -> Void) {
    for _ in 0..<operations {
      do { try body() } catch { preconditionFailure("the example failed: \(error)") }
    }
  }
}

/// The measured message: a request of a sync protocol, encoded as a map with ten text keys.
struct Request: Codable, Equatable {
  var id: UInt64
  var method: String
  var space: ByteBuffer
  var since: Int64
  var limit: Int
  var isLive: Bool
  var device: String
  var token: ByteBuffer
  var shards: [Int]
  var clock: Double

  static let example = Request(
    id: 812_345, method: "sync.pull", space: ByteBuffer((0..<32).map { UInt8($0 * 7 & 0xff) }),
    since: -1, limit: 500, isLive: true, device: "laptop of a person with a long name",
    token: ByteBuffer((0..<16).map { UInt8($0) }), shards: [1, 2, 3, 1000], clock: 1_731_234_567.25)

  static func read(_ reader: inout CBORReader) throws(CBORError) -> Request {
    var request = Request(
      id: 0, method: "", space: ByteBuffer(), since: 0, limit: 0, isLive: false, device: "",
      token: ByteBuffer(), shards: [], clock: 0)
    try reader.beginMap()
    while try reader.hasNext() {
      switch try reader.readTextView() {
      case "id": request.id = try reader.readInteger()
      case "method": request.method = try reader.readText()
      case "space": request.space = try reader.readBytes()
      case "since": request.since = try reader.readInteger()
      case "limit": request.limit = try reader.readInteger()
      case "isLive": request.isLive = try reader.readBool()
      case "device": request.device = try reader.readText()
      case "token": request.token = try reader.readBytes()
      case "shards":
        let count = try reader.beginArray()
        request.shards.reserveCapacity(count ?? 0)
        while try reader.hasNext() { request.shards.append(try reader.readInteger()) }
      case "clock": request.clock = try reader.readDouble()
      default: try reader.skip()
      }
    }
    return request
  }

  func write(to writer: inout CBORWriter) {
    writer.beginMap(count: 10)
    writer.write(literal: "id")
    writer.write(id)
    writer.write(literal: "method")
    writer.write(method)
    writer.write(literal: "space")
    writer.write(space)
    writer.write(literal: "since")
    writer.write(since)
    writer.write(literal: "limit")
    writer.write(limit)
    writer.write(literal: "isLive")
    writer.write(isLive)
    writer.write(literal: "device")
    writer.write(device)
    writer.write(literal: "token")
    writer.write(token)
    writer.write(literal: "shards")
    writer.beginArray(count: shards.count)
    for shard in shards { writer.write(shard) }
    writer.end()
    writer.write(literal: "clock")
    writer.write(clock)
    writer.end()
  }
}
