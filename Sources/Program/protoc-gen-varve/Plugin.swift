// protoc sends a CodeGeneratorRequest on standard input and expects a CodeGeneratorResponse on standard output.
// Errors in a schema are part of the response; protocol errors go to standard error, with exit code 1.

import Core
import Glibc
import Protobuf

@main
struct Plugin {
  static func main() {
    do {
      // Schemas are trusted, and descriptor sets can be large.
      var limits = ProtobufDecodingLimits.standard
      limits.elements = 1 << 24
      let input = try StandardStreams.readAll()
      let request = try Google_Protobuf_Compiler_CodeGeneratorRequest(serializedBytes: input, limits: limits)
      try StandardStreams.writeAll(try Generator.response(to: request).serializedBytes())
    } catch {
      report("protoc-gen-varve: \(error)\n")
      exit(1)
    }
  }

  /// Writes to standard error; if that fails too, only the exit code reports the error.
  private static func report(_ line: String) {
    do throws(StreamError) {
      try StandardStreams.writeAll(ByteBuffer(line), to: STDERR_FILENO)
    } catch {
      exit(2)
    }
  }
}

/// Error of a system call on a standard stream.
struct StreamError: Error, CustomStringConvertible {
  let operation: String
  let code: Int32

  var description: String { "\(operation) failed: \(String(cString: strerror(code)))" }
}

enum StandardStreams {
  static func readAll() throws(StreamError) -> ByteBuffer {
    var input = ByteBuffer(capacity: 1 << 16)
    while true {
      var count = 0
      _ = input.withWritableBytes(minimum: 1 << 16) { buffer in
        count = uninterrupted { read(STDIN_FILENO, buffer.baseAddress, buffer.count) }
        return max(0, count)
      }
      if count < 0 { throw StreamError(operation: "reading standard input", code: errno) }
      if count == 0 { return input }
    }
  }

  static func writeAll(_ output: ByteBuffer, to descriptor: Int32 = STDOUT_FILENO) throws(StreamError) {
    var rest = output
    while !rest.isEmpty {
      let count = rest.withReadableBytes { bytes in
        uninterrupted { write(descriptor, bytes.baseAddress, bytes.count) }
      }
      if count < 0 { throw StreamError(operation: "writing to descriptor \(descriptor)", code: errno) }
      rest.consume(count)
    }
  }

  /// Retries a call that a signal interrupted.
  private static func uninterrupted(_ call: () -> Int) -> Int {
    while true {
      let result = call()
      if result >= 0 || errno != EINTR { return result }
    }
  }
}
