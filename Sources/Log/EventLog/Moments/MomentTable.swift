public import Core
import Protobuf

/// The state of all partitions at one instant.
public struct LogMoment: Equatable, Sendable {
  /// A partition, identified by the ID of its topic, since a later topic may have the same name.
  public struct Key: Hashable, Sendable {
    public let topicID: UUID
    public let index: Int

    public init(_ topicID: UUID, _ index: Int) {
      self.topicID = topicID
      self.index = index
    }
  }

  /// The time of the cut, in milliseconds since 1970.
  public var time: Int64
  /// The ends of the partitions that have had records.
  public var ends: [Key: Int64]
  /// The first offsets of the uncommitted transactions, by partition and producer ID.
  public var openTransactions: [Key: [Int64: Int64]] = [:]
  /// True if the cut after this cut was thinned out, so that the log may have changed long before the next cut that is left.
  public internal(set) var isCoarse = false

  public init(time: Int64, ends: [Key: Int64] = [:]) {
    self.time = time
    self.ends = ends
  }
}

/// The recorded cuts of a log, and the rules that find the cut for a time. A cut has the ends of all
/// partitions at one instant. The table is a state machine without I/O.
///
/// The order of the cuts is certain, but their times are not. So only the lookups read times, and a wrong clock destroys no cut.
/// docs/reference/formats/moments.md describes the records.
public struct MomentTable: Sendable {
  /// The limits of a table's size. A table that exceeds a limit is thinned out to half of both limits.
  struct Limits {
    var cuts = 1 << 15
    var offsets = 1 << 19
  }

  private typealias Change = (key: LogMoment.Key, value: Int64)
  private typealias OpenTransactions = [LogMoment.Key: [Int64: Int64]]

  private struct Cut {
    let number: UInt32
    let time: Int64
    /// The ends that differ from the previous cut.
    var changes: ArraySlice<Change>
    var openTransactions: OpenTransactions
  }

  /// The changes of all cuts are in one array. A small array for each second would scatter over the heap, and keep its pages in use.
  private struct Cuts: RandomAccessCollection {
    private var heads: [(number: UInt32, time: Int64, changes: Range<Int>, open: OpenTransactions)] = []
    private var changes: [Change] = []

    var startIndex: Int { 0 }
    var endIndex: Int { heads.count }

    subscript(index: Int) -> Cut {
      let head = heads[index]
      return Cut(
        number: head.number, time: head.time, changes: changes[head.changes], openTransactions: head.open)
    }

    mutating func append(_ cut: Cut) {
      let start = changes.count
      changes += cut.changes
      heads.append((cut.number, cut.time, start..<changes.count, cut.openTransactions))
    }
  }

  private var cuts = Cuts()
  private(set) var offsetCount = 0
  /// The ends of the last cut.
  private(set) var ends: [LogMoment.Key: Int64] = [:]

  public init() {}

  var count: Int { cuts.count }

  private mutating func add(_ cut: Cut) {
    cuts.append(cut)
    offsetCount += cut.openTransactions.values.reduce(cut.changes.count) { $0 + $1.count }
    for (key, end) in cut.changes { ends[key] = end == 0 ? nil : end }
  }

  // MARK: Lookups

  public var latest: LogMoment? {
    guard let cut = cuts.last else { return nil }
    var moment = LogMoment(time: cut.time, ends: ends)
    moment.openTransactions = cut.openTransactions
    return moment
  }

  /// Returns the last cut at or before a time; nil if there is no such cut.
  public func moment(at time: Int64, now: Int64) -> LogMoment? {
    guard let index = index(at: time, now: now) else { return nil }
    var moment = LogMoment(time: cuts[index].time, ends: prefix(index + 1).ends)
    moment.openTransactions = cuts[index].openTransactions
    moment.isCoarse = index + 1 < cuts.count && cuts[index + 1].number != cuts[index].number &+ 1
    return moment
  }

