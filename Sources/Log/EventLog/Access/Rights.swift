/// The object of a client's request.
public enum LogResource: Hashable, Sendable, CustomStringConvertible {
  /// The node as a whole, for requests that name nothing else.
  case cluster
  case topic(String)
  case group(String)
  case transactionalID(String)
  /// The positions of a consumer in the partitions of a topic.
  case position(consumer: String, topic: String)

  /// The resource's name in messages, which is also the key under which its owner is stored on disk.
  public var description: String {
    switch self {
    case .cluster: "cluster"
    case .topic(let name): "topic \(name)"
    case .group(let id): "group \(id)"
    case .transactionalID(let id): "transactional ID \(id)"
    case .position(let consumer, let topic): "position of \(consumer) in \(topic)"
    }
  }
}

/// The action of a client's request on a resource.
public enum LogOperation: Sendable {
  /// Look at settings, offsets or members.
  case describe
  /// Read records; join a group and commit its offsets.
  case read
  /// Append records; run transactions; move or remove a position.
  case append
  /// Create, change or delete a topic; delete a group or its offsets.
  case manage

  public var permission: LogAccess.Permission {
    switch self {
    case .describe: .observe
    case .read: .read
    case .append: .append
    case .manage: .manage
    }
  }
}

/// A request that a client may not make.
public struct AccessDenial: Error, Hashable, Sendable, CustomStringConvertible {
  public enum Reason: Hashable, Sendable {
    case lacks(LogAccess.Permission)
    /// The principal has a list for this kind of resource, and the resource is not on the list.
    case notListed
    /// The topic is reserved, and the principal does not name it.
    case closedTopic
    /// The topic is the change topic of a table that the principal may not read.
    case closedTable
    /// The request would change a topic or a position of the node itself.
    case reserved
    /// Another principal lists the resource, or has used it first.
    case otherOwner
    /// The group, transaction or position involves topics that the principal does not cover.
    case otherTopics
    /// The principal was revoked after the client had signed in.
    case revoked
    /// The resource may belong to another user, but the owners cannot be read now. The client should try
    /// again.
    case ownersUnknown
  }

  /// The name of the principal; nil for anonymous clients.
  public let user: String?
  public let resource: LogResource
  public let reason: Reason
  /// True if the principal was added with `varve access add`, so that no key of the configuration describes it.
  let isInLog: Bool

  public var description: String {
    let list =
      switch resource {
      case .cluster, .topic: "topics"
      case .group, .position: "groups"
      case .transactionalID: "transactional_ids"
      }
    let setting =
      user.map { isInLog ? "the \(list) of the principal \($0)" : "access.tokens.\($0).\(list)" }
      ?? "access.anonymous_topics"
    return switch reason {
    case .lacks(let permission):
      "\(user ?? "a client without a token") lacks the permission \(permission.rawValue) on \(resource)"
    case .notListed: "\(resource) is not listed in \(setting)"
    case .closedTopic: "\(resource) is reserved for the node; to read it, name it in \(setting)"
    case .closedTable:
      "\(resource) has the changes of a table; reading it needs the right tables on its projection"
    case .reserved: "\(resource) is reserved for the node, and clients cannot create, change or delete it"
    case .otherOwner:
      "\(resource) belongs to another user; to share it, list it under \(list) \(isInLog ? "for each principal that uses it" : "in each user's entry of access.tokens")"
    case .revoked: "the access of \(user ?? "the client") has been revoked"
    case .otherTopics: "\(resource) involves topics that the user may not read"
    case .ownersUnknown: "the owner of \(resource) cannot be read now: see the health of the node"
    }
  }
}

/// The reason why a client may not use the producer ID of a batch.
public enum ProducerDenial: Hashable, Sendable, CustomStringConvertible {
  case transactional
  case otherOwner
  /// The owners of producer IDs cannot be read now. The client should try again.
  case ownersUnknown

  public var description: String {
    switch self {
    case .transactional:
      "the producer ID belongs to a transactional ID, and is only valid in its transactions"
    case .otherOwner: "the producer ID belongs to another user; start a producer with a new ID"
    case .ownersUnknown: "the owner of the producer ID cannot be read now: see the health of the node"
    }
  }
}

extension LogAccess {
  /// The authorizer of one client. It allows what the client's principal may do, and what anonymous clients may do.
  ///
  /// It is a class, because a request passes its rights on many times, and a copy would retain each list in them.
  public final class Rights: Sendable {
    /// A user of a provider, with the principals that stand for all users of that provider. The user has the rights of all.
    struct Member {
      let subject: String
      let groups: [PrincipalTable.Entry]

