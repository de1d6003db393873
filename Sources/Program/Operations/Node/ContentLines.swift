import CommandLine
package import Core
import JSON
import RecordStreams

/// Bytes in a stream of JSON lines: each line is `{"data_base64": …}` with the next piece.
package enum ContentLines {
  /// The bytes that a sender encodes at a time.
  package static let blockBytes = 256 << 10
  /// Receivers search each block backwards for the end of its last line, so lines should be far shorter than blocks.
  private static let pieceBytes = 6 << 10

  package static func encode(_ bytes: ByteBuffer, as member: String = "data_base64") -> ByteBuffer {
    var bytes = bytes
    var lines = ByteBuffer()
    while !bytes.isEmpty {
      let piece = bytes.split(min(bytes.count, pieceBytes))
      lines.append("{\"\(member)\":\"")
      Base64.standard.encode(piece.readable, into: &lines)
      lines.append("\"}\n")
    }
    return lines
  }

  package static func decode(_ lines: ByteBuffer) throws -> ByteBuffer {
    var lines = lines
    var bytes = ByteBuffer()
    while let line = lines.takeLine() {
      guard let text = try? JSONValue(parsing: line.readable)["data_base64"]?.string,
        let piece = try? Base64.standard.decode(text)
      else { throw CommandFailure(.data, "a line must be a JSON object with data_base64") }
      bytes.append(piece)
    }
    return bytes
  }
}
