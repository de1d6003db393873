// JSON, checksums and text encodings compared with Foundation and with direct calls of C functions.

import CIsal
import Core
import Measure

@main
enum BenchEncodings {
  static func main() throws {
    compareChecksums()
    try compareJSON()
    compareText()
  }

  // MARK: Checksums

  private static func compareChecksums() {
    for (name, size) in [("1 KiB", 1 << 10), ("64 KiB", 64 << 10), ("1 MiB", 1 << 20)] {
      let bytes = ByteBuffer((0..<size).map { UInt8(truncatingIfNeeded: $0 &* 31) })
      let operations = (256 << 20) / size
      bytes.withReadableBytes { bytes in
        Comparison(
          "CRC-32C, \(name)", operations: operations, runs: 15,
          ours: {
            for _ in 0..<operations { keep(CRC32C.checksum(of: bytes)) }
          },
          peer: {
            for _ in 0..<operations { keep(direct(bytes)) }
          }
        ).report(peerName: "crc32_iscsi called directly")
      }
      bytes.withReadableBytes { bytes in
        Comparison(
          "CRC-32, \(name)", operations: operations / 4,
          ours: {
            for _ in 0..<operations / 4 { keep(CRC32.checksum(of: bytes)) }
          },
          peer: {
            let start = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self)
            for _ in 0..<operations / 4 { keep(crc32_gzip_refl(0, start, UInt64(bytes.count))) }
          }
        ).report(peerName: "crc32_gzip_refl called directly")
      }
    }
  }

  private static func direct(_ bytes: UnsafeRawBufferPointer) -> UInt32 {
    let start = UnsafeMutablePointer(mutating: bytes.baseAddress!.assumingMemoryBound(to: UInt8.self))
    return ~crc32_iscsi(start, Int32(bytes.count), ~0)
  }

  // MARK: Text

  private static func compareText() {
    for size in [32, 4096] {
      let bytes = ByteBuffer((0..<size).map { UInt8(truncatingIfNeeded: $0 &* 31) })
      let foundation = FoundationPeer(bytes: bytes)
      let operations = (1 << 22) / size
      var target = ByteBuffer(capacity: size * 2)
      Comparison(
        "base64 encode, \(size) bytes", operations: operations,
        ours: {
          for _ in 0..<operations {
            target.clear()
            Base64.standard.encode(bytes.readable, into: &target)
          }
        },
        peer: { for _ in 0..<operations { foundation.encodeBase64() } }
      ).report(peerName: "Data.base64EncodedData")
      var text = ByteBuffer()
      Base64.standard.encode(bytes.readable, into: &text)
      Comparison(
        "base64 decode, \(size) bytes", operations: operations,
        ours: {
          for _ in 0..<operations {
            target.clear()
            try? Base64.standard.decode(text.readable, into: &target)
          }
        },
        peer: { for _ in 0..<operations { foundation.decodeBase64() } }
      ).report(peerName: "Data(base64Encoded:)")
    }
  }
}
