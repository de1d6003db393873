import AdminGateway

/// A table whose filter, order and cursor are in the page's address. On a narrow screen each row becomes a list of names and values.
struct Table<Item> {
  enum Style: String {
    case text, number
    /// One line in a monospaced font, cut off at the end.
    case code
    /// Prose that wraps.
    case wide
    case actions
  }

  private struct Column {
    let heading: String
    let style: Style
    let order: String?
    /// The cell's start tag, which is the same in all rows.
    let tag: Markup
    let cell: (Item) -> Markup
  }

  private let caption: String
  private var columns: [Column] = []
  /// Shown instead of a table without rows.
  var empty: Markup?
  /// The label of a field for `PageCall.list`; nil for none.
  var search: String?
  /// The ID by which a script finds the rows. Such a table is there even while it has none.
  var bodyID: String?

  init(_ caption: String) { self.caption = caption }

  /// - Parameter order: the member of the items by which a click on the heading sorts.
  mutating func column(
    _ heading: String, style: Style = .text, order: String? = nil, cell: @escaping (Item) -> Markup
  ) {
    let tag: Markup = "<td class='\(style.rawValue)' data-label='\(heading)'>"
    columns.append(Column(heading: heading, style: style, order: order, tag: tag, cell: cell))
  }

  func row(_ item: Item) -> Markup {
    var row: Markup = "<tr>"
    for column in columns { row += "\(column.tag)\(column.cell(item))</td>" }
    return row + "</tr>"
  }

  func markup(_ items: [Item]) -> Markup { "<div class='table'>\(table(items, nil))</div>" }

  func markup(_ page: Page<Item>, _ request: PageCall) -> Markup where Item: Codable & Sendable {
    markup(page.items, next: page.next, total: page.totalIsExact ? page.total : nil, request)
  }

  func markup(_ items: [Item], next: String?, total: Int? = nil, _ request: PageCall) -> Markup {
    let first = request.link.with("cursor", nil)
    let isFiltered = search != nil && request["q"] != nil
    var body = Markup()
    var table = self
    var links = [Markup]()
    if let search, isFiltered || !items.isEmpty {
      let kept = first.with("q", nil).parameterNames
      let field = Field.text("q", search, placeholder: search)
      body += "<div class='search'>\(request.filters([field], submit: "Filter", keeping: kept))</div>"
    }
    if isFiltered {
      table.empty = .empty(
        "No matches", next == nil ? "Nothing matches this filter." : "The next page may have some.",
        action: .button("Clear the filter", to: first.with("q", nil)))
    }
    body += table.table(items, request)
    if request["cursor"] != nil { links.append(.button("First page", to: first, style: .small)) }
    if let next { links.append(.button("Next page", to: first.with("cursor", next), style: .small)) }
    if !links.isEmpty {
      let whole: Markup = total == nil ? "on this page" : "of \(number: total)"
      body += "<footer><small>\(number: items.count) \(whole)</small> \(Markup.buttons(links))</footer>"
    }
    return "<div class='table'>\(body)</div>"
  }

  private func table(_ items: [Item], _ request: PageCall?) -> Markup {
    let placeholder = Markup.when(items.isEmpty, empty ?? .empty(caption, "There are none."))
    if items.isEmpty && bodyID == nil { return placeholder }
    let headings = columns.map { heading(of: $0, request) }
    let id = Markup.when(bodyID != nil, " id='\(bodyID)'")
    return """
      <div class='scroll' tabindex='0' role='group' aria-label='\(caption)'><table>\
      <caption class='hidden-label'>\(caption)</caption><thead><tr>\(headings)</tr></thead>\
      <tbody\(id)>\(items.map(row))</tbody></table></div>\(placeholder)
      """
  }

  private func heading(of column: Column, _ request: PageCall?) -> Markup {
    var label = Markup.text(column.heading)
    var sort = Markup()
    if column.style == .actions { label = "<span class='hidden-label'>Actions</span>" }
    if let request, let member = column.order {
      let ascends = request["order"] == member
      let descends = request["order"] == "-\(member)"
      // Of numbers, the largest are usually the interesting ones.
      let willDescend = ascends || (column.style == .number && !descends)
      let order = willDescend ? "-\(member)" : member
      label = .link(label, to: request.link.with("cursor", nil).with("order", order))
      if ascends || descends { sort = ascends ? " aria-sort='ascending'" : " aria-sort='descending'" }
    }
    return "<th scope='col' class='\(column.style.rawValue)'\(sort)>\(label)</th>"
  }
}

extension PageCall {
  /// Completes the request for a list with the cursor, order and filter of this page's address.
  ///
  /// - Parameter member: the member in which plain text is searched. Text with an operator is a filter of the API.
  func list<Request: PageRequest>(_ request: Request, searching member: String? = nil) -> Request {
    var request = request
    request.cursor = self["cursor"]
    request.order = self["order"] ?? request.order
    if var filter = self["q"] {
      if let member, !filter.contains(where: "=<>~".contains) { filter = "\(member)~\(filter)" }
      request.filter = request.filter.map { "\($0),\(filter)" } ?? filter
    }
    return request
  }
}
