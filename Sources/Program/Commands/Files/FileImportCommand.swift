import Chunks
import CommandLine
import Configuration
import Core
import Database
import Disk
import Features
import GRPC
import Node
import Operations
import Runtime

struct FileImportCommand: DataCommand {
  static let about = CommandDescription(
    "import", "Copy the files of WormFS from its storage_root.",
    purpose: """
      Files keep their path, ID and time. A file appears once its size and checksum have been verified. The directory \
      is only read. Files that were imported before are skipped, so you can repeat an interrupted import.
      """,
    examples: [
      CommandExample("varve files import -c storage_node.yaml data/chunks", "Take over the files of WormFS.")
    ], exitCodes: [.found, .lost] + ExitCodes.projections)

  var options = FilesOptions()
  var directory = ""
  var metadata: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("DIRECTORY", \.directory, .directory, "The storage_root of WormFS.")
    arguments.option(
      "metadata", \.metadata, .path, "The metadata_db_path of WormFS; default: metadata.db beside DIRECTORY.")
  }

  func execute(_ console: Console) async throws {
    let root = FilePath(directory)
    let files = LocalFileSystem()
    guard try files.exists(root / "430"), try !files.exists(root / DiskMarker.fileName) else {
      throw CommandFailure(
        .data, "\(directory) is not a storage_root of WormFS", hint: "it has the directories 001 to 1000")
    }
    let source = WormFSDirectory(root)
    let folders = try source.folders()
    let progress = ProgressReporter(
      ProgressState("importing", unit: .items("files"), total: folders.count), console: console)
    var counts: [FolderImport.Outcome: Int] = [:]
    var bytes: UInt64 = 0
    var found: Set<UUID> = []
    try await options.transfer(console) { transfer in
      defer { progress.stop() }
      for folder in folders {
        for report in try await FolderImport(source: source, transfer: transfer).run(folder) {
          counts[report.outcome, default: 0] += 1
          if let id = report.fileID { found.insert(id) }
          if report.outcome == .imported { bytes += report.bytes }
          try print(report, folder, console)
        }
        progress.advance(by: 1)
      }
    }
    let missing = Result { try missingFiles(besides: found) }
    if case .success(let reports) = missing {
      counts[.unreadable, default: 0] += reports.count
      for report in reports { try print(report, "no folder", console) }
    }
    let refused = counts[.refused] ?? 0
    let unreadable = counts[.unreadable] ?? 0
    if !options.isJSON {
      try console.print(
        "\((counts[.imported] ?? 0).counted("file")) imported (\(bytes.sizeText)), \(counts[.present] ?? 0) present already, "
          + "\(refused) refused, \(unreadable) unreadable")
    }
    if case .failure(let error) = missing {
      throw CommandFailure(
        unreadable > 0 ? .lost : .found,
        "files may be missing, because WormFS's list of them cannot be read: \(error)",
        hint: "name its metadata_db_path with --metadata, and import again")
    }
    if unreadable > 0 { throw CommandFailure(.lost, "\(unreadable.counted("file")) cannot be read") }
    if refused > 0 {
      throw CommandFailure(
        .found, "\(refused.counted("file was", "files were")) refused",
        hint: "remove the causes, and import again")
    }
  }

  /// The other files in WormFS's database. A file leaves no chunk if WormFS has stored a later path with the same hash in its folder.
  private func missingFiles(besides found: Set<UUID>) throws -> [FolderImport.Report] {
    var reports: [FolderImport.Report] = []
    try ForeignDatabase.query(
      "SELECT file_id, path, size FROM files", in: metadata ?? "\(directory)/../metadata.db"
    ) { row in
      var report = FolderImport.Report(note: "WormFS lists the file, but has none of its chunks")
      if case .text(let id) = row[0] { report.fileID = UUID(id) }
      if case .text(let path) = row[1] { report.path = path }
      if case .integer(let size) = row[2] { report.bytes = UInt64(clamping: size) }
      if report.fileID.map(found.contains) != true { reports.append(report) }
    }
    return reports
  }

  private struct ImportedFile: Encodable {
    let outcome, folder: String
    let fileID, path: String?
    let size: UInt64
    let note: String?
  }

  private func print(_ report: FolderImport.Report, _ folder: String, _ console: Console) throws {
    if options.isJSON {
      try console.printJSON(
        ImportedFile(
          outcome: report.outcome.rawValue, folder: folder, fileID: report.fileID?.description,
          path: report.path, size: report.bytes, note: report.note))
    } else if let note = report.note {
      let name = report.path.map { "\($0) (\(folder))" } ?? folder
      try console.print(TerminalText.sanitized("\(report.outcome.rawValue): \(name): \(note)"))
    }
  }
}

