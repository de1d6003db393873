import Core
import Crypto

/// The clients that may use the event log over the network, and their grants. gRPC and the Kafka protocol find a client's `Rights`
/// here, and those decide on each of its requests.
public struct LogAccess: Sendable {
  /// The permissions of a client; each includes the previous ones.
  public enum Permission: String, CaseIterable, Comparable, Sendable {
    case none
    /// Read topics, records and positions, and consume in groups.
    case read
    /// Append records, use transactions and commit positions.
    case append
    /// Create, change and delete topics.
    case manage
    /// Read and write the reserved topics too. Only nodes that follow this one need this.
    case node

    public static func < (left: Self, right: Self) -> Bool { left.rank < right.rank }

    private var rank: Int {
      switch self {
      case .none: 0
      case .read: 1
      case .append: 2
      case .manage: 3
      case .node: 4
      }
    }
  }

  /// A permission for clients with a token or a certificate.
  ///
  /// In its lists, a name that ends in `*` stands for all names that begin like it.
  public struct Grant: Sendable {
    /// Empty for anonymous clients.
    public var name: String
    public var permission: Permission
    /// The topics to which the permission is limited; nil for all that are not reserved.
    public var topics: [String]?
    /// The consumer groups, and the consumers with positions, that the client may use; nil for all that are not another client's.
    public var groups: [String]?
    /// The transactional IDs that the client may use; nil for all that are not another client's.
    public var transactionalIDs: [String]?
    /// The subject of a client's certificate, one of its host names or one of its URIs.
    public var certificate: String?
    /// The user in tokens of an identity provider.
    public var subject: String?
    fileprivate let digest: Digest<SHA256>?

    public init(_ permission: Permission, name: String, token: String? = nil) {
      self.name = name
      self.permission = permission
      digest = token.map { LogAccess.digest($0) }
    }
  }

  /// The permission of clients without a token.
  public var anonymous = Permission.none
  /// Like `Grant.topics`, for clients without a token.
  public var anonymousTopics: [String]?
  public var reserved = ReservedNames()
  /// False on a port that following nodes do not use. There, not even the permission `node` changes a reserved topic.
  public var servesNodes = true
  /// Shared by all ports of a node.
  public var owners = ResourceOwners()
  private(set) var grants: [Grant] = []

  /// Denies all calls.
  public init() {}

  /// True if all calls are denied.
  public var isClosed: Bool { anonymous == .none && grants.isEmpty }

  public mutating func add(_ grant: Grant) { grants.append(grant) }

  public mutating func grant(_ permission: Permission, to name: String, token: String) {
    add(Grant(permission, name: name, token: token))
  }

  /// The rights of clients without a token.
  public var anonymousRights: Rights { Rights(nil, in: self) }

  /// The rights of a token; nil if it is unknown.
  public func rights(ofToken token: String) -> Rights? {
    let digest = Self.digest(token)
    // All grants are compared, so that the duration reveals nothing about the tokens.
    var found: Grant?
    for grant in grants where grant.digest == digest { found = grant }
    return found.map { Rights($0, in: self) }
  }

  /// The rights of a certificate with these names; nil if there is no grant for it.
  public func rights(ofCertificate names: [String]) -> Rights? {
    grants.first { $0.certificate.map { names.contains($0) } ?? false }.map { Rights($0, in: self) }
  }

  /// The rights of a user of an identity provider; nil if there is no grant for it.
  public func rights(ofSubject subject: String) -> Rights? {
    grants.first { $0.subject == subject }.map { Rights($0, in: self) }
  }

  fileprivate static func digest(_ token: String) -> Digest<SHA256> { SHA256.hash(ByteBuffer(token)) }
}

/// The topics and positions that belong to the node itself.
public struct ReservedNames: Sendable {
  /// Topics that only the node writes. They hold credentials and private data, so a grant must have their full name to read them.
  public var topics: Set<String> = []
  /// The beginnings of the names of further such topics. A grant may name these with a pattern.
  public var topicPrefixes: [String] = []
  /// Topics in which the node keeps the state of its clients. They are read like any other, and no client changes them.
  public var internalTopics: Set<String> = [TopicName.metadata.text]
  /// The beginnings of the names under which the node stores its own positions.
  public var consumerPrefixes: [String] = []
  /// Topics with the positions of bridges, also of those that other nodes run. Appending needs `manage`, or a grant with the full name.
  public var positionTopics: Set<String> = []

  /// The IDs of the node's own producers. The range is so small that the random IDs of earlier versions are not in it.
  public static let producerIDs: Range<Int64> = 0x7a00_0000_0000_0000..<0x7a00_0100_0000_0000

  public init() {}

  /// True if the topic is one of `topics`, or has one of `topicPrefixes`.
  public func contains(topic: String) -> Bool {
    topics.contains(topic) || topicPrefixes.contains { topic.hasPrefix($0) }
  }

  /// The settings that a new topic starts from. The node's own topics ignore `defaults`, since a default retention would delete
  /// their events.
  public func settings(ofNew topic: TopicName, defaults: TopicSettings) -> TopicSettings {
    contains(topic: topic.text) || internalTopics.contains(topic.text) ? TopicSettings() : defaults
  }
}
