import AdminGateway
import CommandLine
import Core
import JSON
import Node
import Operations

/// The forms of the file browser.
enum FileActions {
  static let all = [createFolder, rename, deleteFile, deleteFolder, restoreFile, restoreFolder, digest]

  /// A job that ends within this time reports its result at once. A longer one leads to its page.
  private static let jobPatienceMilliseconds: UInt32 = 3000

  static let createFolder = Action("create-folder", "New folder", TreeOperations.createDirectory) {
    request, form in
    let parent = BrowsedPath(request["path"] ?? "/")
    let path = parent.appending(request["name"] ?? "NAME")
    form.title = "New folder in \(parent.text)"
    form.submit = "Create"
    form.fields = [.text("name", "Name", isRequired: true)]
    form.request = {
      guard path.names.count == parent.names.count + 1 else {
        throw FieldError("name", "A name cannot contain a slash.")
      }
      return TreeAPI.Path(path.text)
    }
    form.done = { _ in Done("The folder \(path.text) was created.", at: path.link) }
  }

  static let rename = Action("rename-file", "Rename", TreeOperations.rename) { request, form in
    let path = BrowsedPath(try request.required("path"))
    let destination = BrowsedPath(request["destination"] ?? "")
    form.title = "Rename or move \(path.name)"
    form.text = "<p>Programs that have a file open keep using it under its new path. Nothing is replaced.</p>"
    form.fields = [
      .hidden("path"),
      .text(
        "destination", "New path", value: path.text, help: "The folder that contains it must exist.",
        isRequired: true),
    ]
    form.done = { _ in Done("\(path.text) is now \(destination.text).", at: destination.link) }
  }

  static let digest = Action("digest-file", "Checksum", ContentOperations.digest) { request, form in
    let path = BrowsedPath(try request.required("path"))
    form.title = "SHA-256 of \(path.name)"
    form.submit = "Compute"
    form.text =
      "<p>The node reads the whole file. Compare the result with that of <code>sha256sum</code> for your copy.</p>"
    form.request = { FilesAPI.FileName(file: path.text) }
    form.started = { job in
      try await finish(job, request) { (digest: FilesAPI.FileDigest) in Done(showing: .block(digest.sha256)) }
    }
  }

  // MARK: Deleting

  static let deleteFile = Action("delete-file", "Delete", ContentOperations.delete) { request, form in
    let path = BrowsedPath(try request.required("path"))
    let details = try await request.call(TreeOperations.show, TreeAPI.Path(path.text))
    let handles = details.handles == 0 ? "no open handles" : details.handles.counted("open handle")
    form.title = "Delete \(path.name)"
    form.text =
      "<p>\(Markup.code(path.text)) has \(bytes: details.entry.size) and \(handles).</p>\(consequences(details))"
    form.isDestructive = true
    form.loss = (details.entry.fileId, Int(clamping: details.entry.size))
    form.command = "files delete {path}"
    form.request = { FilesAPI.FileName(file: path.text) }
    form.done = { _ in Done("\(path.text) was deleted.", at: path.parent.link) }
  }

  static let deleteFolder = Action("delete-folder", "Delete", TreeOperations.delete) { request, form in
    let path = BrowsedPath(try request.required("path"))
    var listing = TreeAPI.Listing(path: path.text)
    listing.limit = 1
    let count = try await request.call(TreeOperations.list, listing).total
    let details = try await request.call(TreeOperations.show, TreeAPI.Path(path.text))
    form.title = "Delete the folder \(path.name)"
    form.text = "<p>\(Markup.code(path.text)) is empty.</p>"
    form.isDestructive = true
    form.loss = (details.entry.fileId, count)
    if count > 0 {
      form.text = """
        <p>This deletes \(Markup.code(path.text)) with its \(count.counted("entry", "entries")), and everything in its \
        subfolders.</p>\(consequences(details))
        """
      form.confirmation = path.name
    }
    form.request = { TreeAPI.Path(path.text) }
    form.started = { job in
      try await finish(job, request) { (_: FilesAPI.ChangedFiles) in
        Done("\(path.text) was deleted.", at: path.parent.link)
      }
    }
  }

