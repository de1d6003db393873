import AdminGateway
import Bangumi
import CBOR
import ClusterCalls
import ClusterSettings
import Core
import DeclaredProjections
import FilesOnCluster
import Foundation
import LogGateway
import NodeTables
import Protobuf
import Publishing
import Runtime
import Sync
import SyncOnCluster
import TestKit
import Testing

@testable import Membership
@testable import Operations

/// Nodes of two releases call each other during an upgrade, so a renamed property must not change the protocol unnoticed.
@Suite struct CallSchemaTests {
  private var methods: [(name: String, request: any Decodable.Type, response: any Decodable.Type)] {
    [
      ("awaited-stripes", String.self, Int.self),
      ("backup", ByteBuffer.self, Bool.self),
      ("blobs", BlobDirectory.Request.self, FileOutcome<BlobDirectory.Response>.self),
      ("build-failure", String.self, String.self),
      ("control", ControlRequest.self, ControlResponse.self),
      ("damage", ByteBuffer.self, ByteBuffer.self),
      ("deposit", ClusterContent.Request.self, ClusterContent.Response.self),
      ("divergence", String.self, Bool.self),
      ("erasure", Int.self, ErasureProgress.self),
      ("events", AppendRequest.self, AppendRequest.Outcome.self),
      ("files-state", FollowerReads.Request.self, FollowerReads.Response.self),
      ("kafka-address", String.self, String.self),
      ("kafka-change", ByteBuffer.self, ByteBuffer.self),
      ("locate", ClusterReads.Request.self, FileOutcome<[ClusterReads.Part]>.self),
      ("log-call", ForwardedCall.self, ForwardedCall.Outcome.self),
      ("monitor", Nothing.self, Monitor.Report.self),
      ("operation", ForwardedOperation.self, ForwardedOperation.Outcome.self),
      ("operation-lines", ForwardedOperation.Lines.self, ByteBuffer.self),
      ("propose/catalogue", Proposal<BangumiCommand>.self, ProposalOutcome<BangumiError>.self),
      ("propose/sync", Proposal<SyncCommand>.self, ProposalOutcome<SyncError>.self),
      ("sessions", Session.self, Bool.self),
      ("settings/configuration", SettingsReport.self, SharedSettings.Response.self),
      ("settings/declarations", SettingsReport.self, SharedSettings.Response.self),
      ("settings/key-files", SettingsReport.self, SharedSettings.Response.self),
      ("settings/tokens", SettingsReport.self, SharedSettings.Response.self),
      ("traffic", Nothing.self, [String: NodeTraffic.Disk].self),
    ]
  }

  @Test func theTypesMatchTheSchema() throws {
    let schema = CDDL()
    var text = "methods = {\n"
    for (name, request, response) in methods {
      text += "  \"\(name)\": [\(try schema.name(of: request)), \(try schema.name(of: response))],\n"
    }
    text += "}\n" + schema.rules.sorted { $0.key < $1.key }.map { "\n\($0) = \($1)\n" }.joined()
    let stored = try String(
      contentsOfFile: Repository.root.path + "/Schemas/varve/calls.cddl", encoding: .utf8)
    if !stored.hasSuffix(text) { Issue.record("the types have another schema than calls.cddl:\n\(text)") }
  }