/// The import of the file in a folder of WormFS.
private struct FolderImport {
  enum Outcome: String {
    case imported, present, refused, unreadable
  }

  struct Report {
    var outcome = Outcome.unreadable
    var fileID: UUID?
    var path: String?
    var bytes: UInt64 = 0
    var note: String?
  }

  let source: WormFSDirectory
  let transfer: FileTransfer

  /// Throws only what would fail the other files too.
  func run(_ name: String) async throws -> [Report] {
    let folder: WormFSDirectory.Folder
    do { folder = try source.folder(name) } catch { return [Report(note: "\(error)")] }
    if folder.index == nil && folder.stripes.isEmpty { return [] }
    var report = Report(
      fileID: folder.index?.fileID, path: folder.index.map { Self.absolute($0.path) },
      bytes: folder.index?.fileBytes ?? 0)
    do {
      try await copy(folder, &report)
    } catch {
      // The node refuses the content of a file that was not read to its end.
      if report.note == nil {
        guard let failure = Self.failure(error), failure.code == .data else { throw error }
        report.outcome = .refused
        report.note = failure.messages.first
      }
    }
    // Paths with the same hash share a folder, where the later file has overwritten the earlier one.
    guard let last = folder.stripes.last, last > 0, report.outcome != .unreadable,
      let other = try? source.stripe(last, in: folder).fileID, other != report.fileID
    else { return [report] }
    return [report, Report(fileID: other, note: "WormFS has overwritten the beginning of file \(other)")]
  }

  /// WormFS takes any text as a path.
  private static func absolute(_ path: String) -> String {
    "/" + path.pathNames.joined(separator: "/")
  }

  private static func failure(_ error: any Error) -> CommandFailure? {
    (error as? GRPCStatus).map { CommandFailure($0) } ?? error as? CommandFailure
  }

  private func isPresent(_ id: UUID) async throws -> Bool {
    do { _ = try await transfer.attributes(of: id.description) } catch {
      if Self.failure(error)?.reason == "not_found" { return false }
      throw error
    }
    return true
  }

  /// Reads a stripe of the report's file; nil with the cause in the report.
  private func read(
    _ index: UInt64, _ folder: WormFSDirectory.Folder, _ report: inout Report
  ) -> WormFSDirectory.Stripe? {
    do {
      let stripe = try source.stripe(index, in: folder)
      if stripe.fileID == report.fileID ?? stripe.fileID { return stripe }
      report.note = "stripe \(index) belongs to file \(stripe.fileID)"
    } catch {
      report.note = "stripe \(index): \(error)"
    }
    return nil
  }

  private func copy(_ folder: WormFSDirectory.Folder, _ report: inout Report) async throws {
    guard let id = report.fileID ?? read(0, folder, &report)?.fileID else { return }
    report.fileID = id
    report.path = report.path ?? "/lost+found/\(id)"
    if try await isPresent(id) {
      report.outcome = .present
      return
    }
    guard let first = read(0, folder, &report) else { return }
    var file = FilesAPI.NewFile(path: report.path ?? "")
    file.fileId = id.description
    file.crc32 = first.fileChecksum
    file.size = folder.index?.fileBytes
    file.modified = folder.index?.modified
    var index = UInt64(0)
    var bytes = UInt64(0)
    var checksum = CRC32()
    var damaged = 0
    var content = ByteBuffer()
    let stored = try await transfer.store(file) {
      while content.isEmpty && (file.size.map { bytes < $0 } ?? (index <= folder.stripes.last ?? 0)) {
        guard let stripe = index == 0 ? first : read(index, folder, &report) else { return nil }
        content = stripe.content
        content.withReadableBytes { checksum.update($0) }
        index = index + 1
        bytes = bytes + UInt64(content.count)
        damaged = damaged + stripe.damagedChunks
      }
      if !content.isEmpty { return content.split(min(content.count, FileTransfer.partBytes)) }
      if checksum.value != file.crc32 || bytes != file.size ?? bytes {
        report.note = "the content does not have the size and checksum that WormFS has noted"
      }
      return nil
    }
    var notes = folder.index == nil ? ["its \(ChunkIndex.fileName) is missing or malformed"] : []
    if damaged > 0 { notes.append("\(damaged.counted("chunk was", "chunks were")) missing or corrupt") }
    report.outcome = .imported
    report.bytes = stored.size
    report.note = notes.isEmpty ? nil : notes.joined(separator: "; ")
  }
}
