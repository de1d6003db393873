import CommandLine
import Core
import Declarations
import Disk
import Features
import Node
import Projections

/// A declaration or its tests in a local file.
struct DeclarationFile {
  let path: String
  /// The name of the file without `.sql`.
  let name: String

  init(path: String) throws {
    guard path.hasSuffix(".sql") else {
      throw CommandFailure(
        .usage, "\(path) does not end in .sql", hint: "the file orders.sql declares the projection orders")
    }
    self.path = path
    name = String(FilePath(path).name.dropLast(4))
  }

  /// Returns each declaration once. A test file stands for its declaration, so that `*.sql` can be given.
  static func all(_ paths: [String]) throws -> [DeclarationFile] {
    var seen: Set<String> = []
    return try paths.map {
      $0.hasSuffix(TestFile.suffix) ? String($0.dropLast(TestFile.suffix.count)) + ".sql" : $0
    }
    .filter { seen.insert($0).inserted }.map(DeclarationFile.init)
  }

  var tests: DeclarationFile { get throws { try DeclarationFile(path: path.dropLast(4) + TestFile.suffix) } }

  func read() throws -> String {
    let bytes: ByteBuffer
    do {
      bytes = try LocalFileSystem().contents(of: FilePath(path), bytesMaximum: Declaration.bytesMaximum)
    } catch .fileTooLarge {
      throw CommandFailure(.data, "\(path) is larger than \(Declaration.bytesMaximum >> 10) KiB")
    }
    return try Declaration.text(of: bytes, name: name)
  }

  /// Runs `body`, and prints the errors that it finds in this file before the command fails.
  func reporting<Output>(to console: Console, _ body: () async throws -> Output) async throws -> Output {
    do { return try await body() } catch let error as DeclarationError {
      for diagnostic in error.diagnostics { try console.note(diagnostic.rendered(file: path)) }
      throw CommandFailure(.data, summary(of: error))
    }
  }

  func summary(of error: DeclarationError) -> String {
    "\(path) has \(error.hasMore ? "more than " : "")\(error.diagnostics.count.counted("error"))"
  }

  static func requireAvailable(_ name: String) throws {
    guard try Features.projections.contains(where: { $0.name.text == name }) else { return }
    throw CommandFailure(
      .data, "\(name) is the name of a built-in projection", hint: "choose another name, such as my_\(name)")
  }
}