  @Test func theSchemaHasEveryMethod() throws {
    let sources = Repository.root.path + "/Sources/"
    var found: Set<Substring> = []
    for file in try FileManager.default.subpathsOfDirectory(atPath: sources) where file.hasSuffix(".swift") {
      let text = try String(contentsOfFile: sources + file, encoding: .utf8)
      guard text.withCString({ strstr($0, "PeerMethod") != nil }) else { continue }
      found.formUnion(text.matches(of: /PeerMethod(?:<.*>)?\(\s*"([a-z-]+)/).map(\.1))
    }
    #expect(found == Set(methods.map { $0.name.prefix { $0 != "/" } }))
  }
}

/// Describes types in CDDL (RFC 8610), by decoding them from a decoder that notes each request and makes up the values.
private final class CDDL {
  var rules: [String: String] = [:]

  func name(of type: (some Decodable).Type) throws -> String { try describe(type).name }

  func describe<T: Decodable>(_ type: T.Type) throws -> (name: String, sample: T) {
    if let (name, sample) = leaf(type) {
      return (name, try CBORDecoder().decode(type, from: CBOREncoder().encode(sample)))
    }
    let first = Probe(self)
    let sample = try T(from: first)
    let others = try (1..<first.caseCount).map {
      let probe = Probe(self, case: $0)
      _ = try T(from: probe)
      return probe.text
    }
    guard first.single == nil else { return (first.text, sample) }
    // Modules are left out, so that a type can move.
    let name = String(reflecting: type).split(separator: /[<>]/).map { $0.drop { $0 != "." }.dropFirst() }
      .joined(separator: "-")
    rules[name] =
      others.isEmpty
      ? "{\n" + first.members.map { "  \($0()),\n" }.joined() + "}"
      : ([first.text] + others).joined(separator: "\n  / ")
    return (name, sample)
  }

  private func leaf<T: Decodable>(_ type: T.Type) -> (String, any Encodable)? {
    switch type {
    case is String.Type: return ("text", "")
    case is ByteBuffer.Type: return ("bytes", ByteBuffer())
    case is Nothing.Type: return ("{}", Nothing())
    case is Bool.Type: return ("bool", false)
    case is Double.Type: return ("float", 0.5)
    case is any UnsignedInteger.Type: return ("uint", 1)
    case is any SignedInteger.Type: return ("int", 1)
    case is Timestamp.Type: return ("text", Timestamp(nanoseconds: 0))
    case let type as any CallMessage.Type:
      rules[type.protoMessageName] = "bytes ; protobuf"
      return (type.protoMessageName, ByteBuffer())
    case is any RawRepresentable.Type where MemoryLayout<T?>.size == 1:
      let all = cases(of: type).compactMap { $0 as? any RawRepresentable & Encodable }
      return (all.map { String(reflecting: $0.rawValue) }.joined(separator: " / "), all[0])
    default:
      // IDs, digests and keys accept bytes of one length.
      return (1...64).lazy.map { ByteBuffer([UInt8](repeating: 1, count: $0)) }
        .first { (try? CBORDecoder().decode(type, from: CBOREncoder().encode($0))) != nil }
        .map { ("bytes .size \($0.count)", $0) }
    }
  }

}

private final class Probe: Decoder, SingleValueDecodingContainer, UnkeyedDecodingContainer {
  let schema: CDDL
  /// The case that an enum gets, and the number of its cases.
  let chosenCase: Int
  var caseCount = 1
  /// The description of a type that is neither a struct nor an enum.
  var single: String?
  var members: [() -> String] = []
  private var elements: [String] = []
  private var isOptional = false

  init(_ schema: CDDL, case chosenCase: Int = 0) {
    self.schema = schema
    self.chosenCase = chosenCase
  }

  var text: String { single ?? "{" + members.map { $0() }.joined(separator: ", ") + "}" }
  var codingPath: [any CodingKey] { [] }
  var userInfo: [CodingUserInfoKey: Any] { [:] }
  var count: Int? { nil }
  var currentIndex: Int { elements.count }
  var isAtEnd: Bool { !elements.isEmpty }
  private var isArray = false

  func decodeNil() -> Bool {
    isOptional = true
    return false
  }

  func decode<T: Decodable>(_ type: T.Type) throws -> T {
    let (name, sample) = try schema.describe(type)
    elements.append(isOptional ? "\(name) / null" : name)
    let list = elements.joined(separator: ", ")
    single = !isArray ? list : elements.count == 1 ? "[* \(list)]" : "[* (\(list))]"
    return sample
  }

  func singleValueContainer() -> any SingleValueDecodingContainer { self }

  func unkeyedContainer() -> any UnkeyedDecodingContainer {
    isArray = true
    return self
  }

  func container<Key>(keyedBy type: Key.Type) -> KeyedDecodingContainer<Key> {
    KeyedDecodingContainer(Members(probe: self))
  }
  func nestedContainer<Key>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key> {
    throw Unsupported()
  }
  func nestedUnkeyedContainer() throws -> any UnkeyedDecodingContainer { throw Unsupported() }
  func superDecoder() throws -> any Decoder { throw Unsupported() }

  private struct Unsupported: Error {}

  private struct Members<Key: CodingKey>: KeyedDecodingContainerProtocol {
    let probe: Probe
    var codingPath: [any CodingKey] { [] }

    /// Only dictionaries and enums ask for their keys.
    var allKeys: [Key] {
      if let any = Key(stringValue: "0") { return [any] }
      let all = cases(of: Key.self)
      probe.caseCount = all.count
      return [all[probe.chosenCase]]
    }

    func contains(_ key: Key) -> Bool { true }
    func decodeNil(forKey key: Key) -> Bool { probe.decodeNil() }

    func decode<T: Decodable>(_ type: T.Type, forKey key: Key) throws -> T {
      let (name, sample) = try probe.schema.describe(type)
      let mark = exchange(&probe.isOptional, with: false) ? "? " : ""
      probe.members.append { "\(mark)\(key.stringValue): \(name)" }
      if key.stringValue == "0" { probe.single = "{* text => \(name)}" }
      return sample
    }

    func nestedContainer<Inner>(keyedBy type: Inner.Type, forKey key: Key) -> KeyedDecodingContainer<Inner> {
      let inner = Probe(probe.schema)
      probe.members.append { "\(key.stringValue): \(inner.text)" }
      return inner.container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) throws -> any UnkeyedDecodingContainer {
      throw Unsupported()
    }
    func superDecoder() throws -> any Decoder { throw Unsupported() }
    func superDecoder(forKey key: Key) throws -> any Decoder { throw Unsupported() }
  }
}

/// The cases of an enum without associated values. They are stored as the bytes from 0 on, and nil is the next byte.
private func cases<Enum>(of type: Enum.Type) -> [Enum] {
  (0..<unsafeBitCast(Enum?.none, to: UInt8.self)).map { withUnsafeBytes(of: $0) { $0.load(as: type) } }
}
