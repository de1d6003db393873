import Disk

typealias PackRecord = (id: PackTable.ID, pack: Pack, entry: PackEntry)

/// A disk's packs and locators, the places of the chunks that no locator has yet, and the choice of the next work. It does no I/O.
struct PackTable {
  /// A pack's number in this table. It is shorter than a `Pack`, since every chunk in memory stores it.
  typealias ID = UInt32

  enum Phase {
    /// The pack accepts new chunks.
    case open
    /// The pack may not be durable yet, and has no index.
    case closed
    case sealed
    /// A part of the pack could not be read, so the pack is left as it is.
    case damaged
  }

  struct Usage {
    let pack: Pack
    var phase: Phase
    var bytes: Int
    fileprivate(set) var liveBytes = 0
    fileprivate(set) var hasLocator = false
    fileprivate(set) var chunksInMemory = 0
    /// The offsets of removed records that the pack's list lacks so far.
    var removals: [Int] = []

    fileprivate var deadBytes: Int { bytes - liveBytes }
  }

  private struct Place {
    let pack: ID
    let offset: UInt32
    let chunkBytes: UInt32
  }

  /// The number of short packs above which they are merged. Every start of a node leaves a short pack.
  private static let shortPacksMaximum = 8
  private static let shortBytes = 1 << 20

  var packs: [ID: Usage] = [:]
  private var nextID: ID = 0
  private var openID: ID?
  /// The places of the chunks that no locator has yet, grouped by top directory.
  private var places = [[PackedName: Place]](repeating: [:], count: FolderHash.topDirectories + 1)
  /// The number for the next pack or locator.
  var nextNumber: UInt64 = 1
  var locators: [PackLocator] = []
  /// Locators that are no longer used, and are to be removed.
  var obsoleteFiles: [FilePath] = []

  /// The pack that takes new chunks, if there is one.
  var open: (id: ID, usage: Usage)? {
    guard let id = openID, let usage = packs[id], usage.phase == .open else { return nil }
    return (id, usage)
  }

  mutating func add(_ pack: Pack, _ phase: Phase, bytes: Int) -> ID {
    packs[nextID] = Usage(pack: pack, phase: phase, bytes: bytes)
    if phase == .open { openID = nextID }
    nextID = nextID + 1
    nextNumber = max(nextNumber, pack.number + 1)
    return nextID - 1
  }

  mutating func closeOpenPack() {
    if let id = open?.id { packs[id]?.phase = .closed }
  }

  // MARK: Chunks

  /// Returns the records in memory for one name, or for all names of a top directory.
  func records(of names: ClosedRange<PackedName>) -> [PackRecord] {
    func record(_ name: PackedName, _ place: Place?) -> PackRecord? {
      guard let place, let pack = packs[place.pack]?.pack else { return nil }
      return (
        place.pack, pack, PackEntry(name: name, offset: Int(place.offset), chunkBytes: Int(place.chunkBytes))
      )
    }
    let first = names.lowerBound
    let places = places[Int(names.lowerBound.topDirectory)]
    if first == names.upperBound { return record(first, places[first]).map { [$0] } ?? [] }
    return places.compactMap { record($0.key, $0.value) }
  }

  /// The chunks of one top directory that are in a pack.
  func entries(of id: ID, inTopDirectory number: Int) -> [PackEntry] {
    places[number].compactMap { name, place in
      place.pack == id
        ? PackEntry(name: name, offset: Int(place.offset), chunkBytes: Int(place.chunkBytes)) : nil
    }
  }

  /// Adds a chunk, replacing any chunk in memory with the same name. It lists no removal, since the new
  /// record may not be durable.
  mutating func insert(_ entry: PackEntry, in id: ID) {
    forget(entry.name)
    places[Int(entry.name.topDirectory)][entry.name] = Place(
      pack: id, offset: UInt32(entry.offset), chunkBytes: UInt32(entry.chunkBytes))
    packs[id]?.liveBytes += entry.end - entry.offset
    packs[id]?.chunksInMemory += 1
  }

  mutating func forget(_ name: PackedName) {
    guard let place = places[Int(name.topDirectory)].removeValue(forKey: name) else { return }
    packs[place.pack]?.liveBytes -= Pack.recordHeaderBytes + Int(place.chunkBytes)
    packs[place.pack]?.chunksInMemory -= 1
  }

