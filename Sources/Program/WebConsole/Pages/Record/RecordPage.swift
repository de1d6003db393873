import AdminGateway
import CommandLine
import Core
import HTTP
import HTTPServer
import JSON
import Node
import Operations
import RecordStreams

/// One record, with its value as fields, text and bytes.
enum RecordPage {
  static let routes: [Route] = [
    .page("/topics/{topic}/{partition}/{offset}", show),
    .raw(.get, "/topics/{topic}/{partition}/{offset}/value") { request, exchange in
      let address = try address(request)
      try await request.download(
        SearchOperations.value, address, to: &exchange, convert: ContentLines.decode
      ) { exchange in
        try await exchange.startDownload(name: "\(address.topic)-\(address.partition)-\(address.offset).bin")
      }
    },
  ]

  private static let hexadecimalBytesMaximum = 4096

  static func address(_ request: PageCall) throws -> SearchAPI.Address {
    SearchAPI.Address(
      topic: try request.required("topic"), partition: try request.integer("partition") ?? 0,
      offset: Int64(try request.integer("offset") ?? 0))
  }

  private static func show(_ request: PageCall) async throws -> View {
    let address = try address(request)
    let topic = try await TopicsPage.usage(request)
    let list = Link("topics", address.topic).with("partition", String(address.partition))
    var view = View("Record \(address.topic)-\(address.partition)@\(address.offset &+ 1)")
    view.parents = [(address.topic, Link("topics", address.topic))]
    let record: SearchAPI.Details
    do { record = try await request.call(SearchOperations.record, address) } catch let problem as Problem
      where problem.status == 404
    {
      let following = Markup.button(
        "Show the following records", to: list.with("from", String(max(0, address.offset))))
      view.status = 404
      view.body = .empty("No such record", "\(problem.detail).", action: following)
      return view
    }
    view.summary = "\(prose: record.description ?? "A record of the topic \(address.topic).")"
    view.state = record.type.map(Markup.tag)
    view.actions = [
      await neighbour(of: address, isNext: false, request),
      await neighbour(of: address, isNext: true, request),
    ]
    let moment = "\(address.topic)-\(address.partition)@\(address.offset + 1)"
    view.actions.append(.button("Tables after this record", to: Link("projections").with("after", moment)))
    if !topic.isSystem { view.actions.append(AppendForm.button(like: address, request)) }

    var key = record.key.map(Markup.code) ?? "<span class='muted'>none</span>"
    if let filter = record.keyFilter {
      let same = list.with("q", filter)
      let earlier = Markup.link("earlier", to: same.with("to", String(address.offset)))
      let later = Markup.link("later", to: same.with("from", String(address.offset + 1)))
      key += "<br><small>Show \(earlier) or \(later) records with this key</small>"
    }
    var facts: [(String, Markup)] = [("Key", key), ("Time", .recordTime(record.timestamp, isPrecise: true))]
    facts += record.headers.map { ("Header", .code("\($0.name)=\($0.value ?? "(null)")")) }
    if record.headerCount > record.headers.count {
      facts.append(("Headers in all", "\(number: record.headerCount)"))
    }
    view.body = .columns([.panel("Key and headers", .facts(facts)), .panel("Storage", storage(of: record))])
    view.body += try value(of: record, request)
    return view
  }

  /// The offsets next to a record may belong to no record, so its neighbour is searched.
  private static func neighbour(of address: SearchAPI.Address, isNext: Bool, _ request: PageCall) async
    -> Markup
  {
    var search = SearchAPI.Request(topic: address.topic)
    search.partition = address.partition
    search.oldestFirst = isNext
    search.limit = 1
    if isNext { search.from = String(address.offset + 1) } else { search.to = String(address.offset) }
    let label = isNext ? "Next" : "Previous"
    return await request.part {
      guard let found = try await request.call(SearchOperations.search, search).records.first else {
        return "<button class='button' disabled>\(label)</button>"
      }
      return .button(label, to: Link("topics", address.topic, String(found.partition), String(found.offset)))
    }
  }

