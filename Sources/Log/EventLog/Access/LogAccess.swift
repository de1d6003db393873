/// The access rules of one port for clients of the event log. gRPC, the Kafka protocol and the admin API look
/// up a client's `Rights` here, and the rights authorize each of the client's requests.
public struct LogAccess: Sendable {
  /// The permissions of a client; each permission includes the ones before it. On the file system, `append`
  /// allows changes, and `manage` allows acting as any user and administering the file system.
  public enum Permission: String, CaseIterable, Comparable, Sendable {
    case none
    /// Report the volumes of a volume server, and nothing else. As an exception, only `manage` and `node` include it.
    case report
    /// See the names, settings and numbers of topics, groups and the node, but no records.
    case observe
    /// Read topics, records and positions, and consume in groups.
    case read
    /// Append records, use transactions and commit positions.
    case append
    /// Create, change and delete topics.
    case manage
    /// Read the reserved topics too, and administer the private data of domains.
    case node

    public static func < (left: Self, right: Self) -> Bool { left.rank < right.rank }

    public func includes(_ other: Self) -> Bool {
      self == other || self >= (other == .report ? .manage : other)
    }

    private var rank: Int {
      switch self {
      case .none: 0
      case .report: 1
      case .observe: 2
      case .read: 3
      case .append: 4
      case .manage: 5
      case .node: 6
      }
    }
  }

  /// The permission of clients without a token.
  public var anonymous = Permission.none
  /// Like `Principal.topics`, for clients without a token.
  public var anonymousTopics: [String]?
  /// Like `Principal.projections`, for clients without a token.
  public var anonymousProjections = ProjectionGrants()
  /// Returns the source topics of a change topic, as `EventLog.changeSources(of:)` does.
  public var changeSources: @Sendable (_ topic: String) -> [String]? = { _ in nil }
  public var reserved = ReservedNames()
  /// The owners of groups, transactional IDs and producer IDs, shared by all ports of a node.
  public var owners = ResourceOwners()
  /// The table of principals, shared by all ports of a node.
  public var principals = PrincipalTable()

  /// Creates rules that deny all requests.
  public init() {}

  /// True if all requests are denied at present.
  public var isClosed: Bool { anonymous < .observe && !principals.hasClients }

  /// Adds a principal as if the configuration defined it.
  public mutating func add(_ principal: Principal) {
    principals.replace(
      .configuration, with: principals.all.filter { $0.source == .configuration } + [principal])
  }

  public mutating func grant(_ permission: Permission, to name: String, token: String) {
    add(Principal(permission, name: name, token: token))
  }

  /// The rights of clients without a token.
  public var anonymousRights: Rights { Rights(nil, in: self) }

  /// The rights of a client that has authenticated as this principal.
  public func rights(of entry: PrincipalTable.Entry) -> Rights { Rights(entry, in: self) }

  /// The rights of a token; nil if the token is unknown.
  public func rights(ofToken token: String) -> Rights? {
    principals.client(withToken: token).map(rights(of:))
  }

  /// The rights of a certificate with these names; nil if no principal matches any of the names.
  public func rights(ofCertificate names: [String]) -> Rights? {
    if names.isEmpty { return nil }
    return principals.clients.first { Self.isAmong(names, $0.principal.certificate) }.map(rights(of:))
  }

  /// The rights of a user of an identity provider; nil if the user has no principal of their own.
  public func rights(ofSubject subject: String) -> Rights? {
    principals.client(withSubject: subject).map(rights(of:))
  }

  /// The rights of a user of an identity provider on the port of the tables, which also admits all users of a provider.
  public func rightsOnTables(ofSubject subject: String) -> Rights? {
    let own = principals.client(withSubject: subject)
    let groups = principals.groups(ofSubject: subject)
    // The subject becomes a value in events and rows.
    guard subject.utf8.count <= Self.subjectBytesMaximum, subject.utf8.allSatisfy({ $0 >= 0x20 }),
      let group = groups.first
    else { return own.map(rights(of:)) }
    return Rights(own ?? group, as: Rights.Member(subject: subject, groups: groups), in: self)
  }

  private static let subjectBytesMaximum = 1000

  /// Compares names byte by byte, as their issuers do. Swift's string comparison would treat the Kelvin sign
  /// as equal to the letter K.
  private static func isAmong(_ names: [String], _ name: String?) -> Bool {
    guard let name else { return false }
    return names.contains { $0.utf8.elementsEqual(name.utf8) }
  }
}

/// The topics and positions that belong to the node itself.
public struct ReservedNames: Sendable {
  /// Topics that only the node writes. They hold credentials and private data, so a principal must list a
  /// topic by its full name to read it.
  public var topics: Set<String> = []
  /// Name prefixes of further topics that only the node writes. A principal may list these topics with a
  /// pattern.
  public var topicPrefixes: [String] = []
  /// Topics in which the node keeps the state of its clients. Clients read them like any other topic, but
  /// cannot change them.
  public var internalTopics: Set<String> = [TopicName.metadata.text]
  /// The prefixes of the consumer names under which the node stores its own positions.
  public var consumerPrefixes: [String] = []
  /// Topics whose records act for other users, such as the positions of bridges. Appending needs `manage`, or
  /// the topic's full name in `Principal.topics`.
  public var restrictedTopics: Set<String> = []

  /// The IDs of the node's own producers.
  public static let producerIDs: Range<Int64> = 0x7a00_0000_0000_0000..<0x7a00_0100_0000_0000

  public init() {}

  /// True if the topic is one of `topics`, or has one of `topicPrefixes`.
  public func contains(topic: String) -> Bool {
    topics.contains(topic) || topicPrefixes.contains { topic.hasPrefix($0) }
  }

  /// True for the topics of the node's own events, and for the topics in which the node keeps the state of
  /// its clients.
  public func isWrittenByNode(_ topic: TopicName) -> Bool {
    contains(topic: topic.text) || internalTopics.contains(topic.text)
  }

  public func isSystem(_ topic: TopicName) -> Bool { topic.isInternal || isWrittenByNode(topic) }

  /// The settings that a new topic starts from. The node's own topics ignore `defaults`, since a default retention would delete
  /// their events.
  public func settings(ofNew topic: TopicName, defaults: TopicSettings) -> TopicSettings {
    isWrittenByNode(topic) ? TopicSettings() : defaults
  }
}
