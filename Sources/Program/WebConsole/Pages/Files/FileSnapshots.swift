import AdminGateway
import CommandLine
import Core
import Node
import Operations
import Runtime

/// The snapshots in the file browser: their list, and the forms.
enum FileSnapshots {
  static let actions = [create, delete, restore]
  static let link = Link("files").with("tab", "snapshots")

  static func add(to view: inout View, _ request: PageCall) async throws {
    var table = Table<SnapshotAPI.Snapshot>("Snapshots")
    table.empty = .empty(
      "No snapshots",
      "A snapshot keeps all files as they are now. <code>files.snapshots</code> takes them by a schedule.")
    table.column("Name", style: .wide) {
      .link(.text($0.name), to: BrowsedPath("/.snapshots/\($0.name)").link)
    }
    table.column("Taken") { "\(time: $0.created)" }
    table.column("Schedule") { "\($0.schedule)" }
    table.column("Held", style: .number) { "\(bytes: $0.heldBytes)" }
    table.column("Own", style: .number) { "\(bytes: $0.ownBytes)" }
    table.column("Actions", style: .actions) { request.button(delete, ["name": $0.name], style: .small) }
    let snapshots = try await request.call(SnapshotOperations.list, Nothing()).snapshots
    view.body += table.markup(snapshots.reversed())
    view.body += .when(
      !snapshots.isEmpty,
      """
      <p class='muted'><em>Held</em> is the content of a snapshot that has been overwritten or deleted since. <em>Own</em> is \
      the part of it that no other snapshot has.</p>
      """)
    view.actions = [request.button(create, [:])]
  }

  private static let create = Action("create-snapshot", "Take snapshot", SnapshotOperations.create) {
    _, form in
    form.title = "Take a snapshot of all files"
    form.submit = "Take"
    form.fields = [.text("name", "Name", help: "Leave this empty for a name with the time.")]
    form.command = "files snapshot create {name}"
    form.done = { Done("The snapshot \($0.name) was taken.", at: link) }
  }

  private static let delete = Action("delete-snapshot", "Delete", SnapshotOperations.delete) {
    request, form in
    let name = try request.required("name")
    guard
      let snapshot = try await request.call(SnapshotOperations.list, Nothing()).snapshots.first(where: {
        $0.name == name
      })
    else { throw CommandFailure.notFound("there is no snapshot \(Quoting.quoted(name))") }
    form.title = "Delete the snapshot \(name)"
    form.text =
      "<p>This cannot be undone. No other snapshot has \(bytes: snapshot.ownBytes) of its content.</p>"
    form.isDestructive = true
    form.loss = ("\(snapshot.offset)", snapshot.ownBytes)
    form.fields = [.hidden("name")]
    form.command = "files snapshot delete {name}"
    form.done = { _ in Done("The snapshot \(name) was deleted.", at: link) }
  }

  static let restore = Action("restore-snapshot", "Restore", SnapshotOperations.restore) { request, form in
    let name = try request.required("name")
    let path = BrowsedPath(try request.required("path"))
    form.title = "Restore \(path.isRoot ? "all files" : path.name) from \(name)"
    form.text = """
      <p>\(Markup.code(path.text)) becomes what it was in the snapshot: changed files are replaced, and newer ones are deleted. \
      Another snapshot is taken first, so that you can undo this.</p>
      """
    form.fields = [
      .hidden("name"), .hidden("path"),
      .text(
        "destination", "Restore to", help: "To leave the present files alone, enter a free path.",
        placeholder: path.text),
    ]
    form.command = "files snapshot restore {name} {path} --path={destination}"
    let destination = BrowsedPath(request["destination"] ?? path.text)
    form.started = { job in
      try await FileActions.finish(job, request) { (_: SnapshotAPI.Restored) in
        Done("\(destination.text) was restored from \(name).", at: destination.link)
      }
    }
  }
}

extension BrowsedPath {
  /// The name of the snapshot that the path leads into, and the path in it.
  var inSnapshot: (name: String, path: BrowsedPath)? {
    names.count >= 2 && names[0] == ".snapshots"
      ? (names[1], BrowsedPath(names.dropFirst(2).joined(separator: "/"))) : nil
  }
}
