/// A queue of partitions in which the topics take turns, so that a write to thousands of partitions does not hold up other topics.
struct TopicTurns<Element: AnyObject> {
  /// The number of partitions that one topic may have in a round.
  static var share: Int { 8 }

  private var waiting: [TopicName: ArraySlice<Element>] = [:]
  /// The keys of `waiting`, in the order of their arrival.
  private var topics: [TopicName] = []
  private var members: Set<ObjectIdentifier> = []

  var isEmpty: Bool { topics.isEmpty }

  /// Adds an element, unless it is waiting already.
  mutating func add(_ element: Element, of topic: TopicName) {
    guard members.insert(ObjectIdentifier(element)).inserted else { return }
    if waiting[topic] == nil { topics.append(topic) }
    waiting[topic, default: []].append(element)
  }

  /// Removes and returns up to `share` partitions of each topic.
  mutating func nextRound() -> ContiguousArray<Element> {
    var round: ContiguousArray<Element> = []
    for topic in topics {
      guard let queue = waiting[topic] else { continue }
      round += queue.prefix(Self.share)
      waiting[topic] = queue.count > Self.share ? queue.dropFirst(Self.share) : nil
    }
    topics = topics.filter { waiting[$0] != nil }
    members.subtract(round.map { ObjectIdentifier($0) })
    return round
  }
}