      func isAdmitted(to projection: String) -> Bool {
        groups.contains { $0.principal.projections.names(projection) }
      }
    }

    private let access: LogAccess
    private let anonymous: Principal
    private let entry: PrincipalTable.Entry?
    private let member: Member?
    private let hasExpired: (@Sendable () -> Bool)?

    init(
      _ entry: PrincipalTable.Entry?, as member: Member? = nil, in access: LogAccess,
      until hasExpired: (@Sendable () -> Bool)? = nil
    ) {
      self.hasExpired = hasExpired
      self.access = access
      self.entry = entry
      self.member = member
      var anonymous = Principal(access.anonymous, name: "")
      anonymous.topics = access.anonymousTopics
      anonymous.projections = access.anonymousProjections
      self.anonymous = anonymous
    }

    /// The name of the principal, or the subject of a user who has no principal of their own; nil for anonymous clients.
    public var name: String? { entry === member?.groups.first ? member?.subject : principal?.name }

    /// The name by which the rules of a projection know the client.
    ///
    /// If the projection admits all users of the client's provider, the name is the subject, so that a user stays the same person
    /// when they get further rights. Only a principal with its own grant to append there is known by its own name.
    public func name(in projection: String) -> String? { isUser(of: projection) ? member?.subject : name }

    /// True if the projection admits all users of the client's provider, and the client has no grant of its own to append there.
    public func isUser(of projection: String) -> Bool {
      guard member?.isAdmitted(to: projection) == true, let principal else { return false }
      return principal.isEveryUser || !principal.projections.allow(.append, on: projection)
    }

    /// True if a change in the log can change these rights.
    public var dependsOnLog: Bool { hasEntry { $0.principal.source == .log } }

    /// The client's principal; nil for anonymous clients.
    public var principal: Principal? { entry?.principal }

    public var onlyObserves: Bool { entry?.principal.permission ?? anonymous.permission == .observe }

    /// True once the principal has been revoked, or the client's token has expired. All requests are then denied, and connections and streams should end.
    public var isRevoked: Bool {
      hasEntry(where: \.isRevoked) || hasExpired?() == true
    }

    private func hasEntry(where condition: (PrincipalTable.Entry) -> Bool) -> Bool {
      entry.map(condition) == true || member?.groups.contains(where: condition) == true
    }

    /// Returns a copy of these rights that counts as revoked once `hasExpired` returns true.
    public func until(_ hasExpired: @escaping @Sendable () -> Bool) -> Rights {
      Rights(entry, as: member, in: access, until: hasExpired)
    }

    /// The name under which the client owns resources and memory. It is empty for anonymous clients, and nil
    /// if the node has no principals, because all clients are then the same user.
    public var account: String? {
      name ?? (access.principals.hasClients || access.owners.lacks(.principals) ? anonymous.name : nil)
    }

    /// The reason why a request is denied; nil if the request is allowed.
    ///
    /// - Parameter topics: returns the topics on which a group has offsets, or to which a transaction has written.
    public func denial(
      of operation: LogOperation, on resource: LogResource, topics: () -> Set<String> = { [] }
    ) -> AccessDenial? {
      if isRevoked { return denial(.revoked, on: resource) }
      // The client's principal and the anonymous principal are checked separately: the topics of one must
      // never combine with the permission of the other.
      guard let reason = refusal(operation, resource, entry?.principal.onLog ?? anonymous, topics),
        let other = entry == nil ? reason : refusal(operation, resource, anonymous, topics)
      else { return nil }
      return denial(other == .ownersUnknown ? other : reason, on: resource)
    }

    private func denial(_ reason: AccessDenial.Reason, on resource: LogResource) -> AccessDenial {
      AccessDenial(user: name, resource: resource, reason: reason, isInLog: entry?.principal.source == .log)
    }

    public func allows(_ operation: LogOperation, on resource: LogResource) -> Bool {
      denial(of: operation, on: resource) == nil
    }

