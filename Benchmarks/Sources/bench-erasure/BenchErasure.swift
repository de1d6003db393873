// Erasure coding: in memory compared with ISA-L from C, and encoding a volume compared with copying it, on the same
// disk in the same run.

import CErasurePeer
import Disk
import ErasureCoding
import Glibc
import Measure

@main
enum BenchErasure {
  static func main() async {
    do {
      let options = try Options(Swift.CommandLine.arguments.dropFirst())
      if options.measures(.code) { try CodeSpeed(runs: options.runs).run() }
      guard options.measures(.volume) else { return }
      let files = LocalFileSystem()
      let directory = try files.createTemporaryDirectory(
        in: FilePath(options.directory), prefix: ".build-bench-erasure-")
      let result: Result<Void, any Error>
      do {
        result = .success(try await VolumeSpeed(options, files, directory).run())
      } catch {
        result = .failure(error)
      }
      try files.removeTree(directory)
      try result.get()
    } catch {
      print("bench-erasure: \(error)")
      exit(1)
    }
  }
}

struct BenchmarkFailure: Error, CustomStringConvertible {
  let description: String
}

/// Command line options.
struct Options {
  enum Part: String {
    case code, volume
  }

  private var part: Part?
  /// The parent of the run's temporary directory.
  var directory = "."
  var isShort = false

  /// Repetitions of each measurement, alternating with the peer.
  var runs: Int { isShort ? 5 : 9 }
  /// The size of the volume.
  var volumeBytes: Int { isShort ? 256 << 20 : 2 << 30 }

  func measures(_ part: Part) -> Bool { self.part == nil || self.part == part }

  init(_ arguments: some Sequence<String>) throws {
    var rest = arguments.makeIterator()
    while let argument = rest.next() {
      if argument == "--short" {
        isShort = true
      } else if argument == "--dir", let value = rest.next() {
        directory = value
      } else if let part = Part(rawValue: argument) {
        self.part = part
      } else {
        throw BenchmarkFailure(description: "usage: bench-erasure [--short] [--dir DIRECTORY] [code|volume]")
      }
    }
  }
}

/// Compares encoding and reconstruction with ISA-L, with the same number and size of shards in separate memory.
struct CodeSpeed {
  let runs: Int

  /// The amount of data in one measurement.
  private static let bytes = 2 << 30

  func run() throws {
    for (data, parity) in [(10, 4), (4, 2)] {
      let code = try ReedSolomon(dataShards: data, parityShards: parity)
      let lost = Array(0..<parity)
      let repair = try code.recovery(of: lost, from: Array(parity..<(data + parity)))
      for length in [4 << 10, 64 << 10, 1 << 20] {
        let name = "\(data)+\(parity), \(length >> 10) KiB shards"
        compare("encode \(name)", code.parity, length)
        compare("repair \(name), \(parity) lost", repair.codingPlan, length)
      }
    }
  }

  private func compare(_ name: String, _ codingPlan: CodingPlan, _ length: Int) {
    let rounds = max(1, Self.bytes / 4 / (codingPlan.sources * length))
    let memory = StripeBuffer(shards: codingPlan.sources + codingPlan.targets, bytesEach: length)
    for shard in 0..<(codingPlan.sources + codingPlan.targets) {
      memory.bytes(of: shard, count: length).initializeMemory(
        as: UInt8.self, repeating: UInt8(truncatingIfNeeded: shard * 37 + 1))
    }
    let sources = Array(0..<codingPlan.sources)
    let targets = Array(codingPlan.sources..<(codingPlan.sources + codingPlan.targets))
    let peer = peer_code_make(Int32(codingPlan.sources), Int32(codingPlan.targets), length)
    defer { peer_code_free(peer) }
    let comparison = Comparison(name, operations: rounds, runs: runs) {
      for _ in 0..<rounds { memory.apply(codingPlan, from: sources, to: targets, count: length) }
    } peer: {
      peer_code_run(peer, Int32(rounds))
    }
    let bytes = Double(codingPlan.sources * length)
    print(
      "\(name): \(rounded(bytes / comparison.ours)) GB/s of data, ISA-L from C "
        + "\(rounded(bytes / comparison.peer)) GB/s, speed \(times(1 / comparison.ratio))")
  }
}
