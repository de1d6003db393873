import CommandLine
package import Core
package import EventLog

/// Makes records of lines.
package struct RecordParser {
  private let key: ByteBuffer?
  private let separator: ByteBuffer?
  private let headers: [RecordHeader]
  package private(set) var lineCount = 0

  /// - Parameters:
  ///   - key: the key of all records, unless there is a separator.
  ///   - separator: divides a line into key and value.
  package init(key: ByteBuffer?, separator: ByteBuffer?, headers: [RecordHeader]) {
    self.key = key
    self.separator = separator
    self.headers = headers
  }

  package mutating func records(of lines: [ByteBuffer]) throws -> [Record] {
    var records: [Record] = []
    for line in lines {
      lineCount += 1
      records.append(try record(of: line))
    }
    return records
  }

  private func record(of line: ByteBuffer) throws -> Record {
    guard let separator else { return Record(key: key, value: line, headers: headers) }
    guard let at = line.position(of: separator) else {
      throw CommandFailure(
        .data, "line \(lineCount) has no separator",
        hint: "the lines before it were appended; fix the line and continue from there")
    }
    let after = at + separator.count
    return Record(
      key: line.slice(from: 0, count: at), value: line.slice(from: after, count: line.count - after),
      headers: headers)
  }
}

extension ByteBuffer {
  /// The position of the first occurrence of `part`.
  fileprivate func position(of part: ByteBuffer) -> Int? {
    guard part.count <= count else { return nil }
    return withReadableBytes { bytes in
      part.withReadableBytes { part in
        (0...(bytes.count - part.count)).first { at in
          UnsafeRawBufferPointer(rebasing: bytes[at..<(at + part.count)]).elementsEqual(part)
        }
      }
    }
  }
}

extension [Record] {
  /// Groups records by the partitions of their keys, in the order of the partitions.
  ///
  /// - Parameter keyless: the partition for records without a key.
  package func grouped(partitions: Int, keyless: Int) -> [(partition: Int, records: [Record])] {
    let groups = Dictionary(grouping: self) { record in
      record.key.map { KeyPartitioning.index(of: $0, partitions: partitions) } ?? keyless
    }
    return groups.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
  }
}