    /// True if the client has a right on a projection, either by name or because it may read all that the projection reads.
    ///
    /// - Parameters:
    ///   - member: a table or a query; nil for all tables and queries.
    ///   - inheriting: false to leave out the rights of anonymous clients.
    public func allows(
      _ right: ProjectionRight, onProjection projection: String, member: String? = nil,
      from topics: [TopicName], inheriting: Bool = true
    ) -> Bool {
      func allows(_ principal: Principal) -> Bool {
        principal.projections.allow(right, on: projection, member: member)
          || principal.permission >= right.permission && mayRead(all: topics.map(\.text), principal)
            && (right != .append
              || topics.allSatisfy { refusal(.append, .topic($0.text), principal) { [] } == nil })
      }
      let isAllowed = hasEntry { allows($0.principal) }
      return !isRevoked && (isAllowed || inheriting && allows(anonymous))
    }

    /// The client's name, if the rules of a projection may trust it. The manager of a single topic can add a
    /// principal of any name, which has rights on that topic and the rights of anonymous clients. Such rights
    /// therefore do not vouch for a name.
    public func caller(of projection: String) -> String? {
      guard let principal else { return nil }
      let isVouched =
        principal.projections.allow(.append, on: projection)
        || member?.isAdmitted(to: projection) == true
        || principal.permission >= .append && principal.hasAllTopics
      return isVouched ? name(in: projection) : nil
    }

    /// Makes the client the owner of a group, a transactional ID or a position that it begins to use, unless
    /// the resource has another owner.
    public func claim(_ resource: LogResource) async {
      guard let account, access.owners.areKnown, owner(of: resource) ?? account == account else { return }
      await access.owners.record(account, asOwnerOfKey: resource.description)
    }

    /// Makes the client the owner of a producer ID that the node gives to it.
    public func assign(producerID: Int64) async {
      guard let account else { return }
      await access.owners.record(account, asOwnerOfKey: ResourceOwners.key(ofProducer: producerID))
    }

    /// Makes the client the owner of the producer ID of a batch outside transactions, or returns the reason why it may not use the ID.
    ///
    /// Every reader sees the ID in a producer's batches. Another client that appends with the ID can fence
    /// the producer, or use up the producer's next sequence number, so that the producer's next batch is
    /// acknowledged as a duplicate and never stored.
    public func claim(producerID: Int64, in topic: TopicName) async -> ProducerDenial? {
      if ReservedNames.producerIDs.contains(producerID) { return .otherOwner }
      guard let account else { return nil }
      if access.owners.isTransactional(producerID) { return .transactional }
      let assigned = ResourceOwners.key(ofProducer: producerID)
      let key =
        owner(ofKey: assigned) == nil ? ResourceOwners.key(ofProducer: producerID, in: topic) : assigned
      let user = owner(ofKey: key)
      // The IDs that the node has assigned since its start are known in any case, so new producers work.
      if user == nil && (lacksOwners || access.owners.lacks(.transactions)) { return .ownersUnknown }
      if let user, user != account {
        // Every user may do what anonymous clients may do.
        return user == anonymous.name ? nil : .otherOwner
      }
      await access.owners.record(account, asOwnerOfKey: key)
      return nil
    }

    // MARK: Rules

    private func refusal(
      _ operation: LogOperation, _ resource: LogResource, _ principal: Principal, _ topics: () -> Set<String>
    ) -> AccessDenial.Reason? {
      let isChange = operation.permission > .read
      var needed = operation.permission
      switch resource {
      case .topic(let name) where access.changeSources(name) != nil:
        return isChange ? .reserved : refusal(operation, topic: name, principal)
      case .topic(let name) where isChange:
        if access.reserved.internalTopics.contains(name) { return .reserved }
        if access.reserved.contains(topic: name) { return .reserved }
        if access.reserved.restrictedTopics.contains(name) && principal.topics?.contains(name) != true {
          needed = .manage
        }
      case .position(let consumer, let topic) where isChange:
        if access.reserved.consumerPrefixes.contains(where: { consumer.hasPrefix($0) }) {
          return .reserved
        }
        // A position holds back the cleanup of a topic, and all users depend on the internal topics.
        if access.reserved.internalTopics.contains(topic) { needed = .manage }
      case .group(let id) where isChange:
        // A consumer may delete its own group.
        if principal.groups?.covers(id) ?? (lacksOwners || owner(of: resource) == principal.name) {
          needed = .read
        }
      default: break
      }
      if principal.permission < needed { return .lacks(needed) }

      switch resource {
      case .cluster: return nil
      case .topic(let name): return refusal(operation, topic: name, principal)
      case .group(let id): return refusal(operation, resource, named: id, in: \.groups, principal, topics)
      case .transactionalID(let id):
        return refusal(operation, resource, named: id, in: \.transactionalIDs, principal, topics)
      case .position(let consumer, let topic):
        if refusal(.describe, topic: topic, principal) != nil { return .otherTopics }
        return refusal(operation, resource, named: consumer, in: \.groups, principal, topics)
      }
    }