  private static func consequences(_ details: TreeAPI.Details) -> Markup {
    let handles: Markup = "<p>Programs that have a file open can read and write it until they close it.</p>"
    if details.deletedKeptSeconds == 0 {
      return handles
        + .notice(.warning, "This cannot be undone, because <code>files.keep_deleted</code> is 0.")
    }
    return
      "\(handles)<p>You can undo this under <em>Files, Recently deleted</em> \(retention(details.deletedKeptSeconds)).</p>"
  }

  static func retention(_ seconds: Int64) -> Markup {
    "for \(duration: .seconds(seconds)) (<code>files.keep_deleted</code>), unless the disks fill up"
  }

  // MARK: Restoring

  static func restoreButton(_ deletion: TreeAPI.Deletion, _ request: PageCall) -> Markup {
    if deletion.entry.kind == .directory || deletion.hasOtherNames {
      return request.button(restoreFolder, ["path": deletion.path], style: .small)
    }
    return request.button(restoreFile, ["path": deletion.path, "file": deletion.entry.fileId], style: .small)
  }

  private static let restoreFile = Action("restore-file", "Restore", FilesOperations.restoreFile) {
    request, form in
    let path = BrowsedPath(try request.required("path"))
    form.title = "Restore \(path.name)"
    form.fields = [.hidden("file"), try await destinationField(for: path, request)]
    form.command = "files restore {file} --path={destination}"
    form.done = { Done("\($0.path) was restored.", at: BrowsedPath($0.path).link) }
  }

  private static let restoreFolder = Action("restore-folder", "Restore", FilesOperations.restoreTree) {
    request, form in
    let path = BrowsedPath(try request.required("path"))
    let destination = BrowsedPath(request["destination"] ?? path.text)
    form.title = "Restore \(path.name)"
    form.text =
      "<p>This undoes the last deletion at and below \(Markup.code(path.text)). Existing files are never replaced.</p>"
    form.fields = [
      .hidden("path"), try await destinationField(for: path, request),
      .text(
        "as_of", "As of", help: "To undo earlier deletions too, enter a time such as 2026-03-01T12:00:00Z."),
    ]
    form.command = "files restore {path} --path={destination} --as-of={as_of}"
    form.started = { job in
      try await finish(job, request) { (result: FilesAPI.RestoredTree) in report(result, at: destination) }
    }
  }

  /// Proposes another path if the former one is taken.
  private static func destinationField(for path: BrowsedPath, _ request: PageCall) async throws -> Field {
    do {
      try await request.call(TreeOperations.show, TreeAPI.Path(path.text))
    } catch let problem as Problem where problem.status == 404 {
      return .text(
        "destination", "Restore to", help: "Leave this empty for the former path.", placeholder: path.text)
    } catch let problem as Problem where problem.code == "refused" {
      return .text(
        "destination", "Restore to", help: "A file or a link is in the place of its former folder.",
        isRequired: true)
    }
    let other = path.parent.appending("restored-\(path.name)")
    return .text("destination", "Restore to", value: other.text, help: "The former path is in use.")
  }

  private static func report(_ result: FilesAPI.RestoredTree, at path: BrowsedPath) -> Done {
    let restored = result.summary.restored.counted("name was", "names were")
    if result.problems.isEmpty && result.summary.restored > 0 {
      return Done("\(restored) restored at \(path.text).", at: path.link)
    }
    var table = Table<FilesAPI.RestoreProblem>("Problems")
    table.column("Path", style: .wide) { .text($0.path) }
    table.column("Problem", style: .wide) { .text($0.description) }
    let notice = Markup.notice(
      .warning, "\(restored) restored, and \(number: result.summary.skipped) skipped.")
    return Done(showing: notice + .when(!result.problems.isEmpty, table.markup(result.problems)))
  }

  static func finish<Output: Decodable>(_ job: Job, _ request: PageCall, done: (Output) -> Done)
    async throws -> Done
  {
    let job = try await request.job(job.id, waitMs: jobPatienceMilliseconds)
    // The form would get the same job if it were sent again.
    if let problem = job.problem { return Done(showing: .problem(problem)) }
    guard job.state == .succeeded, let result = job.result else {
      return Done("The job has started.", at: Link("jobs", job.id))
    }
    return done(try result.decoded(as: Output.self))
  }
}