  mutating func remove(_ records: [PackRecord]) {
    for (id, _, entry) in records {
      if packs[id]?.hasLocator == true {
        packs[id]?.liveBytes -= entry.end - entry.offset
      } else {
        forget(entry.name)
      }
      packs[id]?.removals.append(entry.offset)
    }
  }

  // MARK: Locators

  var packsForLocator: [ID] { packs.compactMap { $1.phase == .sealed && !$1.hasLocator ? $0 : nil } }
  var chunksForLocator: Int { packs.values.reduce(0) { $0 + ($1.phase == .sealed ? $1.chunksInMemory : 0) } }

  mutating func add(_ member: PackLocator.Member, liveBytes: Int) -> ID {
    let id = add(member.pack, .sealed, bytes: member.bytes)
    packs[id]?.liveBytes = liveBytes
    packs[id]?.hasLocator = true
    return id
  }

  /// Lets a new locator take the place of its sources.
  mutating func adopt(_ locator: PackLocator) {
    let ids = Set(locator.members.compactMap(\.id))
    for id in ids {
      packs[id]?.hasLocator = true
      packs[id]?.chunksInMemory = 0
    }
    for number in places.indices where !places[number].isEmpty {
      places[number] = places[number].filter { !ids.contains($1.pack) }
    }
    drop(locators.filter { !ids.isDisjoint(with: $0.members.compactMap(\.id)) })
    locators.append(locator)
  }

  mutating func dropUnusedLocators() { drop(locators.filter { usedChunks(of: $0) == 0 }) }

  private mutating func drop(_ unused: [PackLocator]) {
    obsoleteFiles += unused.map(\.path)
    locators.removeAll { locator in unused.contains { $0.name == locator.name } }
  }

  private func usedChunks(of locator: PackLocator) -> Int {
    locator.members.reduce(0) { sum, member in
      member.id.flatMap { packs[$0] } == nil ? sum : sum + member.chunks
    }
  }

  /// True if most of a locator refers to packs that are gone.
  func isWasteful(_ locator: PackLocator) -> Bool {
    2 * usedChunks(of: locator) < locator.members.reduce(0) { $0 + $1.chunks }
  }

  /// Returns the locators that the next locator replaces. Each remaining locator is more than twice as large,
  /// so their number is logarithmic.
  func locatorsToMerge(chunksMaximum: Int) -> [PackLocator] {
    var total = chunksForLocator
    return locators.sorted { usedChunks(of: $0) < usedChunks(of: $1) }.filter { locator in
      let chunks = usedChunks(of: locator)
      guard chunks <= 2 * total || isWasteful(locator), total + chunks <= chunksMaximum else { return false }
      total += chunks
      return true
    }
  }

  // MARK: Reclaiming

  /// Returns the pack whose space is most worth reclaiming, if any.
  ///
  /// Normally a third of the pack must be removed chunks, so that at most two bytes are copied for each byte
  /// that is freed. Chunks of the open pack are young, and often about to be removed too.
  func nextToReclaim(isShortOfSpace: Bool) -> ID? {
    let candidates = packs.filter { $1.phase == .sealed || $1.phase == .open && $1.bytes > 0 }
    func deadShare(_ usage: Usage) -> Double {
      usage.bytes == 0 ? 1 : Double(usage.deadBytes) / Double(usage.bytes)
    }
    let wasteful = candidates.filter { _, usage in
      if usage.liveBytes <= 0 { return true }
      if isShortOfSpace { return deadShare(usage) >= 1.0 / 32 }
      return usage.phase == .open
        ? deadShare(usage) >= 0.75 && usage.deadBytes >= Self.shortBytes : deadShare(usage) >= 1.0 / 3
    }
    if let worst = wasteful.max(by: { (deadShare($0.value), $1.key) < (deadShare($1.value), $0.key) }) {
      return worst.key
    }
    let short = candidates.filter { $1.phase == .sealed && $1.bytes < Self.shortBytes }
    return short.count > Self.shortPacksMaximum ? short.keys.min() : nil
  }
}