    /// Checks the topic's name against the principal's list of topics and the reserved names.
    private func refusal(_ operation: LogOperation, topic: String, _ principal: Principal) -> AccessDenial
      .Reason?
    {
      if access.changeSources(topic) != nil {
        return operation == .describe && principal.isOperator || mayRead(all: [topic], principal)
          ? nil : .closedTable
      }
      guard access.reserved.contains(topic: topic), principal.permission < .node else {
        return principal.topics?.covers(topic) ?? true ? nil : .notListed
      }
      if operation == .describe && principal.isOperator { return nil }
      // A pattern such as `files*` is meant for the user's own topics, and must not open `files`.
      let isNamed =
        access.reserved.topics.contains(topic)
        ? principal.topics?.contains(topic) : principal.topics?.names(topic)
      return isNamed == true ? nil : .closedTopic
    }

    /// True if the principal may read all of the topics. A change topic is readable with a right on its
    /// table, or if all its sources are readable. The sources may be change topics themselves.
    private func mayRead(all topics: [String], _ principal: Principal) -> Bool {
      var pending = topics
      var visited = Set<String>()
      while let topic = pending.popLast() {
        guard let sources = access.changeSources(topic) else {
          if principal.permission < .read || refusal(.read, topic: topic, principal) != nil { return false }
          continue
        }
        let (projection, table) = ProjectionGrants.parts(
          of: String(topic.dropFirst(TopicName.changesPrefix.count)))
        if principal.projections.allow(.tables, on: projection, member: table) { continue }
        if sources.isEmpty { return false }
        if visited.insert(topic).inserted { pending += sources }
      }
      return !topics.isEmpty
    }

    /// The rules for the names that clients choose themselves: groups, consumers and transactional IDs.
    private func refusal(
      _ operation: LogOperation, _ resource: LogResource, named name: String,
      in list: KeyPath<Principal, [String]?>, _ principal: Principal, _ topics: () -> Set<String>
    ) -> AccessDenial.Reason? {
      if let listed = principal[keyPath: list] { return listed.covers(name) ? nil : .notListed }
      // Programs that monitor the lag of consumers describe all groups.
      if principal.isOperator || principal.hasAllTopics && operation == .describe { return nil }
      if lacksOwners { return .ownersUnknown }
      if owner(of: resource) ?? principal.name != principal.name { return .otherOwner }
      if access.principals.clients.contains(where: { $0.principal[keyPath: list]?.names(name) ?? false }) {
        return .otherOwner
      }
      // This check protects resources that have no known owner because they have been unused for a long time.
      if !principal.hasAllTopics
        && topics().contains(where: { refusal(operation, topic: $0, principal) != nil })
      {
        return .otherTopics
      }
      return nil
    }

    /// True while the owners of names matter and cannot be read.
    private var lacksOwners: Bool { !access.owners.areKnown && account != nil }

    /// The owner of a resource. Principals that no longer exist own nothing.
    private func owner(of resource: LogResource) -> String? { owner(ofKey: resource.description) }

    private func owner(ofKey key: String) -> String? {
      guard let user = access.owners.owner(ofKey: key) else { return nil }
      let exists =
        user == anonymous.name ? anonymous.permission > .none : access.principals.client(named: user) != nil
      return exists ? user : nil
    }
  }
}

extension Principal {
  fileprivate var hasAllTopics: Bool { topics?.contains("*") ?? true }

  /// True if the principal manages all topics, and therefore the groups, positions and transactions of all users.
  public var isOperator: Bool { permission >= .manage && hasAllTopics }

  public func mayReport(server: String) -> Bool {
    isOperator || permission == .report && (servers ?? [name]).covers(server)
  }
}

extension [String] {
  /// True if one of the patterns matches the name.
  fileprivate func covers(_ name: String) -> Bool { contains("*") || names(name) }

  /// True if one of the patterns matches the name, and is more than just `*`.
  fileprivate func names(_ name: String) -> Bool {
    contains { $0.hasSuffix("*") ? $0 != "*" && name.hasPrefix($0.dropLast()) : name == $0 }
  }
}
