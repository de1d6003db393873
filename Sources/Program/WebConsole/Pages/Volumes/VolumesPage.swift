import AdminGateway
import CommandLine
import Core
import Node
import Operations

/// The volume map, and the maintenance of single volumes.
enum VolumesPage {
  static let section = Section(
    .volumes, routes: [.page("/volumes", list), .page("/volumes/{volume}", show)],
    actions: [mark, vacuum, scrub, rebuild, forget])

  private static func list(_ request: PageCall) async throws -> View {
    var view = View(
      "Volumes",
      summary: "The volumes of SeaweedFS, as their servers have last reported them.")
    view.body = request.tabs([("plain", "Volumes"), ("coded", "Erasure-coded")])
    do {
      let table =
        request["tab"] == "coded" ? try await codedVolumes(request) : try await plainVolumes(request)
      view.body += request.warnings + table
      view.refreshSeconds = 10
    } catch let problem as Problem where problem.code == "refused" {
      view.body = .empty(
        "No volume map",
        """
        Start each volume server with <code>-eventLog</code>, <code>-metricsPort</code> and <code>-adminTokenFile</code>. \
        Then set <code>volume_servers.urls</code> and <code>volume_servers.token</code>, and restart this node.
        """)
    }
    return view
  }

  private static func link(_ volume: UInt32) -> Markup {
    .link("\(volume)", to: Link("volumes", String(volume)))
  }

  private static func plainVolumes(_ request: PageCall) async throws -> Markup {
    var selection = VolumeOperations.Selection()
    selection.order = "volume"
    let page = try await request.call(
      VolumeOperations.listVolumes, request.list(selection, searching: "collection"))
    return copiesTable().markup(page, request)
  }

  private static func copiesTable() -> Table<VolumeOperations.Volume> {
    var table = Table<VolumeOperations.Volume>("Volumes")
    table.search = "Filter by collection"
    table.empty = .empty("No volumes", "No server has reported one.")
    table.column("Volume", order: "volume") { link($0.volume) }
    table.column("Collection", order: "collection") { .text($0.collection) }
    table.column("Server", order: "server") { .text($0.server) }
    table.column("State", order: "state") { volume in
      if let faults = volume.faults, faults > 0 { return .state(.bad, faults.counted("error")) }
      guard volume.state == "sealed" else {
        return .state(volume.state == "writable" ? .good : .off, volume.state)
      }
      return .state(.info, "read-only") + " <small>\(volume.seals.joined(separator: ", "))</small>"
    }
    table.column("Replication") { .code($0.replication) }
    table.column("Needles", style: .number, order: "needles") { "\(number: $0.needles)" }
    table.column("Size", style: .number, order: "data_bytes") { "\(bytes: $0.dataBytes)" }
    table.column("Deleted", style: .number, order: "deleted_bytes") { "\(bytes: $0.deletedBytes)" }
    return table
  }

  private static func codedVolumes(_ request: PageCall) async throws -> Markup {
    let page = try await request.call(
      VolumeOperations.listCoded, request.list(VolumeOperations.Selection(), searching: "collection"))
    var table = Table<VolumeOperations.CodedVolume>("Erasure-coded volumes")
    table.search = "Filter by collection"
    table.empty = .empty(
      "No erasure-coded volumes", "<code>ec.encode</code> in <code>weed shell</code> encodes full volumes.")
    table.column("Volume", order: "volume") { link($0.volume) }
    table.column("Collection", order: "collection") { .text($0.collection) }
    table.column("State", order: "spare_shards", cell: state)
    table.column("Shards", style: .wide, cell: shards)
    return table.markup(page, request) + .when(!page.items.isEmpty, ChunkRow.legend)
  }

  private static func state(of volume: VolumeOperations.CodedVolume) -> Markup {
    let missing = volume.shards.count(where: \.servers.isEmpty)
    if missing == 0 { return .state(.good, "whole") }
    let isReadable = volume.spareShards >= 0
    return .state(
      isReadable ? .warning : .bad,
      "\(isReadable ? "readable" : "unreadable"), \(missing.counted("shard")) missing")
  }

  private static func shards(of volume: VolumeOperations.CodedVolume) -> Markup {
    let cells = volume.shards.map { ChunkRow.Cell(label: String($0.shard), isAvailable: !$0.servers.isEmpty) }
    return ChunkRow(cells: cells, dataCount: volume.dataShards).markup
  }