  /// Returns the last cut before this log has gone another way than a copy with the table `other`; nil if the log has not.
  ///
  /// The copy may have thinned out a cut. Such a cut is foreign only if the copy has a cut with a higher number and an earlier time.
  public func lastMoment(beforePartingFrom other: MomentTable) -> LogMoment? {
    var next = 0
    for (index, cut) in cuts.enumerated() {
      while next < other.count && other.cuts[next].number < cut.number { next += 1 }
      guard next < other.count else { return nil }
      let known = other.cuts[next]
      if known.number == cut.number ? known.time != cut.time : known.time < cut.time {
        return prefix(index).latest ?? LogMoment(time: 0)
      }
    }
    return nil
  }

  /// Returns the table without the cuts after a time, for a log that is restored to that time.
  public func ending(at time: Int64, now: Int64) -> MomentTable {
    prefix(index(at: time, now: now).map { $0 + 1 } ?? 0)
  }

  /// Returns the offset before which the records of a partition are older than a time, for their deletion.
  ///
  /// A deletion cannot be undone, so the search stops at the first cut with a later time, even if most cuts
  /// disagree with that time. Only times in the future are ignored.
  public func end(of key: LogMoment.Key, surelyBefore time: Int64, now: Int64) -> LogOffset {
    let older = cuts.prefix { $0.time < time || $0.time > now }
    for cut in older.reversed().drop(while: { $0.time > now }) {
      if let change = cut.changes.first(where: { $0.key == key }) { return LogOffset(change.value) }
    }
    return .zero
  }

  private func prefix(_ count: Int) -> MomentTable {
    cuts.prefix(count).reduce(into: MomentTable()) { $0.add($1) }
  }

  /// Returns the index of the last cut at or before a time. Only the longest sequence of cuts whose times
  /// neither decrease nor lie in the future is searched, because the other cuts had a wrong clock.
  private func index(at time: Int64, now: Int64) -> Int? {
    // For each length, `tails` has the last cut of the sequence that ends at the earliest time.
    var tails: [Int] = []
    var previous = [Int?](repeating: nil, count: cuts.count)
    for (index, cut) in cuts.enumerated() where cut.time <= now {
      var low = 0
      var high = tails.count
      while low < high {
        let middle = (low + high) / 2
        if cuts[tails[middle]].time <= cut.time { low = middle + 1 } else { high = middle }
      }
      if low > 0 { previous[index] = tails[low - 1] }
      if low == tails.count { tails.append(index) } else { tails[low] = index }
    }
    var found = tails.last
    while let index = found, cuts[index].time > time { found = previous[index] }
    return found
  }

  // MARK: Recording

  /// Returns the event that adds a cut; nil if the last cut still describes the log. The table changes when it applies the event.
  func event(adding moment: LogMoment, within limits: Limits = Limits()) -> Varve_Log_V1_CutsRecorded? {
    var changes = Array(moment.ends).filter { ends[$0.key, default: 0] != $0.value }
    for key in ends.keys where moment.ends[key] == nil { changes.append((key, 0)) }
    // If the clock was set back, unchanged ends are recorded again, because lookups ignore a cut with a
    // future time.
    if changes.isEmpty, let last = cuts.last, last.time <= moment.time { return nil }
    let cut = Cut(
      number: (cuts.last?.number ?? 0) &+ 1, time: moment.time, changes: changes[...],
      openTransactions: moment.openTransactions)
    if count < limits.cuts && offsetCount + changes.count <= limits.offsets {
      return Self.event([cut], after: count)
    }
    var table = self
    var fraction = 1 / Double(count + 1)
    table.add(cut)
    while table.count > 2 && (table.count > limits.cuts / 2 || table.offsetCount > limits.offsets / 2) {
      table = table.thinned(to: fraction)
      fraction *= 1.5
    }
    return table.replacement
  }

