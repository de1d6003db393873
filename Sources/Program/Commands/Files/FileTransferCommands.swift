import CommandLine
import Configuration
import Core
import Disk
import Features
import FilesProtocol
import GRPC
import Node
import Operations
import Runtime

struct FileStoreCommand: DataCommand {
  static let about = CommandDescription(
    "store", "Store a file.",
    purpose:
      "Missing directories of the path are created. The file appears once its whole content is on the disks.",
    examples: [CommandExample("varve files store holiday.mp4 /videos/holiday.mp4", "Store a video.")],
    exitCodes: ExitCodes.projections)

  var options = FilesOptions()
  var source = ArgumentOrOption()
  var path = ArgumentOrOption()
  var replaces = false
  var rejectsEmpty = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("SOURCE", \.source.argument, .path, "Local file to store.")
    arguments.argument("PATH", \.path.argument, .string(bytes: 1...4095), "Path in the file system.")
    arguments.option("file", short: "f", \.source.option, .path, "SOURCE as an option, as in WormFS.")
    arguments.option(
      "path", short: "p", \.path.option, .string(bytes: 1...4095), "PATH as an option, as in WormFS.")
    arguments.flag(
      "replace", \.replaces, "Replace a file that has the path, and keep its owner and permissions.")
    arguments.flag("reject-empty", \.rejectsEmpty, "Refuse an empty file, as WormFS does.")
    arguments.rule("SOURCE and PATH must be given once") { $0.source.count == 1 && $0.path.count == 1 }
    arguments.rule("PATH must begin with /") { $0.path.value.beginsWithSlash }
  }

  func execute(_ console: Console) async throws {
    let source = source.value
    let path = path.value
    guard try LocalFileSystem().exists(FilePath(source)) else {
      throw CommandFailure(.data, "there is no file \(source)")
    }
    let file = try LocalFileSystem().open(FilePath(source), .read)
    let bytes = try file.status().bytes
    // A pipe cannot be read at an offset, and its end may be the failure of its writer.
    if try file.status().kind != .file { throw CommandFailure(.data, "\(source) is not a regular file") }
    // The size is only an estimate: the files of /proc have none.
    var first = ByteBuffer()
    try file.read(into: &first, count: 1, at: 0)
    if first.isEmpty && rejectsEmpty { throw CommandFailure(.data, "\(source) is empty") }
    let progress = ProgressReporter(ProgressState("storing", unit: .bytes, total: bytes), console: console)
    var new = FilesAPI.NewFile(path: path)
    var offset = 0
    var isAtEnd = false
    new.replaces = replaces
    new.sourceMode = UInt32(try file.status().mode.rawValue & 0o777)
    // With the size, the node refuses at once what cannot fit. Bytes that are appended meanwhile are left out.
    let end = bytes > FileTransfer.partBytes ? bytes : nil
    new.size = end.map { UInt64($0) }
    let stored = try await options.transfer(console, about: path) { transfer in
      try await transfer.store(new) { () throws(GRPCStatus) in
        if isAtEnd { return nil }
        let count = min(FileTransfer.partBytes, (end ?? .max) - offset)
        let part = try Self.read(file, count: count, at: offset, of: bytes)
        offset += part.count
        isAtEnd = part.count < count || offset == end
        progress.advance(to: min(offset, bytes))
        return part
      }
    }
    progress.finish()
    try file.close()
    if options.isJSON { return try console.printJSON(stored) }
    try console.print("\(path) stored with the id \(TerminalText.sanitized(stored.fileId))")
  }

  /// - Parameter bytes: the size that the file had at first.
  private static func read(_ file: File, count: Int, at offset: Int, of bytes: Int) throws(GRPCStatus)
    -> ByteBuffer
  {
    var part = ByteBuffer()
    let hasShrunk: Bool
    do {
      try file.read(into: &part, count: count, at: offset)
      hasShrunk = try file.status().bytes < bytes
    } catch {
      throw GRPCStatus(.cancelled, "reading the file failed: \(error)")
    }
    if hasShrunk { throw GRPCStatus(.cancelled, "the file became shorter") }
    return part
  }
}

struct FileRetrieveCommand: DataCommand {
  static let about = CommandDescription(
    "retrieve", "Copy a stored file to a local file.",
    purpose: "FILE appears once the whole content has been read and its checksums have been verified.",
    examples: [
      CommandExample("varve files retrieve /videos/holiday.mp4 holiday.mp4", "Retrieve a video.")
    ],
    exitCodes: ExitCodes.projections)

