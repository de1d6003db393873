// Other protobuf implementations for interop tests: Google's Python protobuf (Tests/System/clients/protobuf_peer.py)
// and protoc.

import Core
import Foundation
import JSON
import Protobuf
import TestKit

enum ProtobufPeers {
  /// Runs the Python peer: each request is one line, each response one or more.
  static func python(_ requests: String) throws -> [Substring] {
    let folder = try TemporaryFolder()
    let types = folder.path("types")
    try describe(["testing/everything.proto"], in: types)
    let script = try String(
      contentsOf: Repository.root.appendingPathComponent("Tests/System/clients/protobuf_peer.py"),
      encoding: .utf8)
    return try InteropProgram.python(script, [types], input: requests).split(separator: "\n")
  }

  /// Converts a binary message to protoc's text format, or back (`--encode` is deterministic).
  static func protoc(_ direction: String, _ input: Data) throws -> Data {
    try protoc(["\(direction)=varve.testing.Batch"], input)
  }

  /// The descriptor set of files under Schemas/ and their imports.
  static func descriptors(of files: [String]) throws -> ByteBuffer {
    let folder = try TemporaryFolder()
    try describe(files, in: folder.path("types"))
    return ByteBuffer(try Data(contentsOf: folder.url("types")))
  }

  private static func describe(_ files: [String], in path: String) throws {
    _ = try protoc(["--include_imports", "--descriptor_set_out=\(path)"], Data(), files)
  }

  private static func protoc(
    _ arguments: [String], _ input: Data, _ files: [String] = ["testing/everything.proto"]
  ) throws -> Data {
    let deterministic = arguments[0].hasPrefix("--encode") ? ["--deterministic_output"] : []
    let schemas = Repository.root.appendingPathComponent("Schemas").path
    return try InteropProgram.run(
      "protoc",
      arguments + deterministic + ["-I", schemas, "-I", "/usr/include"] + files,
      input: input)
  }
}

extension ByteBuffer {
  /// Parses bytes from a word of the peer's protocol.
  init(peerWord word: Substring) throws {
    guard word != "-" else {
      self.init()
      return
    }
    guard let data = Data(base64Encoded: String(word)) else {
      throw TestFailure("not base64: \(word.prefix(80))")
    }
    self.init(data)
  }

  /// The bytes as a word of the peer's protocol.
  var peerWord: String { isEmpty ? "-" : Data([UInt8](self)).base64EncodedString() }
}

/// Descriptors of Schemas/testing and its imports, with conversion to JSON.
enum TestTypes {
  static let descriptors: Result<ProtobufDescriptors, any Error> = Result {
    let files = ["everything", "names", "proto2", "benchmark"].map { "testing/\($0).proto" }
    let set = try ProtobufPeers.descriptors(of: files)
    return try ProtobufDescriptors(fileDescriptorSet: set.readable)
  }

  static func json(
    _ message: some Message, style: JSONWriter.Style = .compact, options: ProtobufDynamicJSONOptions = .init()
  ) throws -> ByteBuffer {
    let bytes = try message.serializedBytes()
    return try descriptors.get().jsonUTF8Bytes(
      of: type(of: message).protoMessageName, bytes: bytes.readable, style: style, options: options)
  }

  static func jsonString(
    _ message: some Message, style: JSONWriter.Style = .compact, options: ProtobufDynamicJSONOptions = .init()
  ) throws -> String {
    String(decoding: [UInt8](try json(message, style: style, options: options)), as: UTF8.self)
  }
}
