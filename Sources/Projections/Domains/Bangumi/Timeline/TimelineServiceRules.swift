import Core

/// The rules of the older gRPC service: an action is merged only with the user's latest entry, and memos are in PHP's serialization.
public struct TimelineServiceRules: Sendable {
  private static let subjectWindowSeconds: Int64 = 600
  private static let progressWindowSeconds: Int64 = 900
  /// The number of actions from the API.
  private static let apiSource: Int64 = 5

  private let action: TimelineAction
  private let category: Int64
  private let type: Int64
  private let subject: Int64
  private let memo: PHPValue

  /// - Parameter action: about a collected subject, an episode or progress.
  public init(_ action: TimelineAction) throws(TimelineRules.Failure) {
    self.action = action
    switch action.kind {
    case .subject(let id, let subjectType, let collection, let collectionID, let rate, let comment):
      category = 3
      subject = id
      type = try TimelineRules.collectionType(collection, subjectType: subjectType)
      memo = .array([
        PHPValue.Member(.text("collect_comment"), .text(HTMLText.escape(comment, apostrophe: "&#x27;"))),
        PHPValue.Member(.text("collect_rate"), .integer(rate)),
        PHPValue.Member(.text("subject_id"), .text("\(id)")),
        PHPValue.Member(.text("collect_id"), .integer(collectionID)),
      ])
    case .episode(let subject, let subjectType, let id, let status):
      category = 4
      type = status
      self.subject = subject
      memo = Self.progress(subject, subjectType, episode: id)
    case .progress(
      let subject, let subjectType, let episodes, let volumes, let episodesUpdate, let volumesUpdate):
      category = 4
      type = 0
      self.subject = subject
      func total(_ number: Int64) -> PHPValue { .text(number == 0 ? "??" : "\(number)") }
      memo = Self.progress(
        subject, subjectType, volumes: (volumesUpdate, total(volumes)),
        episodes: (episodesUpdate, total(episodes)))
    default: throw .invalid("the service has no such action")
    }
  }

  private static func progress(
    _ subject: Int64, _ subjectType: Int64, volumes: (update: Int64?, total: PHPValue) = (nil, .null),
    episodes: (update: Int64?, total: PHPValue) = (nil, .null), episode: Int64? = nil
  ) -> PHPValue {
    func number(_ value: Int64?) -> PHPValue { value.map { .integer($0) } ?? .null }
    return .array([
      PHPValue.Member(.text("vols_update"), number(volumes.update)),
      PHPValue.Member(.text("vols_total"), volumes.total),
      PHPValue.Member(.text("eps_update"), number(episodes.update)),
      PHPValue.Member(.text("eps_total"), episodes.total),
      PHPValue.Member(.text("subject_id"), .text("\(subject)")),
      PHPValue.Member(.text("subject_type_id"), .text("\(subjectType)")),
      PHPValue.Member(.text("ep_id"), number(episode)),
    ])
  }

  // MARK: Merging

  /// - Parameter latest: the user's latest entry of any kind.
  public func change(after latest: TimelineEntry?) -> TimelineRules.Change {
    let window = category == 3 ? Self.subjectWindowSeconds : Self.progressWindowSeconds
    guard let latest, latest.createdAt >= action.createdAt - window, latest.category == category,
      latest.type == type
    else { return insertion }
    if category == 3 { return merged(with: latest) }
    guard !latest.isBatch, latest.related == "\(subject)" else { return insertion }
    return .update(memo: memo.serialized, source: Self.apiSource, isBatch: false)
  }

  private var insertion: TimelineRules.Change {
    .insert(
      TimelineEntry(
        user: action.user, category: category, type: type, related: "\(subject)", memo: memo.serialized,
        source: Self.apiSource, createdAt: action.createdAt))
  }

  private func merged(with latest: TimelineEntry) -> TimelineRules.Change {
    guard !latest.isFull, let old = try? PHPValue(stored: latest.memo), case .array(var items) = old else {
      return insertion
    }
    if !latest.isBatch {
      if old["subject_id"]?.number == subject {
        let changed = PHPValue.array(
          items.map { member in
            let isRewritten = member.key == .text("collect_comment") || member.key == .text("collect_rate")
            guard isRewritten, case .text(let name) = member.key, let value = memo[name] else {
              return member
            }
            return PHPValue.Member(member.key, value)
          })
        return changed == old
          ? .none : .update(memo: changed.serialized, source: latest.source, isBatch: false)
      }
      guard let id = old["subject_id"]?.number ?? Int64(latest.related) else { return insertion }
      items = [PHPValue.Member(.integer(id), old)]
    }
    let item = PHPValue.Member(.integer(subject), memo)
    if let index = items.firstIndex(where: { $0.key == item.key }) {
      items[index] = item
    } else {
      items.append(item)
    }
    return .update(memo: PHPValue.array(items).serialized, source: latest.source, isBatch: true)
  }
}
