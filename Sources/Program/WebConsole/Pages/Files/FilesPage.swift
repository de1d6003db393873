import AdminGateway
import Core
import Node
import Operations
import RecordStreams
import Runtime

/// The file browser. The path is in the query, because proxies rewrite some names in the path of a URL.
enum FilesPage {
  static let section = Section(
    .files, routes: [.page("/files", show)] + FileTransfers.routes,
    actions: FileActions.all + FileSnapshots.actions)

  private static let summary: Markup =
    "Files are cut into stripes, which are stored with parity on several disks."
  /// A larger folder is too expensive to be listed again every few seconds.
  private static let refreshedEntriesMaximum = 10_000

  private static func show(_ request: PageCall) async throws -> View {
    let path = BrowsedPath(request["path"] ?? "/")
    var view = View(path.names.last ?? "Files", summary: summary)
    let purpose: Markup =
      "The file system keeps files on your disks, and serves them through mounts, WebDAV and this page."
    if let off = try await request.offState(service: "files", purpose) {
      view.body = off
      return view
    }
    view.parents = path.ancestors.map { ($0.name, $0.link) }
    if path.isRoot {
      view.body = request.tabs([
        ("files", "Files"), ("deleted", "Recently deleted"), ("snapshots", "Snapshots"),
      ])
    }
    if path.isRoot && request["tab"] == "snapshots" {
      try await FileSnapshots.add(to: &view, request)
      return view
    }
    if path.isRoot && request["tab"] == "deleted" {
      view.body += try await deletions(request)
      return view
    }
    let details = try await request.call(TreeOperations.show, TreeAPI.Path(path.text))
    let isFolder = details.entry.kind == .directory
    if details.isInSnapshot && path.inSnapshot == nil {
      try await FileSnapshots.add(to: &view, request)
      return view
    }
    if isFolder {
      try await addFolder(path, isReadOnly: details.isInSnapshot, to: &view, request)
    } else {
      await addFile(path, details, to: &view, request)
    }
    if details.isInSnapshot, let (name, original) = path.inSnapshot {
      view.actions.append(request.button(FileSnapshots.restore, ["name": name, "path": original.text]))
    } else if !path.isRoot {
      view.actions.append(request.button(FileActions.rename, path.parameters))
      view.actions.append(
        request.button(
          isFolder ? FileActions.deleteFolder : FileActions.deleteFile, path.parameters, style: .danger))
    }
    return view
  }

  // MARK: Folders

  private static func addFolder(
    _ path: BrowsedPath, isReadOnly: Bool, to view: inout View, _ request: PageCall
  ) async throws {
    var listing = TreeAPI.Listing(path: path.text)
    listing.search = request["q"]
    listing.order = request["order"]
    listing.cursor = request["cursor"]
    let page = try await request.call(TreeOperations.list, listing)
    var table = Table<TreeAPI.Entry>("Contents of \(path.text)")
    table.search = "Search this folder by name"
    table.empty = .empty(
      "This folder is empty",
      isReadOnly
        ? "It had no entries when the snapshot was taken." : "Upload files, or create a folder in it.")
    table.column("Name", style: .wide, order: "name") { entry in
      let name = label(entry.name, entry)
      return entry.isAddressable
        ? .link(name, to: path.appending(entry.name).link) : "\(name) \(Markup.tag("not UTF-8"))"
    }
    table.column("Size", style: .number, order: "size", cell: size)
    table.column("Modified", order: "modified") { "\(time: $0.modified)" }
    table.column("Mode", style: .code) { .text(mode(of: $0)) }
    table.column("Policy") { "\($0.policy)" }
    table.column("Health") { $0.health.map(state) ?? .when($0.policy != nil, .state(.off, "not examined")) }
    if !isReadOnly { view.body += FileTransfers.form(for: path, request) }
    view.body += table.markup(page.items, next: page.next, total: page.total, request)
    view.actions = [.button("Download as tar", to: Link("files", "archive").with("path", path.text))]
    if isReadOnly {
      view.summary = "A folder in a snapshot, which cannot be changed."
      return
    }
    if !path.isRoot {
      let deleted = Markup.link("Restore deleted files", to: Link("files").with("tab", "deleted"))
      view.body += "<p>\(deleted)</p>"
    }
    view.actions.insert(request.button(FileActions.createFolder, path.parameters), at: 0)
    view.scripts = ["upload"]
    if listing.search != nil { return }
    if !path.isRoot {
      view.summary = "A folder with \(number: page.total) \(page.total == 1 ? "entry" : "entries")."
    }
    if page.total <= refreshedEntriesMaximum { view.refreshSeconds = 5 }
  }