  private static func show(_ request: PageCall) async throws -> View {
    guard let number = UInt32(try request.required("volume")) else {
      throw FieldError("volume", "a volume is named by its number")
    }
    let selection = VolumeOperations.Selection(volume: number)
    let copies = try await request.allItems(VolumeOperations.listVolumes, selection)
    let encodings = try await request.allItems(VolumeOperations.listCoded, selection)
    if copies.isEmpty && encodings.isEmpty {
      throw CommandFailure.notFound(
        "the map has no volume \(number)", hint: "it may have been deleted, or its servers do not respond")
    }
    var view = View(
      "Volume \(number)", summary: "Its copies and shards, as their servers have last reported them.")
    view.body = request.warnings
    view.refreshSeconds = 5
    func buttons(_ actions: [Action], on server: String) -> Markup {
      let target = ["server": server, "volume": String(number)]
      return .buttons((actions + [forget]).map { request.button($0, target, style: .small) })
    }
    if !copies.isEmpty {
      var table = copiesTable()
      table.column("", style: .actions) { buttons([mark, vacuum, scrub], on: $0.server) }
      view.body += .panel("Copies", table.markup(copies))
    }
    if let volume = encodings.last {
      var table = Table<VolumeOperations.Shards>("Shards")
      table.column("Server") { .text($0.server) }
      table.column("Directory", style: .code) { .text($0.directory) }
      table.column("Shards") { .text($0.shards.map(String.init).joined(separator: ", ")) }
      table.column("Not mounted") { .text($0.unmountedShards.map(String.init).joined(separator: ", ")) }
      let places = try await request.allItems(VolumeOperations.listShards, selection)
      table.column("", style: .actions) { place in
        let held = Set(places.filter { $0.server == place.server }.flatMap(\.shards))
        return buttons(held.count >= place.dataShards ? [scrub, rebuild] : [scrub], on: place.server)
      }
      view.state = state(of: volume)
      view.body += .panel(
        "Shards", encodings.map(shards).joined() + table.markup(places),
        note: "Any \(volume.dataShards) of the \(volume.shards.count) are enough to read it.")
      view.body += .panel(
        "Rebuilding across servers", .block("ec.rebuild -apply"),
        note:
          "If no server has \(volume.dataShards) shards, run this in <code>weed shell</code>, after <code>lock</code>."
      )
    }
    return view
  }

  // MARK: Actions

  private static var targetFields: [Field] { [.hidden("server"), .hidden("volume")] }

  private static func title(_ verb: String, _ request: PageCall) throws -> String {
    "\(verb) volume \(try request.required("volume")) on \(try request.required("server"))"
  }

  private static let mark = Action("mark-volume", "Mark", VolumeMaintenance.mark) { request, form in
    form.title = try title("Mark", request)
    form.text = "<p>A read-only copy takes neither writes nor deletions, also after a restart.</p>"
    form.fields =
      targetFields + [.choice("state", "State", [("read-only", "read-only"), ("writable", "writable")])]
  }

  private static let vacuum = Action("vacuum-volume", "Vacuum", VolumeMaintenance.vacuum) { request, form in
    form.title = try title("Vacuum", request)
    form.text =
      "<p>This removes deleted needles for good. It needs free space for a second copy meanwhile.</p>"
    form.fields = targetFields
  }

  private static let scrub = Action("scrub-volume", "Scrub", VolumeMaintenance.scrub) { request, form in
    form.title = try title("Scrub", request)
    form.text = "<p>This reads every needle and compares it with its checksum. It repairs nothing.</p>"
    form.fields = targetFields
  }

  private static let rebuild = Action("rebuild-shards", "Rebuild shards", VolumeMaintenance.rebuild) {
    request, form in
    form.title = try title("Rebuild the shards of", request)
    form.text =
      "<p>The server computes every shard that it lacks or finds corrupt, including those that other servers have.</p>"
    form.fields = targetFields
  }

  private static let forget = Action("forget-volume-server", "Forget the server", VolumeOperations.forget) {
    request, form in
    let server = try request.required("server")
    form.title = "Forget \(server)"
    form.isDestructive = true
    form.text =
      "<p>This removes a server that is out of service from the map, with all its volumes and shards. No data is deleted.</p>"
    form.fields = [.hidden("server")]
    form.command = "volumes forget {server}"
    form.done = { _ in Done("\(server) is no longer in the map.", at: Link("volumes")) }
  }
}
