import AdminGateway
import Core
import HTTP
import HTTPServer
import JSON
import Node
import Operations
import RecordStreams
import Runtime

/// The records of a topic. The page has the first slice of a search, and tail.js adds further matches and new records from streams.
struct RecordList {
  static let routes: [Route] = [
    .stream("/topics/{topic}/matches") { request, stream in
      try await RecordList(request).continueSearch(stream)
    },
    .stream("/topics/{topic}/follow") { request, stream in try await RecordList(request).follow(stream) },
    .raw(.get, "/topics/{topic}/export") { request, exchange in
      try await RecordList(request).export(&exchange)
    },
  ]

  private static let pageRows = 100
  /// A page that follows gets this many rows in each interval. What it does not use is saved up for a burst.
  private static let followedRows = 50, burstRows = 250
  private static let followInterval = Duration.milliseconds(250)
  private static let progressInterval = Duration.milliseconds(500)

  private let request: PageCall
  private var search: SearchAPI.Request
  private var table = Table<RecordPreview>("Records")

  private init(_ request: PageCall) throws {
    let topic = try request.required("topic")
    self.request = request
    search = SearchAPI.Request(topic: topic)
    search.filter = request["q"]
    search.partition = try request.integer("partition")
    // Times are shown with a space, and should work when they are pasted.
    search.from = request["from"]?.split(separator: " ").joined(separator: "T")
    search.to = request["to"]?.split(separator: " ").joined(separator: "T")
    search.oldestFirst = search.from != nil
    search.limit = Self.pageRows
    search.resume(at: request["cursor"])

    let base: Markup = "\(Link("topics", topic))"
    table.bodyID = "records"
    table.empty = Markup()
    table.column("Offset") {
      "<a href='\(base)/\($0.partition)/\($0.offset)'>\($0.partition):\($0.offset)</a>"
    }
    table.column("Time") { .recordTime($0.timestamp) }
    table.column("Key", style: .code) { "\($0.key)" }
    table.column("Type", style: .code) { "\($0.type.map(Self.shortened))" }
    table.column("Value", style: .code) { $0.value.map(Markup.text) ?? .tag("tombstone") }
  }

  /// The word of a type such as `varve.cluster.NodeJoined.v1` that distinguishes it from the others in its topic.
  private static func shortened(_ type: String) -> String {
    let parts = type.split(separator: ".")
    return parts.count > 2 && parts.last == "v1" ? String(parts[parts.count - 2]) : type
  }

  /// The topic's page with this search, from its start.
  private var link: Link {
    let link = Link("topics", search.topic).with("partition", search.partition.map { String($0) })
    return link.with("q", search.filter).with("from", search.from).with("to", search.to)
  }

  // MARK: The page

  static func add(_ topic: TopicsPage.Usage, to view: inout View, _ request: PageCall) async {
    let needsPartition = topic.partitions > RecordOperations.followedPartitionsMaximum
    var fields: [Field] = [
      .text("q", "Search", placeholder: "words  key:anna  type:OrderPlaced  total > 10"),
      .text("from", "From", placeholder: "offset, time or 15m"), .text("to", "Before", placeholder: "now"),
    ]
    if topic.partitions > 1 {
      fields.append(.number("partition", "Partition", placeholder: needsPartition ? "0" : "all"))
    }
    var body = request.filters(fields) + .details("How to search", help)
    do {
      _ = try RecordQuery(parsing: request["q"] ?? "")
      var list = try RecordList(request)
      if needsPartition { list.search.partition = list.search.partition ?? 0 }
      let slice = try await request.call(SearchOperations.search, list.search)
      body += list.markup(slice, of: topic)
      if !topic.isSystem, let model = slice.records.first(where: { $0.value?.hasPrefix("{") == true }) {
        let address = SearchAPI.Address(topic: topic.topic, partition: model.partition, offset: model.offset)
        view.actions.insert(AppendForm.button(like: address, request), at: 0)
      }
    } catch let mistake as RecordQuery.Mistake {
      let bytes = Array((request["q"] ?? "").utf8)
      let parts = [
        bytes[..<mistake.range.lowerBound], bytes[mistake.range], bytes[mistake.range.upperBound...],
      ]
      let texts = parts.map { String(decoding: $0, as: UTF8.self) }
      body += .notice(
        .bad,
        "<p>The search has a mistake: \(mistake.reason).</p><p><code>\(texts[0])<mark>\(texts[1])</mark>\(texts[2])</code></p>"
      )
    } catch {
      body += .problem(request.problem(error))
    }
    view.scripts = ["tail"]
    view.body += "<div class='records stack'>\(body)</div>"
  }

