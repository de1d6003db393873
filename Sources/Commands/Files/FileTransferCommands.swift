import CommandLine
import Configuration
import Core
import Disk
import FilesProtocol
import GRPC
import JSON
import Runtime

struct FileStoreCommand: DataCommand {
  static let about = CommandDescription(
    "store", "Store a file.",
    purpose: "Missing directories of the path are created. The file appears when all of it is on the disks.",
    examples: [CommandExample("varve files store -f holiday.mp4 -p /videos/holiday.mp4", "Store a video.")],
    exitCodes: ExitCodes.projections)

  var options = FilesOptions()
  var source = ""
  var path = ""
  var replaces = false
  var rejectsEmpty = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.requiredOption("file", short: "f", \.source, .path, "File to store.")
    arguments.requiredOption("path", short: "p", \.path, .string(bytes: 1...4095), "Path in the file system.")
    arguments.flag("replace", \.replaces, "Replace a file that has the path.")
    arguments.flag("reject-empty", \.rejectsEmpty, "Refuse an empty file, as WormFS does.")
    arguments.rule("--path must begin with /") { $0.path.hasPrefix("/") }
  }

  func execute(_ console: Console) async throws {
    guard try LocalFileSystem().exists(FilePath(source)) else {
      throw CommandFailure(.data, "there is no file \(source)")
    }
    let file = try LocalFileSystem().open(FilePath(source), .read)
    let bytes = try file.status().bytes
    // A pipe has no size, and would be stored as an empty file.
    if try file.status().kind != .file { throw CommandFailure(.data, "\(source) is no regular file") }
    if bytes == 0 && rejectsEmpty { throw CommandFailure(.data, "\(source) is empty") }
    let progress = ProgressReporter(ProgressState("storing", unit: .bytes, total: bytes), console: console)
    let stored = try await options.connect(console) { client in
      try await client.storeFile { requests throws(GRPCStatus) in
        var request = Wormfs_StoreFileRequest()
        (request.path, request.exclusive, request.size) = (path, !replaces, UInt64(bytes))
        var offset = 0
        repeat {
          request.data = try Self.read(file, at: offset, of: bytes)
          try await requests.send(request)
          offset += request.data.count
          progress.advance(to: offset)
          request = Wormfs_StoreFileRequest()
        } while offset < bytes
      }
    }
    progress.finish()
    try file.close()
    let id = UUID(bytes: stored.fileID.readable)?.description ?? ""
    if options.isJSON {
      try console.printJSON { writer in
        writer.beginObject()
        writer.member("file_id", id)
        writer.member("path", path)
        writer.member("size", stored.size)
        writer.endObject()
      }
    } else {
      try console.print("File stored successfully!\nFile ID: \(id)\nVirtual path: \"\(path)\"")
    }
  }

  private static func read(_ file: File, at offset: Int, of bytes: Int) throws(GRPCStatus) -> ByteBuffer {
    var part = ByteBuffer()
    do throws(FileError) { try file.read(into: &part, count: min(1 << 20, bytes - offset), at: offset) } catch
    {
      throw GRPCStatus(.cancelled, "reading the file failed: \(error)")
    }
    if part.isEmpty && offset < bytes { throw GRPCStatus(.cancelled, "the file became shorter") }
    return part
  }
}

struct FileRetrieveCommand: DataCommand {
  static let about = CommandDescription(
    "retrieve", "Write a stored file to a local one.",
    purpose: "The output file appears when all of it was read and its checksums were right.",
    examples: [
      CommandExample("varve files retrieve -f /videos/holiday.mp4 -o holiday.mp4", "Retrieve a video.")
    ],
    exitCodes: ExitCodes.projections)

  var options = FilesOptions()
  var file = ""
  var output = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.requiredOption(
      "file-id", short: "f", \.file, .string(bytes: 1...4095), "Id or path of the file.")
    arguments.requiredOption("output", short: "o", \.output, .path, "File to write.")
  }

  func execute(_ console: Console) async throws {
    let files = LocalFileSystem()
    // The new file takes the place of the old one, which must not be a device or a link.
    let target = FilePath(realPath(of: output) ?? output)
    let old = try FileError.nilIfNotFound { () throws(FileError) in try files.status(of: target) }
    if let old, old.kind != .file { throw CommandFailure(.usage, "\(output) is not a regular file") }
    let (temporary, path) = try files.createTemporaryFile(
      in: target.parent, for: target.name,
      mode: old.map { FileMode(rawValue: $0.mode.rawValue & 0o777) } ?? .userFile)
    do {
      try await options.connect(console) { client in
        var request = Wormfs_RetrieveFileRequest()
        request.ref = try Wormfs_Ref(naming: file)
        var attributes = Wormfs_GetAttrRequest()
        attributes.ref = request.ref
        let bytes = Int(clamping: try await client.getAttr(attributes).attr.size)
        let progress = ProgressReporter(
          ProgressState("retrieving", unit: .bytes, total: bytes), console: console)
        var offset = 0
        for try await response in try await client.retrieveFile(request) {
          try temporary.write(response.data, at: offset)
          offset += response.data.count
          progress.advance(to: offset)
        }
        progress.finish()
        if offset != bytes {
          throw CommandFailure(.temporary, "the file has changed meanwhile", hint: "try again")
        }
      }
      try temporary.sync()
      try temporary.close()
      try files.rename(path, to: target)
    } catch {
      try files.remove(path)
      throw error
    }
    try files.syncDirectory(target.parent)
    if !options.isJSON { try console.print("File retrieved successfully!\nOutput file: \"\(output)\"") }
  }
}

struct FileDeleteCommand: DataCommand {
  static let about = CommandDescription(
    "delete", "Delete a file.",
    purpose: "It can be restored for a while: see files.keep_deleted and `varve files restore`.",
    examples: [CommandExample("varve files delete -f /videos/holiday.mp4", "Delete a video.")],
    exitCodes: ExitCodes.projections)

  var options = FilesOptions()
  var file = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.requiredOption(
      "file-id", short: "f", \.file, .string(bytes: 1...4095), "Id or path of the file.")
  }

  func execute(_ console: Console) async throws {
    try await options.connect(console) { client in
      var request = Wormfs_DeleteFileRequest()
      request.ref = try Wormfs_Ref(naming: file)
      _ = try await client.deleteFile(request)
    }
    if !options.isJSON { try console.print("File deleted successfully!") }
  }
}

extension Wormfs_Ref {
  /// A file by its path, which begins with a slash, or its id.
  init(naming text: String) throws(CommandFailure) {
    self.init()
    if text.hasPrefix("/") {
      target = .path(text)
    } else if let id = UUID(text) {
      target = .fileID(id.bytes)
    } else {
      throw CommandFailure(.usage, "\(text) is neither an id nor a path", hint: "paths begin with /")
    }
  }
}

/// Sizes as WormFS prints them: base 1024, with one decimal.
enum FileSize {
  static func text(_ bytes: UInt64) -> String {
    if bytes < 1024 { return "\(bytes) B" }
    var (size, unit) = (Double(bytes) / 1024, 0)
    let units = ["KB", "MB", "GB", "TB"]
    while size >= 1024 && unit < units.count - 1 { (size, unit) = (size / 1024, unit + 1) }
    let tenths = UInt64((size * 10).rounded(.toNearestOrEven))
    return "\(tenths / 10).\(tenths % 10) \(units[unit])"
  }
}
