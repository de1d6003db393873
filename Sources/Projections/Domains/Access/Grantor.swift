public import EventLog

/// The caller that adds, changes or revokes a principal. Nobody can grant more than they have, or revoke a principal that has more.
public struct Grantor: Sendable {
  /// The name that events record.
  public let name: String
  /// Nil for the owner of the data directory, who could change its files anyway.
  private let own: Principal?
  private let reserved: ReservedNames

  public init(owner name: String) {
    self.name = name
    own = nil
    reserved = ReservedNames()
  }

  public init(_ principal: Principal, reserved: ReservedNames) {
    name = principal.name
    own = principal
    self.reserved = reserved
  }

  /// Describes something that `other` has and the grantor lacks; nil if there is nothing.
  func excess(of other: Principal) -> String? {
    guard let own else { return nil }
    let needed = max(.manage, other.permission)
    if own.permission < needed { return "the right \(needed.rawValue)" }
    if let files = other.files, let excess = Self.excess(of: files, over: own.files) { return excess }
    for (key, right) in other.projections.rights.sorted(by: { $0.key < $1.key })
    where own.permission < .node || !own.isOperator {
      let (projection, member) = ProjectionGrants.parts(of: key)
      // A grant stays with the name, whose next revision may read any topic.
      if right == .append && !own.isOperator {
        return "the right manage on all topics, which is needed to grant append"
      }
      // A query may choose rows by its caller's name, and the grantor chooses that name.
      let (needed, table) = right.includes(.tables) ? (right, member) : (.tables, nil)
      if !own.projections.allow(needed, on: projection, member: table) {
        return "the right \(needed.rawValue) on \(table == nil ? projection : key)"
      }
    }
    if other.permission == .none { return nil }
    if let topic = (other.topics ?? ["*"]).first(where: { !mayGrant(topic: $0, own) }) {
      return topic == "*" ? "a right on all topics" : "a right on the topic \(topic)"
    }
    let names = [
      ("groups", own.groups, other.groups),
      ("transactional IDs", own.transactionalIDs, other.transactionalIDs),
    ]
    for (kind, ownList, list) in names {
      if let ownList {
        if !(list ?? ["*"]).allSatisfy(ownList.includes) { return "\(kind) beyond those in your own list" }
      } else if list != nil && !own.isOperator {
        // A list takes its names away from the users that have them now.
        return "the right manage on all topics, which is needed to list \(kind)"
      }
    }
    return nil
  }

  /// The topics of `other` that the grantor could grant even if they were reserved. The configuration can reserve them later.
  func vouchedTopics(of other: Principal, among stored: [StoredPrincipal]) -> [String] {
    let topics = other.topics ?? []
    guard let own, own.permission < .node else { return topics }
    // A grantor of the log passes on only what was vouched for in its own grant.
    let named =
      own.source == .log ? stored.first { $0.principal.name == own.name }?.vouchedTopics : own.topics
    return topics.filter((named ?? []).filter { $0 != "*" }.includes)
  }

  private func mayGrant(topic pattern: String, _ own: Principal) -> Bool {
    let topics = own.topics ?? ["*"]
    guard topics.includes(pattern) else { return false }
    if own.permission == .node || !reserved.isOpened(by: pattern) { return true }
    // Naming a reserved topic opens it, so the grantor's own list must name it too.
    if reserved.topics.contains(pattern) { return topics.contains(pattern) }
    return topics.filter { $0 != "*" }.includes(pattern)
  }

  private static func excess(of files: Principal.Files, over own: Principal.Files?) -> String? {
    guard let own, own.permission >= files.permission else {
      return "the right \(files.permission.rawValue) on files"
    }
    let isSameUser =
      files.user == own.user && Set(files.groups + [files.group]).isSubset(of: own.groups + [own.group])
    return isSameUser || own.permission >= .manage
      ? nil : "the right manage on files, which is needed for other users and groups than your own"
  }
}

extension ReservedNames {
  /// True if this entry in a list of topics opens a reserved topic.
  func isOpened(by pattern: String) -> Bool {
    if pattern == "*" { return false }
    return topics.contains(pattern)
      || topicPrefixes.contains {
        pattern.stem.hasPrefix($0) || pattern.hasSuffix("*") && $0.hasPrefix(pattern.stem)
      }
  }
}

extension String {
  /// The beginning of all names that a pattern stands for.
  fileprivate var stem: String { hasSuffix("*") ? String(dropLast()) : self }
}

extension [String] {
  /// True if one of the patterns stands for all names that `pattern` stands for.
  fileprivate func includes(_ pattern: String) -> Bool {
    contains { $0.hasSuffix("*") ? pattern.stem.hasPrefix($0.stem) : $0 == pattern }
  }
}
