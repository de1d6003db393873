package import Core
import Crypto

/// A digest of the rows that a round of the guard has changed. The round's last record has it as a header, so that other tables of the
/// same revision can find out whether they differ from the tables that have decided.
package struct BatchDigest: Equatable, Sendable {
  let revision: Int
  /// The number of records of the round.
  let count: Int
  let value: UInt32

  /// - Parameter rowHashes: see `EventWriter.rowHashes`.
  init(_ rowHashes: UInt64, of offsets: Range<Int64>, in revision: Revision) {
    // The salt and the length keep the digest from revealing the rows of an erased event.
    var bytes = ByteBuffer(revision.event.receiptSalt)
    bytes.append(bigEndian: offsets.lowerBound)
    bytes.append(bigEndian: rowHashes)
    var digest = ByteBuffer()
    digest.append(SHA256.hash(bytes))
    self.revision = revision.number
    self.count = offsets.count
    self.value = digest.withReadableBytes { $0.prefix(4).reduce(0) { $0 << 8 | UInt32($1) } }
  }

  package init?(parsing header: ByteBuffer) {
    guard header.count <= 64 else { return nil }
    let words = header.utf8Text.split(separator: " ")
    guard words.count == 3, let revision = Int(words[0]), let count = Int(words[1]), count > 0,
      let value = UInt32(words[2], radix: 16)
    else { return nil }
    self.revision = revision
    self.count = count
    self.value = value
  }

  package var bytes: ByteBuffer { ByteBuffer("\(revision) \(count) \(String(value, radix: 16))") }
}

extension DecodedEvents {
  /// Returns the first offset of each round in a range that has changed other rows than it did in the guard's tables. It passes over the
  /// rounds of other revisions, and those that an erasure or the range has cut.
  ///
  /// - Parameter rowHashes: the sum of each event, by its index.
  func divergences(in range: Range<Int>, _ rowHashes: [UInt64], of revision: Revision) -> [Int64] {
    digests.compactMap { last, digest in
      guard digest.revision == revision.number, range.contains(last),
        digest.count <= last + 1 - range.lowerBound
      else { return nil }
      let first = last + 1 - digest.count
      let offsets = events[first].offset..<events[last].offset + 1
      guard offsets.count == digest.count,
        revision.isAccepted(events[last].offset, of: partitions[events[last].partition]),
        partitions[events[first].partition] == partitions[events[last].partition]
      else {
        return nil
      }
      let own = BatchDigest(rowHashes[first...last].reduce(0, &+), of: offsets, in: revision)
      return own == digest ? nil : offsets.lowerBound
    }
  }
}