  private static let help = Markup.facts([
    (
      "Words",
      "<code>graz \"new customer\"</code> are found in the key, the headers and the value, in upper or lower case."
    ),
    (
      "Keys",
      "<code>key:anna</code> is one key, and <code>key:user/*</code> all that begin with <code>user/</code>."
    ),
    ("Types and headers", "<code>type:OrderPlaced</code> <code>header.tenant:acme</code>"),
    ("Fields", "<code>address.city = \"Graz\"</code> <code>total &gt;= 10</code> <code>state != paid</code>"),
    ("Not", "<code>-type:OrderPaid</code> excludes the records that match the term."),
    (
      "From and Before",
      "<code>1200</code> <code>2026-03-01T12:00:00.250Z</code> <code>15m</code> <code>beginning</code>"
    ),
  ])

  private func markup(_ slice: SearchAPI.Slice, of topic: TopicsPage.Usage) -> Markup {
    var notice = Markup()
    var streams = Markup()
    if let offset = search.from.flatMap({ Int64($0) }), offset < slice.firstOffset {
      let first = Markup.link("offset \(slice.firstOffset)", to: link.with("from", String(slice.firstOffset)))
      notice = .notice(
        .info, "Offset \(offset) has been deleted. The first record that is still stored is at \(first).")
    }
    if let next = slice.next, slice.records.count < Self.pageRows {
      let progress = Progress(cursor: next, found: slice.records.count, searched: slice.searched)
      streams += " data-matches='\(link.appending("matches"))' data-progress='\(progress.id)'"
    }
    let isNewest = search.from == nil && search.to == nil && search.before == nil
    if isNewest { streams += " data-follow='\(link.appending("follow"))' data-end='\(slice.end)'" }
    var buttons = [Markup.button("Oldest", to: link.with("from", "beginning").with("to", nil), style: .small)]
    if !isNewest {
      buttons.append(.button("Newest", to: link.with("from", nil).with("to", nil), style: .small))
    }
    for (format, label) in [("jsonl", "Export JSON lines"), ("csv", "Export CSV")] {
      buttons.append(
        "<a class='button small' download href='\(link.appending("export").with("format", format))'>\(label)</a>"
      )
    }
    var table = table
    table.empty =
      topic.records == 0
      ? .empty("No records yet", "Records appear here as soon as they are appended.")
      : .empty("No matching records", "Nothing in the part of the topic that has been searched matches.")
    return """
      \(notice)<div id='tail' class='stack'\(streams)><div class='row'><div class='row'>\
      <span id='tail-state'>\(search.oldestFirst ? "Oldest first" : "Newest first")</span>\
      <button id='tail-button' class='button small' hidden>Pause</button>\
      <small id='tail-note'>\(Markup.when(search.filter != nil, summary(slice, searched: slice.searched)))</small></div>\
      \(Markup.buttons(buttons))</div>\(table.markup(slice.records))<div id='tail-more'>\(more(slice))</div></div>
      """
  }

  private func summary(_ slice: SearchAPI.Slice, searched: Int) -> Markup {
    slice.next == nil
      ? "Searched to the end." : "Searched \(number: searched) records, \(number: slice.remaining) remain."
  }

