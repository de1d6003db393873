import Core

/// Decides which name each partition directory gets: the name that its own files state, or none if that name is not free.
struct DirectoryPlaces {
  /// The identity of a directory, according to its files.
  struct Claim {
    var name: PartitionID
    var topicID: UUID?
    var index: Int?
    /// The topic whose record the directory has.
    var copy: (name: TopicName, id: UUID)?
    var hasRecords = true
    var hasSegments = true
  }

  /// The claims of all directories, in the order of their names, and with corrected topic IDs.
  private var claims: [Claim]
  private var listed: [TopicName: UUID]
  /// The names of topics by ID, from the topic list or else from the copies of its records.
  private var names: [UUID: TopicName]

  init(_ found: [Claim], listed topics: [TopicName: UUID]) {
    claims = found.sorted { $0.name < $1.name }
    listed = topics
    listed[.metadata] = EventLogOpener.metadataID
    let records = listed.map { ($0.value, $0.key) } + claims.compactMap(\.copy).map { ($0.id, $0.name) }
    names = Dictionary(records) { first, _ in first }
    var known = Set(names.keys)
    for (position, claim) in claims.enumerated() {
      var id = claim.topicID
      if claim.name == PartitionID(.metadata, 0), claim.index ?? 0 == 0 {
        // Every start gives this directory the ID of the topic list, so the stored ID proves nothing.
        id = claim.copy?.id ?? EventLogOpener.metadataID
      } else if let stated = id, !known.contains(stated) {
        id = known.first(where: PartitionMetadata(topicID: stated).isDamagedCopy) ?? stated
        known.insert(id ?? stated)
      } else if id == nil, claim.copy?.name != claim.name.topic {
        id = claim.copy?.id
      }
      claims[position].topicID = id
    }
  }

  /// The directories that are renamed or set aside, in the order of their present names.
  var moves: [DirectoryRepair.Move] {
    let places = places
    return claims.filter { places[$0.name] != $0.name }.map {
      DirectoryRepair.Move(from: $0.name, to: places[$0.name], topicID: $0.topicID, hasRecords: $0.hasRecords)
    }
  }

  private var places: [PartitionID: PartitionID] {
    // A topic without a record in the list takes the name that most of its directories have.
    let commonNames = Dictionary(grouping: claims, by: \.topicID).compactMapValues { claims in
      Dictionary(grouping: claims, by: \.name.topic).min {
        ($1.value.count, $0.key) < ($0.value.count, $1.key)
      }?.key
    }
    let candidates = claims.filter { claim in
      // Without an id and segments, what remains of a partition only keeps a new one from being created.
      guard let id = claim.topicID else { return claim.hasSegments || !claim.hasRecords }
      return names[id] != nil || commonNames[id] == claim.name.topic
    }
    var places: [PartitionID: PartitionID] = [:]
    for (topic, claims) in Dictionary(grouping: candidates, by: { home(of: $0).topic }) {
      let ranked = claims.sorted { (rank(of: $0), $0.name) < (rank(of: $1), $1.name) }
      // A listed topic keeps its name as long as it has a directory.
      let ids = ranked.compactMap { $0.topicID ?? ($0.hasSegments ? listed[topic] : nil) }
      let owner = ids.first { $0 == listed[topic] } ?? ids.first
      var taken: Set<PartitionID> = []
      for claim in ranked where claim.topicID ?? owner == owner {
        let place = home(of: claim)
        if topic == .metadata && place.index > 0 { continue }
        if taken.insert(place).inserted { places[claim.name] = place }
      }
    }
    return places
  }

  private func home(of claim: Claim) -> PartitionID {
    PartitionID(claim.topicID.flatMap { names[$0] } ?? claim.name.topic, claim.index ?? claim.name.index)
  }

  /// The rank of a claim. If several directories claim one name, the directory with the lowest rank gets the
  /// name.
  private func rank(of claim: Claim) -> Int {
    (claim.hasRecords ? 0 : claim.topicID != nil ? 2 : 4) + (home(of: claim) == claim.name ? 0 : 1)
  }

  /// Temporary names for a directory whose final name is still taken. They keep the part of the name that the
  /// directory's files do not state, so that a repair after a crash finds the same final name.
  func waitingNames(for move: DirectoryRepair.Move) throws(LogError) -> [PartitionID] {
    guard let id = move.topicID, names[id] != nil else {
      return (0..<PartitionID.partitionsMaximum).map { PartitionID(move.from.topic, $0) }
    }
    return [PartitionID(try TopicName(id.description), (move.to ?? move.from).index)]
  }
}