  private static func storage(of record: SearchAPI.Details) -> Markup {
    var facts: [(String, Markup)] = [("Value", "\(bytes: record.valueBytes)")]
    if let batch = record.batch {
      facts.append(
        (
          "Batch",
          "offsets \(batch.firstOffset) to \(batch.lastOffset), \(bytes: batch.bytes), leader epoch \(batch.leaderEpoch)"
        ))
      facts.append(("Compression", "\(batch.compression)"))
      if let producer = batch.producerID {
        facts.append(("Producer", "\(producer)\(batch.isTransactional ? ", in a transaction" : "")"))
      }
    }
    return .facts(facts)
  }

  // MARK: The value

  private static func value(of record: SearchAPI.Details, _ request: PageCall) throws -> Markup {
    guard let size = record.valueBytes else {
      return .notice(
        .info, "This record is a tombstone. It has no value, and deletes its key in a compacted topic.")
    }
    let json = record.json
    var tabs = [("bytes", "Bytes")]
    if record.text != nil { tabs.insert(("text", json == nil ? "Text" : "JSON"), at: 0) }
    if !record.fields.isEmpty { tabs.insert(("fields", "Fields"), at: 0) }
    var body = request.tabs(tabs)
    if let reason = record.decodingError {
      body += .notice(.info, "The value is shown as it is stored: \(prose: reason).")
    }
    let isComplete: Bool
    switch (tabs.first { $0.0 == request["tab"] } ?? tabs[0]).0 {
    case "fields":
      body += fields(record.fields)
      isComplete = record.fields.count < SearchAPI.Details.listedMaximum
    case "text":
      // Indentation can make a deeply nested value a hundred times as long.
      let indented = json?.text(style: .pretty(indent: 2)) ?? record.text ?? ""
      let fits = indented.utf8.count <= 4 * SearchAPI.Details.shownBytesMaximum
      body += .block(fits ? indented : record.text ?? "")
      isComplete = record.isTextComplete
    default:
      body += .block(hexadecimal(try Base64.standard.decode(record.valueBase64)))
      isComplete = size <= hexadecimalBytesMaximum
    }
    let download: Markup =
      "<a class='button' download href='\(request.link.withoutQuery.appending("value"))'>Download the value</a>"
    return body
      + .buttons([
        download, .when(!isComplete, "<small>Only the beginning of the \(bytes: size) is shown.</small>"),
      ])
  }

  private static func fields(_ fields: [SearchAPI.Field]) -> Markup {
    var table = Table<SearchAPI.Field>("Fields")
    table.column("Field") { "<span class='mono depth-\(min($0.depth, 4))'>\($0.name)</span>" }
    table.column("Value") { "<span class='mono'>\($0.value)</span>" }
    table.column("Type") { "<span class='muted'>\($0.type)</span>" }
    if fields.contains(where: { $0.description != nil }) {
      table.column("Description", style: .wide) { "\(prose: $0.description ?? "")" }
    }
    return table.markup(fields)
  }

  /// Lines of 16 bytes, as `hexdump -C` prints them.
  private static func hexadecimal(_ bytes: ByteBuffer) -> String {
    stride(from: 0, to: min(bytes.count, hexadecimalBytesMaximum), by: 16).map { start in
      let line = [UInt8](bytes.slice(from: start, count: min(16, bytes.count - start)))
      let digits = line.map { String(0x100 + Int($0), radix: 16).dropFirst() }.joined(separator: " ")
      let text = String(
        decoding: line.map { $0 >= 0x20 && $0 < 0x7F ? $0 : UInt8(ascii: ".") }, as: UTF8.self)
      return
        "\(String(0x10000 + start, radix: 16).dropFirst())  \(TerminalText.padded(digits, to: 47))  \(text)"
    }.joined(separator: "\n")
  }
}

extension SearchAPI.Details {
  /// Nil for a value that is not JSON, or that is too large to be sent whole.
  var json: JSONValue? {
    isTextComplete ? text.flatMap { try? JSONValue(parsing: $0, duplicateKeys: .keepEvery) } : nil
  }
}