  private func more(_ slice: SearchAPI.Slice) -> Markup {
    let label =
      search.filter != nil ? "Search further" : search.oldestFirst ? "Newer records" : "Older records"
    return .when(slice.next != nil, .button(label, to: link.with("cursor", slice.next)))
  }

  // MARK: Streams

  /// The state of a search. It is the ID of its events, so that a page can resume the search on any node.
  private struct Progress {
    var cursor: String
    var found, searched: Int

    var id: String { "\(cursor)_\(found)_\(searched)" }
  }

  private func continueSearch(_ stream: EventStream) async throws {
    let parts = (stream.lastID ?? "").split(separator: "_")
    guard parts.count == 3, let found = UInt8(parts[1]), let searched = Int(parts[2]), searched >= 0 else {
      throw FieldError("last_event_id", "last_event_id is not the ID of an event of this stream")
    }
    var search = search
    var progress = Progress(cursor: String(parts[0]), found: Int(found), searched: searched)
    let start = request.time.monotonic
    var rows = [Markup]()
    var reported = start
    while progress.found < Self.pageRows {
      try Task.checkCancellation()
      search.resume(at: progress.cursor)
      search.limit = Self.pageRows - progress.found
      let slice = try await request.call(SearchOperations.search, search)
      rows += slice.records.map(table.row)
      progress.cursor = slice.next ?? progress.cursor
      // At the end of the topic the page counts as full, so that a stream which is resumed there ends at once.
      progress.found = slice.next == nil ? Self.pageRows : progress.found + slice.records.count
      progress.searched += min(slice.searched, .max - progress.searched)
      let now = request.time.monotonic
      var note = summary(slice, searched: progress.searched)
      if progress.found < Self.pageRows {
        if now.since(reported) < Self.progressInterval { continue }
        let done = Double(progress.searched)
        let meter = Markup.meter(done, of: done + Double(slice.remaining), label: "Progress of the search")
        let rate = Double(progress.searched - searched) / (now.since(start) / .seconds(1))
        note = "\(meter) \(note) \(rate: rate) a second."
      }
      try await stream.send("note", note)
      try await stream.send("rows", rows.joined(), id: progress.id)
      try await stream.send("more", more(slice))
      rows = []
      reported = now
    }
  }

  private func follow(_ stream: EventStream) async throws {
    var search = search
    var allowance = Self.burstRows
    search.after = stream.lastID
    search.oldestFirst = false
    while true {
      search.limit = allowance
      let slice = try await request.call(SearchOperations.search, search)
      var rows = slice.records.map(table.row)
      if let next = slice.next {
        let share = (Double(slice.remaining) / Double(max(1, slice.searched)) + 1).rounded()
        let gap = Markup.link("\(number: slice.remaining) records left out", to: link.with("cursor", next))
        rows.append("<tr class='gap'><td colspan='5'>\(gap)</td></tr>")
        try await stream.send(
          "gap", share < 2 ? "Some records are left out." : "Showing about 1 in \(share) records.")
      }
      if slice.end != search.after { try await stream.send("rows", rows.joined(), id: slice.end) }
      search.after = slice.end
      allowance = min(Self.burstRows, allowance - slice.records.count + Self.followedRows)
      try await request.time.sleep(for: Self.followInterval)
    }
  }

  // MARK: Export

  private func export(_ exchange: inout Exchange) async throws {
    var selection = try JSONValue(encoding: search).decoded(as: LogAPI.Selection.self)
    selection.limit = nil
    let isCSV = request["format"] == "csv"
    try await request.download(RecordOperations.read, selection, to: &exchange) { lines in
      isCSV ? try RecordCSV.rows(of: lines) : lines
    } start: { exchange in
      try await exchange.startDownload(name: search.topic + (isCSV ? ".csv" : ".jsonl"))
      if isCSV { try await exchange.write(ByteBuffer(RecordCSV.heading)) }
    }
  }
}

extension SearchAPI.Request {
  fileprivate mutating func resume(at cursor: String?) {
    if oldestFirst { after = cursor } else { before = cursor }
  }
}