  private static func deletions(_ request: PageCall) async throws -> Markup {
    let page = try await request.call(
      TreeOperations.deletions, TreeAPI.DeletionsRequest(cursor: request["cursor"]))
    let rule: Markup = "Deleted and replaced files are kept \(FileActions.retention(page.keptSeconds))."
    var table = Table<TreeAPI.Deletion>("Recently deleted")
    table.empty = .empty("Nothing to restore", rule)
    table.column("Path", style: .wide) { label($0.path, $0.entry) }
    table.column("Size", style: .number) { size($0.entry) }
    table.column("Deleted") { "\(time: $0.deleted)" }
    table.column("Actions", style: .actions) { FileActions.restoreButton($0, request) }
    return table.markup(page.items, next: page.next, request)
      + .when(!page.items.isEmpty, "<p class='muted'>\(rule)</p>")
  }

  // MARK: One file

  private static func addFile(
    _ path: BrowsedPath, _ details: TreeAPI.Details, to view: inout View, _ request: PageCall
  ) async {
    let file = details.entry
    var facts: [(String, Markup)] = [
      ("Path", .code(path.text)), ("Size", "\(number: file.size) bytes"),
      ("Modified", "\(time: file.modified)"),
      ("Created", "\(time: file.created)"), ("Owner", "user \(file.user), group \(file.group)"),
      ("Mode", .code(mode(of: file))), ("Open handles", "\(number: details.handles)"),
      ("ID", .code(file.fileId)),
    ]
    if let target = details.target { facts.insert(("Target", .code(target)), at: 1) }
    let events = await request.part { try await history(of: file, request) }
    view.body = .columns([.panel("Attributes", .facts(facts)), events])
    view.state = file.health.map(state)
    view.summary = file.kind == .link ? "A symbolic link." : "A pipe, a socket or a device."
    if !details.versions.isEmpty { view.body += versions(details.versions, request) }
    guard file.kind == .file else { return }
    view.summary = "A file of \(bytes: file.size)."
    view.body += await request.part { try await layout(of: path, request) }
    view.actions = [
      .button("Download", to: Link("files", "content").with("path", path.text), style: .primary),
      request.button(FileActions.digest, path.parameters),
    ]
  }

  private static func history(of file: TreeAPI.Entry, _ request: PageCall) async throws -> Markup {
    var search = SearchAPI.Request(topic: "files")
    search.filter = "inode = \(file.inode) -type:varve.files.Accessed.v1"
    search.limit = 6
    let found = try await request.call(SearchOperations.search, search)
    var table = Table<RecordPreview>("Events of this file")
    table.empty = .empty("No recent events", "Search the whole topic for the older ones.")
    table.column("Event") { record in
      let name = record.type?.split(separator: ".").first { $0.first?.isUppercase == true } ?? "Event"
      return .link("\(name)", to: Link("topics", "files", "\(record.partition)", "\(record.offset)"))
    }
    table.column("Time") { .recordTime($0.timestamp) }
    table.column("Offset", style: .number) { "\($0.offset)" }
    let all = Markup.button("All events", to: Link("topics", "files").with("q", search.filter), style: .small)
    return .panel("History", table.markup(found.records), actions: [all])
  }

