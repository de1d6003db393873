import Core
import Foundation
import Protobuf
import TestKit
import Testing

private typealias Everything = Varve_Testing_Everything

@Suite("Protobuf beside other implementations") struct ProtobufPeerTests {
  /// The Python peer creates random messages with every kind of field, and parses our bytes and our JSON as the same
  /// messages.
  @Test(arguments: [1, 2] as [Int])
  func readsAndWritesWhatPythonDoes(seed: Int) throws {
    var requests = ""
    let lines = try ProtobufPeers.python("random \(seed) 250\n")
    #expect(lines.count == 250)
    for line in lines {
      let words = line.split(separator: " ")
      let binary = try ByteBuffer(peerWord: words[0])
      let message = try Everything(serializedBytes: binary)
      let ours = try message.serializedBytes()
      #expect(ours.count == message.serializedSize)
      #expect(try Everything(serializedBytes: ours) == message)
      requests += "same \(words[0]) \(ours.peerWord) \(try TestTypes.json(message).peerWord)\n"
    }
    for verdict in try ProtobufPeers.python(requests) { #expect(verdict == "ok") }
  }

  /// Handwritten bytes (any field order, duplicates, unknown fields) decode to the same message here and in the peer.
  @Test(arguments: [3, 4] as [UInt64])
  func mergesAndKeepsWhatPythonDoes(seed: UInt64) throws {
    var random = RandomEverything(generator: SeededGenerator(seed: seed))
    var requests = ""
    for _ in 0..<300 {
      let bytes = ByteBuffer(random.message())
      let message = try Everything(serializedBytes: bytes)
      let json = try TestTypes.json(message)
      requests += "same \(bytes.peerWord) \(try message.serializedBytes().peerWord) \(json.peerWord)\n"
    }
    let verdicts = try ProtobufPeers.python(requests)
    #expect(verdicts.count == 300)
    for verdict in verdicts { #expect(verdict == "ok") }
  }

  /// protoc decodes our bytes to text, and encodes that to identical bytes.
  @Test func writesTheBytesProtocDoes() throws {
    var batch = Varve_Testing_Batch()
    for line in try ProtobufPeers.python("random 5 100\n") {
      let word = line.prefix { $0 != " " }
      batch.messages.append(try Everything(serializedBytes: ByteBuffer(peerWord: word)))
    }
    let ours = try batch.serializedBytes()
    let text = try ProtobufPeers.protoc("--decode", Data([UInt8](ours)))
    #expect(text.count > 10_000)
    let theirs = try ProtobufPeers.protoc("--encode", text)
    #expect(ByteBuffer(theirs) == ours)
    #expect(try Varve_Testing_Batch(serializedBytes: ByteBuffer(theirs)) == batch)
  }

  /// Messages with one random change are accepted exactly if the peer accepts them, except for varints of more than
  /// 64 bits, which the peer truncates.
  @Test func refusesWhatPythonRefuses() throws {
    var generator = SeededGenerator(seed: 6)
    var random = RandomEverything(generator: SeededGenerator(seed: 7))
    var inputs: [[UInt8]] = []
    while inputs.count < 600 {
      var bytes = random.message()
      if bytes.isEmpty { continue }
      let index = Int.random(in: 0..<bytes.count, using: &generator)
      switch Int.random(in: 0..<3, using: &generator) {
      case 0: bytes[index] ^= UInt8(1 << Int.random(in: 0..<8, using: &generator))
      case 1: bytes.removeSubrange(index...)
      default: bytes.remove(at: index)
      }
      inputs.append(bytes)
    }
    let requests = inputs.map { "accepts \(ByteBuffer($0).peerWord)\n" }.joined()
    var accepted = 0
    for (bytes, verdict) in zip(inputs, try ProtobufPeers.python(requests)) {
      do throws(ProtobufError) {
        _ = try Everything(serializedBytes: bytes)
        accepted += 1
        #expect(verdict == "yes", "\(bytes)")
      } catch .varintOverflow {
        continue
      } catch {
        #expect(verdict == "no", "\(error) \(bytes)")
      }
    }
    #expect(accepted > 100 && accepted < 500)
  }
}
