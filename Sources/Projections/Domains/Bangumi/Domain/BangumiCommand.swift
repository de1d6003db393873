/// A command to Bangumi's domain. Callers check the access token and its scope before.
///
/// Commands and errors are `Codable`, so that a node can send them to another. The names of cases, labels and properties are part of
/// that encoding.
public enum BangumiCommand: Hashable, Codable, Sendable {
  /// Changes the user's collection of a subject, and creates it if it is missing.
  case collectSubject(subject: Int64, change: CollectionChange, by: Requester)
  /// Changes an existing collection.
  case changeCollection(subject: Int64, change: CollectionChange, by: Requester)
  /// Sets the state of several episodes of a collected subject; 0 removes it.
  case markEpisodes(episodes: [Int64], subject: Int64, state: Int64, by: Requester)
  case markEpisode(episode: Int64, state: Int64, by: Requester)
  case collectMono(kind: MonoKind, id: Int64, isCollected: Bool, by: Requester)

  case createIndex(title: String, description: String, by: Requester)
  /// Changes the title and the description of the user's own index. An empty one stays as it is.
  case editIndex(index: Int64, title: String, description: String, by: Requester)
  /// Adds a subject to the user's own index, or changes its order and comment.
  case putIndexSubject(index: Int64, subject: Int64, order: Int64, comment: String, by: Requester)
  case removeIndexSubject(index: Int64, subject: Int64, by: Requester)
  case collectIndex(index: Int64, isCollected: Bool, by: Requester)

  /// The states of an episode: none, planned, watched and dropped.
  public static let episodeStates: ClosedRange<Int64> = 0...3

  public var requester: Requester {
    switch self {
    case .collectSubject(_, _, let requester), .changeCollection(_, _, let requester),
      .markEpisodes(_, _, _, let requester), .markEpisode(_, _, let requester),
      .collectMono(_, _, _, let requester), .createIndex(_, _, let requester),
      .editIndex(_, _, _, let requester), .putIndexSubject(_, _, _, _, let requester),
      .removeIndexSubject(_, _, let requester), .collectIndex(_, _, let requester):
      requester
    }
  }
}

/// The user of a command, and the facts of the request that are stored with its changes.
public struct Requester: Hashable, Codable, Sendable {
  public var user: Int64
  /// True if the user may see adult entries.
  public var allowsNSFW: Bool
  /// The IP address of the client.
  public var address: String
  /// The time of the request in seconds since 1970.
  public var time: Int64

  public init(user: Int64, allowsNSFW: Bool, address: String, time: Int64) {
    self.user = user
    self.allowsNSFW = allowsNSFW
    self.address = address
    self.time = time
  }
}

/// A change of a user's collection of a subject. Members that are nil stay as they are.
public struct CollectionChange: Hashable, Codable, Sendable {
  /// The types of a collection: planned, done, in progress, on hold and dropped.
  public static let types: ClosedRange<Int64> = 1...5
  public static let tagsMaximum = 10
  public static let commentCharactersMaximum = 380

  public var type: Int64?
  /// From 1 to 10; 0 removes the rating.
  public var rate: Int64?
  /// In Unicode's normalization form C.
  public var comment: String?
  /// In Unicode's normalization form KC.
  public var tags: [String]?
  public var isPrivate: Bool?
  /// The volumes and chapters of a book that the user has read.
  public var volumes: Int64?
  public var episodes: Int64?

  public init(
    type: Int64? = nil, rate: Int64? = nil, comment: String? = nil, tags: [String]? = nil,
    isPrivate: Bool? = nil, volumes: Int64? = nil, episodes: Int64? = nil
  ) {
    self.type = type
    self.rate = rate
    self.comment = comment
    self.tags = tags
    self.isPrivate = isPrivate
    self.volumes = volumes
    self.episodes = episodes
  }

  /// The reason why no collection can be changed in this way; nil if there is none.
  public var refusal: BangumiError? {
    if let type, !Self.types.contains(type) { return .outOfRange(member: "type", range: Self.types) }
    if let rate, !(0...10).contains(rate) { return .outOfRange(member: "rate", range: 0...10) }
    if let tags, tags.count > Self.tagsMaximum { return .tooManyTags }
    for tag in tags ?? [] {
      if tag.unicodeScalars.count < 2 { return .tagTooShort }
      if !UserText.isTag(tag) { return .invalidTag(tag: tag) }
    }
    guard let comment else { return nil }
    if comment.unicodeScalars.count > Self.commentCharactersMaximum { return .commentTooLong }
    return UserText.isPrintable(comment) ? nil : .unprintable(member: "comment")
  }
}

/// The refusal of a command.
public enum BangumiError: Error, Hashable, Codable, Sendable, CustomStringConvertible {
  public enum Entity: String, Codable, Sendable {
    case subject, episode, character, person, index
  }

  /// The entity does not exist, or the user may not see it.
  case notFound(entity: Entity)
  case notCollected(entity: Entity)
  case subjectLocked
  case userBanned
  case notCreatorOfIndex
  /// Episodes have states only while their subject is collected.
  case episodesNeedCollection
  case noEpisodes
  case foreignEpisode(episode: Int64, subject: Int64)
  case progressNeedsBook
  case nothingToChange
  case outOfRange(member: String, range: ClosedRange<Int64>)
  case tooManyTags
  case tagTooShort
  case invalidTag(tag: String)
  case commentTooLong
  case unprintable(member: String)
  /// A value does not fit its column.
  case invalidValue(reason: String)

  public var description: String {
    switch self {
    case .notFound(let entity): "the \(entity.rawValue) does not exist"
    case .notCollected(let entity): "the \(entity.rawValue) is not in the user's collection"
    case .subjectLocked: "the subject is locked, or was merged into another"
    case .userBanned: "the account is banned from making changes"
    case .notCreatorOfIndex: "only its creator may change an index"
    case .episodesNeedCollection: "collect the subject before marking its episodes"
    case .noEpisodes: "episode_id must name at least one episode"
    case .foreignEpisode(let episode, let subject): "subject \(subject) has no episode \(episode)"
    case .progressNeedsBook: "vol_status and ep_status apply to books only"
    case .nothingToChange: "give a title or a description"
    case .outOfRange(let member, let range):
      "\(member) must be from \(range.lowerBound) to \(range.upperBound)"
    case .tooManyTags: "tags has more than \(CollectionChange.tagsMaximum) values"
    case .tagTooShort: "a tag needs at least two characters"
    case .invalidTag(let tag): "the tag \"\(tag)\" has spaces or invisible characters"
    case .commentTooLong: "comment has more than \(CollectionChange.commentCharactersMaximum) characters"
    case .unprintable(let member): "\(member) has invisible characters"
    case .invalidValue(let reason): "invalid value: \(reason)"
    }
  }
}