  var options = FilesOptions()
  var file = StoredFileName()
  var output = ArgumentOrOption()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.group(\.file)
    arguments.argument("FILE", \.output.argument, .path, "Local file to write; default: standard output.")
    arguments.option("output", short: "o", \.output.option, .path, "FILE as an option, as in WormFS.")
    arguments.rule("FILE excludes --output") { $0.output.count <= 1 }
  }

  func execute(_ console: Console) async throws {
    _ = try Wormfs_Ref(naming: file.value)
    if output.count == 0 || Self.isStandardOutput(FilePath(output.value)) {
      return try await options.transfer(console, about: file.value) { transfer in
        let bytes = Int(clamping: try await transfer.attributes(of: file.value).size)
        try await retrieve(bytes, from: transfer) { data, _ in try console.write(data.readable) }
      }
    }
    let output = output.value
    let files = LocalFileSystem()
    // The new file takes the place of the old one, which must not be a device or a link.
    let target = FilePath(realPath(of: output) ?? output)
    let old = try FileError.nilIfNotFound { () throws(FileError) in try files.status(of: target) }
    if let old, old.kind != .file || Self.namesDescriptor(FilePath(output)) {
      throw CommandFailure(.usage, "\(output) is not a regular file")
    }
    try await options.transfer(console, about: file.value) { transfer in
      let stored = try await transfer.attributes(of: file.value)
      let mode = old?.mode.rawValue ?? stored.mode
      let bytes = Int(clamping: stored.size)
      let progress = ProgressReporter(
        ProgressState("retrieving", unit: .bytes, total: bytes), console: console)
      try await target.writeWhole(mode: FileMode(rawValue: mode & 0o777)) { local in
        try await retrieve(bytes, from: transfer) { data, offset in
          try local.write(data, at: offset)
          progress.advance(to: offset + data.count)
        }
      }
      progress.finish()
    }
    if !options.isJSON { try console.print("\(file.value) written to \(output)") }
  }

  private static func isStandardOutput(_ path: FilePath) -> Bool {
    ["stdout", "1"].contains(path.name) && namesDescriptor(path)
  }

  /// True for paths such as /dev/stderr and /dev/fd/3. They lead to a file that the shell has opened, perhaps for appending, and
  /// that must not be replaced.
  private static func namesDescriptor(_ path: FilePath) -> Bool {
    guard let directory = realPath(of: path.parent.string) else { return false }
    return directory == "/dev" || directory == realPath(of: "/proc/self/fd")
  }

  private func retrieve(
    _ bytes: Int, from transfer: FileTransfer, write: (ByteBuffer, _ offset: Int) throws -> Void
  ) async throws {
    var offset = 0
    try await transfer.retrieve(file.value) { data in
      try write(data, offset)
      offset += data.count
    }
    if offset != bytes {
      throw CommandFailure(.temporary, "the file has changed meanwhile", hint: "try again")
    }
  }
}

struct FileDeleteCommand: DataCommand {
  static let about = CommandDescription(
    "delete", "Delete a file.",
    purpose: "`varve files restore` can bring the file back for the time in files.keep_deleted.",
    examples: [CommandExample("varve files delete /videos/holiday.mp4", "Delete a video.")],
    exitCodes: ExitCodes.projections)

  var options = FilesOptions()
  var file = StoredFileName()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.group(\.file)
  }

  func execute(_ console: Console) async throws {
    var request = Wormfs_DeleteFileRequest()
    request.ref = try Wormfs_Ref(naming: file.value)
    if options.node.hasURL {
      try await options.node.call(ContentOperations.delete, .init(file: file.value), console)
    } else {
      _ = try await options.connect(console, about: file.value) { try await $0.deleteFile(request) }
    }
    if !options.isJSON { try console.print("\(file.value) deleted") }
  }
}

/// A value that is an argument, or an option as in the command lines of WormFS.
struct ArgumentOrOption: Sendable {
  var argument: String?
  var option: String?

  var count: Int { [argument, option].count { $0 != nil } }
  var value: String { argument ?? option ?? "" }
}

/// The argument that names a stored file.
struct StoredFileName: ArgumentGroup {
  var name = ArgumentOrOption()

  var value: String { name.value }

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.argument("PATH", \.name.argument, .string(bytes: 1...4095), "Path or id of the file.")
    arguments.option(
      "file-id", short: "f", \.name.option, .string(bytes: 1...4095), "PATH as an option, as in WormFS.")
    arguments.rule("PATH must be given once") { $0.name.count == 1 }
  }
}

extension Wormfs_Ref {
  /// A file by its path, which begins with a slash, or its id.
  init(naming text: String) throws {
    self.init()
    if text.beginsWithSlash {
      target = .path(text)
    } else if let id = UUID(text) {
      target = .fileID(id.bytes)
    } else {
      throw CommandFailure(.usage, "\(text) is neither an id nor a path", hint: "paths begin with /")
    }
  }
}

extension UInt64 {
  /// A number of bytes for people, such as `1.43 GiB`.
  var sizeText: String { ByteSize(bytes: Int(clamping: self)).approximate }
}