  private static func versions(_ versions: [TreeAPI.Deletion], _ request: PageCall) -> Markup {
    var table = Table<TreeAPI.Deletion>("Earlier versions")
    table.column("Modified") { "\(time: $0.entry.modified)" }
    table.column("Replaced") { "\(time: $0.deleted)" }
    table.column("Size", style: .number) { size($0.entry) }
    table.column("Actions", style: .actions) { FileActions.restoreButton($0, request) }
    return .panel(
      "Earlier versions", table.markup(versions),
      note: "These files had the same path, and can still be restored.")
  }

  private static func layout(of path: BrowsedPath, _ request: PageCall) async throws -> Markup {
    let first = try request.integer("cursor").map { UInt64(clamping: $0) }
    let layout = try await request.call(
      TreeOperations.layout, TreeAPI.LayoutRequest(path: path.text, firstStripe: first))
    var table = Table<TreeAPI.Stripe>("Stripes of this file")
    table.empty = .empty("No stripes", "The file has no stored content.")
    table.column("Stripe") { "\($0.index)" }
    table.column("Size", style: .number) { "\(bytes: $0.bytes)" }
    table.column("Data on", style: .wide) { disks(of: $0.chunks.filter { !$0.isParity }) }
    table.column("Parity on", style: .wide) { disks(of: $0.chunks.filter(\.isParity)) }
    table.column("Spare disks", style: .number) { "\(number: $0.spareDisks)" }
    table.column("Health") { state($0.health) }
    return .panel(
      "Layout", table.markup(layout.stripes, next: layout.next?.description, request),
      note: "The disks that hold the chunks of each stripe, and how many of them the stripe can lose.")
  }

  private static func disks(of chunks: [TreeAPI.Stripe.Chunk]) -> Markup {
    let disks = chunks.map { chunk -> Markup in
      guard let disk = chunk.disk else { return .state(.bad, "lost") }
      return chunk.isSound ? .tag(disk) : .state(.warning, "\(disk) unavailable")
    }
    return disks.joined(separator: " ")
  }

  // MARK: Cells

  private static func label(_ text: String, _ entry: TreeAPI.Entry) -> Markup {
    let isFolder = entry.kind == .directory
    return
      "<span class='file-name \(entry.kind.rawValue)'>\(Markup.icon(isFolder ? "files" : "file"))\(text)\(isFolder ? "/" : "")</span>"
  }

  private static func size(_ entry: TreeAPI.Entry) -> Markup {
    .when(entry.kind == .file, "\(bytes: entry.size)")
  }

  private static func state(_ health: TreeAPI.Health) -> Markup {
    .state(health == .whole ? .good : health == .degraded ? .warning : .bad, health.rawValue)
  }

  private static func mode(of entry: TreeAPI.Entry) -> String {
    String(String(entry.mode | 0o10000, radix: 8).suffix(4))
  }
}

/// A path of the file system. The operations check its names.
struct BrowsedPath {
  let names: [String]

  // A slash and a combining mark after it would be a single `Character`.
  init(_ text: String) { names = text.unicodeScalars.split(separator: "/").map { String($0) } }

  private init(names: ArraySlice<String>) { self.names = Array(names) }

  var text: String { "/" + names.joined(separator: "/") }
  var name: String { names.last ?? "files" }
  var isRoot: Bool { names.isEmpty }
  var parent: BrowsedPath { BrowsedPath(names: names.dropLast()) }
  var link: Link { Link("files").with("path", isRoot ? nil : text) }
  var parameters: [String: String] { ["path": text] }

  /// The nearest folders above it, without the root.
  var ancestors: [BrowsedPath] {
    names.indices.dropFirst().suffix(16).map { BrowsedPath(names: names[..<$0]) }
  }

  func appending(_ name: String) -> BrowsedPath { BrowsedPath("\(text)/\(name)") }
}