  /// Drops cuts as long as no gap exceeds a fraction of its age. Gaps and ages are counted in cuts, and the first cut stays.
  private func thinned(to fraction: Double) -> MomentTable {
    let newest = Double(cuts[count - 1].number)
    var isKept = [Bool](repeating: true, count: count)
    var later = newest
    for index in (1..<count - 1).reversed() {
      isKept[index] = later - Double(cuts[index - 1].number) > (abs(newest - later) + 1) * fraction
      if isKept[index] { later = Double(cuts[index].number) }
    }
    if !isKept.contains(false) { return self }
    var table = MomentTable()
    var merged = [LogMoment.Key: Int64]()
    for (index, var cut) in cuts.enumerated() {
      for (key, end) in cut.changes { merged[key] = end }
      guard isKept[index] else { continue }
      // A topic that has come and gone between two cuts leaves nothing behind.
      cut.changes = Array(merged).filter { table.ends[$0.key, default: 0] != $0.value }[...]
      table.add(cut)
      merged = [:]
    }
    return table
  }

  // MARK: Records

  /// The event that replaces all recorded cuts by this table.
  var replacement: Varve_Log_V1_CutsRecorded { Self.event(cuts, after: 0) }

  private static func event(_ cuts: some Sequence<Cut>, after count: Int) -> Varve_Log_V1_CutsRecorded {
    var event = Varve_Log_V1_CutsRecorded()
    var topics = [UUID: UInt32]()
    func encode(_ offset: Int64, in key: LogMoment.Key, of producer: Int64 = 0) -> Varve_Log_V1_CutOffset {
      var entry = Varve_Log_V1_CutOffset()
      entry.topic = topics[key.topicID] ?? UInt32(topics.count)
      if topics.updateValue(entry.topic, forKey: key.topicID) == nil {
        var id = ByteBuffer(capacity: 16)
        key.topicID.append(to: &id)
        event.topicIds.append(id)
      }
      entry.partition = UInt32(key.index)
      entry.offset = offset
      entry.producerID = producer
      return entry
    }
    event.cutsBefore = UInt32(count)
    for cut in cuts {
      var encoded = Varve_Log_V1_Cut()
      encoded.number = cut.number
      encoded.timeMs = cut.time
      encoded.ends = cut.changes.map { encode($0.value, in: $0.key) }
      for (key, open) in cut.openTransactions {
        encoded.openTransactions += open.map { encode($0.value, in: key, of: $0.key) }
      }
      event.cuts.append(encoded)
    }
    return event
  }

  /// Applies a batch of the topic `varve.moments`.
  public mutating func apply(_ batch: RecordBatch) throws(RecordError) {
    for stored in try batch.records() where !batch.header.attributes.isControl {
      try apply(stored.record.value ?? ByteBuffer())
    }
  }

  /// Applies the value of a record.
  public mutating func apply(_ value: ByteBuffer) throws(RecordError) {
    let event: Varve_Log_V1_CutsRecorded
    do { event = try Varve_Log_V1_CutsRecorded(serializedBytes: value) } catch {
      throw .malformedRecord(index: 0, reason: "not a list of cuts: \(error)")
    }
    if event.cutsBefore == 0 { self = MomentTable() }
    // The count differs if a repair has removed an earlier record. Applying this record's changes would then
    // yield ends that the log never had together.
    guard event.cutsBefore == count else { return }
    let topics = event.topicIds.map { UUID(bytes: $0.readable) }
    func key(_ entry: Varve_Log_V1_CutOffset) throws(RecordError) -> LogMoment.Key {
      guard entry.topic < topics.count, let id = topics[Int(entry.topic)], entry.offset >= 0 else {
        throw .malformedRecord(index: 0, reason: "a cut has an unknown topic or a negative offset")
      }
      return LogMoment.Key(id, Int(entry.partition))
    }
    for encoded in event.cuts {
      var cut = Cut(number: encoded.number, time: encoded.timeMs, changes: [], openTransactions: [:])
      for entry in encoded.ends { cut.changes.append((try key(entry), entry.offset)) }
      for entry in encoded.openTransactions {
        cut.openTransactions[try key(entry), default: [:]][entry.producerID] = entry.offset
      }
      add(cut)
    }
  }
}
