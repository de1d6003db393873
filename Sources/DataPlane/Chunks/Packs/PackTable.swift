/// The places of a disk's packed chunks, and the choice of the pack whose space is reclaimed next. It does no I/O.
struct PackTable {
  /// A pack's number in this table. It is shorter than a `Pack`, since every chunk has one.
  typealias ID = UInt32

  enum Phase {
    /// It takes new chunks.
    case open
    /// It may not be durable yet, and has no index.
    case closed
    case sealed
    /// A part of it could not be read, so it is left as it is.
    case damaged
  }

  struct Usage {
    let pack: Pack
    var phase: Phase
    var bytes: Int
    fileprivate(set) var liveBytes = 0
    /// The offsets of removed records that the pack's list lacks so far.
    var removals: [Int] = []

    fileprivate var deadBytes: Int { bytes - liveBytes }
  }

  private struct Place {
    let pack: ID
    let offset: UInt32
    let chunkBytes: UInt32
  }

  /// Every start of a node leaves a short pack. More than so many are merged.
  private static let shortPacksMaximum = 8
  private static let shortBytes = 1 << 20

  var packs: [ID: Usage] = [:]
  private var nextID: ID = 0
  private var openID: ID?
  /// By top directory.
  private var places = [[PackedName: Place]](repeating: [:], count: FolderHash.topDirectories + 1)
  private(set) var nextNumber: UInt64 = 1

  /// The pack that takes new chunks, if there is one.
  var open: (id: ID, usage: Usage)? {
    guard let id = openID, let usage = packs[id], usage.phase == .open else { return nil }
    return (id, usage)
  }

  mutating func add(_ pack: Pack, _ phase: Phase, bytes: Int) -> ID {
    packs[nextID] = Usage(pack: pack, phase: phase, bytes: bytes)
    if phase == .open { openID = nextID }
    (nextID, nextNumber) = (nextID + 1, max(nextNumber, pack.number + 1))
    return nextID - 1
  }

  mutating func closeOpenPack() {
    if let id = open?.id { packs[id]?.phase = .closed }
  }

  // MARK: Chunks

  func find(_ name: PackedName) -> (id: ID, pack: Pack, entry: PackEntry)? {
    guard let place = places[Int(name.topDirectory)][name], let pack = packs[place.pack]?.pack else {
      return nil
    }
    return (
      place.pack, pack, PackEntry(name: name, offset: Int(place.offset), chunkBytes: Int(place.chunkBytes))
    )
  }

  func names(inTopDirectory number: Int) -> [PackedName] {
    places.indices.contains(number) ? Array(places[number].keys) : []
  }

  /// The chunks of one top directory that are in a pack.
  func entries(of id: ID, inTopDirectory number: Int) -> [PackEntry] {
    places[number].compactMap { name, place in
      place.pack == id
        ? PackEntry(name: name, offset: Int(place.offset), chunkBytes: Int(place.chunkBytes)) : nil
    }
  }

  /// Adds a chunk in the place of any with its name.
  ///
  /// - Parameter listsRemoval: false if the new record may not be durable, and must not take the old one with it.
  mutating func insert(_ entry: PackEntry, in id: ID, listsRemoval: Bool) {
    remove(entry.name, listsRemoval: listsRemoval)
    places[Int(entry.name.topDirectory)][entry.name] = Place(
      pack: id, offset: UInt32(entry.offset), chunkBytes: UInt32(entry.chunkBytes))
    packs[id]?.liveBytes += entry.end - entry.offset
  }

  mutating func remove(_ name: PackedName, listsRemoval: Bool = true) {
    guard let place = places[Int(name.topDirectory)].removeValue(forKey: name) else { return }
    packs[place.pack]?.liveBytes -= Pack.recordHeaderBytes + Int(place.chunkBytes)
    if listsRemoval { packs[place.pack]?.removals.append(Int(place.offset)) }
  }

  // MARK: Reclaiming

  /// The pack that is most worth copying, if any is.
  ///
  /// Normally that takes a third of removed chunks, so that at most two bytes are copied for each that is freed. Chunks of the open
  /// pack are young, and often about to be removed too.
  func nextToReclaim(isShortOfSpace: Bool) -> ID? {
    let candidates = packs.filter { $1.phase == .sealed || $1.phase == .open && $1.bytes > 0 }
    func deadShare(_ usage: Usage) -> Double {
      usage.bytes == 0 ? 1 : Double(usage.deadBytes) / Double(usage.bytes)
    }
    let wasteful = candidates.filter { _, usage in
      if usage.liveBytes == 0 { return true }
      if isShortOfSpace { return deadShare(usage) >= 1.0 / 32 }
      return usage.phase == .open
        ? deadShare(usage) >= 0.75 && usage.deadBytes >= Self.shortBytes : deadShare(usage) >= 1.0 / 3
    }
    if let worst = wasteful.max(by: { deadShare($0.value) < deadShare($1.value) }) { return worst.key }
    let short = candidates.filter { $1.phase == .sealed && $1.bytes < Self.shortBytes }
    return short.count > Self.shortPacksMaximum ? short.keys.min() : nil
  }
}
