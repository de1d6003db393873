public import Capture
public import Database
public import Projections

extension BangumiDomain: PublishedProjection {
  public func views(reading tables: TableReader) async throws(DatabaseError) -> [Relation] {
    let mirrors = try await projection.mirroredTables(reading: tables)
    return BangumiView.all.compactMap { view in
      mirrors.first { $0.name == view.table.rawValue }.flatMap(view.relation)
    }
  }

  public func changeRule(of relation: Relation) -> ChangeRule<CaptureEvent> {
    guard let view = BangumiView.all.first(where: { $0.name == relation.name }) else {
      preconditionFailure("\(relation.name) is a view of the catalogue")
    }
    return ChangeRule(group: relation.key, filters: view.filters.filter { relation.column($0) != nil }) {
      event, position, _ throws(DatabaseError) in
      try projection.changedRows(
        of: view.table.rawValue, by: event, at: position, columns: [view.id.rawValue])
    }
  }
}

extension TimelineDomain: PublishedProjection {
  public func views(reading tables: TableReader) async throws(DatabaseError) -> [Relation] { [Self.entries] }

  private static let entries = Relation(
    view: "entries", key: ["id"], from: "chii_timeline", summary: "The entries of all users.",
    [
      .integer("id", of: "tml_id", "The ID of the entry."),
      .integer("user_id", of: "tml_uid", "The user who acted."),
      .integer("category", of: "tml_cat", "Bangumi's code of the category."),
      .integer("type", of: "tml_type", "Bangumi's code of the action within the category."),
      .text("related", of: "tml_related", "The ID of the subject or other item, or empty."),
      .text("memo", of: "tml_memo", "The details as JSON, or the text of a post."),
      .integer("is_batch", of: "tml_batch", "1 if several actions were merged."),
      .integer("source", of: "tml_source", "Bangumi's code of the client."),
      .time("created", of: "tml_dateline * 1000", "The time of the first action."),
    ])

  public func changeRule(of view: Relation) -> ChangeRule<TimelineEvent> {
    ChangeRule(group: ["id"], filters: ["user_id"]) { event, _, _ in
      switch event {
      case .added(let entry): [[entry.id.sqlValue]]
      case .merged(let merge): [[merge.id.sqlValue]]
      case .processed: []
      }
    }
  }
}

/// The public part of one of Bangumi's tables. Only listed columns are published, since a source may have further ones with secrets.
private struct BangumiView {
  let name: String
  let table: BangumiTable
  let id: NumberColumn
  /// Rows in which this column is not 0 are left out.
  var hiddenBy: NumberColumn?
  var filters: [String] = []
  var numbers: KeyValuePairs<String, NumberColumn> = [:]
  var texts: KeyValuePairs<String, TextColumn> = [:]
  /// Columns with seconds since 1970.
  var times: KeyValuePairs<String, NumberColumn> = [:]

  static let all =
    [
      BangumiView(
        name: "subjects", table: .chii_subjects, id: .subject_id,
        numbers: [
          "type": .subject_type_id, "platform": .subject_platform, "is_nsfw": .subject_nsfw,
          "ban": .subject_ban,
          "episodes": .field_eps, "volumes": .field_volumes,
        ],
        texts: [
          "name": .subject_name, "name_cn": .subject_name_cn, "summary": .field_summary,
          "infobox": .field_infobox,
          "image": .subject_image,
        ]),
      BangumiView(
        name: "episodes", table: .chii_episodes, id: .ep_id, hiddenBy: .ep_ban, filters: ["subject_id"],
        numbers: ["subject_id": .ep_subject_id, "type": .ep_type, "disc": .ep_disc, "sort": .ep_sort],
        texts: [
          "name": .ep_name, "name_cn": .ep_name_cn, "duration": .ep_duration, "airdate": .ep_airdate,
          "summary": .ep_desc,
        ]),
      BangumiView(
        name: "users", table: .chii_members, id: .uid,
        texts: ["username": .username, "nickname": .nickname, "avatar": .avatar, "sign": .sign]),
      BangumiView(
        name: "collections", table: .chii_subject_interests, id: .interest_id, hiddenBy: .interest_private,
        filters: ["user_id", "subject_id"],
        numbers: [
          "user_id": .interest_uid, "subject_id": .interest_subject_id, "type": .interest_type,
          "rating": .interest_rate,
          "episodes": .interest_ep_status, "volumes": .interest_vol_status,
        ], texts: ["comment": .interest_comment, "tags": .interest_tag],
        times: ["updated": .interest_lasttouch]),
    ]
    + MonoKind.allCases.map { kind in
      let columns = kind.columns
      return BangumiView(
        name: "\(kind.rawValue)s", table: kind.table, id: columns.id,
        numbers: [
          "type": columns.type, "is_nsfw": columns.nsfw, "ban": columns.ban, "redirect": columns.redirect,
        ],
        texts: [
          "name": columns.name, "summary": columns.summary, "infobox": columns.infobox,
          "image": columns.image,
        ])
    }

  /// The view with the columns that the source has, in their types there; nil without the columns that select its rows.
  func relation(on mirror: Relation) -> Relation? {
    func isInteger(_ column: NumberColumn) -> Bool { mirror.column(column.rawValue)?.type == .integer }
    guard isInteger(id), hiddenBy.map(isInteger) ?? true else { return nil }
    var columns = [ViewColumn.integer("id", of: id.rawValue, "Bangumi's \(id.rawValue).")]
    for (name, source) in numbers.map({ ($0, $1.rawValue) }) + texts.map({ ($0, $1.rawValue) }) {
      guard let stored = mirror.column(source) else { continue }
      columns.append(ViewColumn(name, stored.type, "Bangumi's \(source).") { _ in source }.nullable)
    }
    for (name, source) in times where isInteger(source) {
      columns.append(.time(name, of: "\(source.rawValue) * 1000", "Bangumi's \(source.rawValue).").nullable)
    }
    var view = Relation(
      view: name, key: ["id"], from: table.rawValue + (hiddenBy.map { " WHERE \($0.rawValue) = 0" } ?? ""),
      summary: "The public part of \(table.rawValue).", columns)
    view.hidesRows = hiddenBy != nil
    return view
  }
}
