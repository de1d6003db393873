import Core
import Database
import EventFields
import EventLog
import Observability
import Projections
import Publishing

/// The records that some requests add to one partition, and the verdicts on these requests.
struct AppendDraft {
  private enum Verdict {
    /// The request ends after this number of records.
    case accepted(end: Int, versions: [Int64], isRepeated: Bool)
    case settled(AppendRequest.Outcome)
  }

  /// The limits that hold for a round.
  struct Allowance {
    /// True while the topic takes no records for lack of space.
    var isFull = false
    /// The bytes that the end users of the round may still append.
    var budgets: [String: Int] = [:]
  }

  static let versionHeader = "varve_version"

  let partition: PartitionID
  private(set) var records: [Record] = []
  /// The request of each record, and the record's place in that request.
  private(set) var origins: [(request: Int, event: Int)] = []
  /// The first record of an end user that expects another version than its key has.
  ///
  /// Such a request is refused only after the rules have accepted it. The user could otherwise find the version of any key by guessing.
  private(set) var firstOutdated: Int?
  private var verdicts: [Verdict] = []
  private var allowance: Allowance
  /// The names of the claims that handlers read.
  private let claims: Set<String>
  /// The headers with decided values, by the index of the record.
  private var decided: [Int: ByteBuffer] = [:]
  private let input: EventInput
  private let log: EventLog
  /// See `DeclarationHistory.erasedReceipts`.
  private let erased: [String: Int64]
  let time: Int64
  private var versions: [KeyHistory: Int64] = [:]
  private var receipts: [String: (receipt: Receipt, end: Int)] = [:]
  /// The receipts of earlier rounds.
  private var storedReceipts: [ByteBuffer: EngineTables.StoredReply] = [:]

  init(
    _ partition: PartitionID, _ input: EventInput, at time: Int64, erased: [String: Int64],
    within allowance: Allowance, claims: Set<String>, in log: EventLog
  ) {
    self.allowance = allowance
    self.claims = claims
    self.erased = erased
    self.partition = partition
    self.input = input
    self.time = time
    self.log = log
  }

  var requestCount: Int { verdicts.count }

  /// The size of the records of each request, by the index of the request.
  var bytesByRequest: [Int: Int] {
    Dictionary(zip(origins, records).lazy.map { ($0.request, $1.draftBytes) }, uniquingKeysWith: +)
  }

  mutating func refuse(_ refusal: AppendRequest.Refusal) { verdicts.append(.settled(.refused(refusal))) }

  /// The space that is left for the decided values of the records that have none yet.
  func room(in settings: TopicSettings) -> DecisionRoom {
    let records = records
    let used = records.reduce(RecordBatchHeader.byteCount) { $0 + $1.draftBytes }
    return DecisionRoom(
      inRecord: { settings.recordBytesMaximum - records[$0].draftBytes },
      inBatch: settings.batchBytesMaximum - used, isShared: origins.first?.request != origins.last?.request)
  }

  /// - Parameter headers: by the index of the record.
  mutating func add(decided headers: [Int: ByteBuffer]) {
    for (index, header) in headers {
      records[index].headers.append(RecordHeader(key: DecidedField.header, value: header))
      decided[index] = header
    }
  }

  /// Removes the claims that the guard has needed, and a replay does not need.
  mutating func removeClaims(from record: Int, except kept: Set<String>) {
    let removed = claims.subtracting(kept).map(EventInput.header(ofClaim:))
    records[record].headers.removeAll { removed.contains($0.key) }
  }

  /// Completes a draft that has records.
  mutating func seal(with digest: BatchDigest) {
    records[records.count - 1].headers.append(
      RecordHeader(key: EventInput.digestHeader, value: digest.bytes))
  }

  /// Reads the receipts and the versions that the requests need, which takes at most two round trips for a whole round.
  ///
  /// - Parameter tables: they have all earlier rounds.
  mutating func prepare(for requests: [PendingAppend], reading tables: TableReader)
    async throws(DatabaseError)
  {
    let ids = Set(requests.compactMap(\.receipt).map { ByteBuffer($0.id) })
    storedReceipts = try await EngineTables.storedReplies(to: ids, tables)
    guard input.isGuarded else { return }
    let keys = requests.flatMap(\.request.events).map { KeyHistory(of: $0.key) }
    versions = try await KeyHistory.versions(of: keys, in: tables)
  }

  /// Adds the records of a prepared request, unless the request is a retry or expects other versions.
  mutating func add(_ pending: PendingAppend) {
    if let receipt = pending.receipt, let verdict = repetition(of: receipt) {
      return verdicts.append(verdict)
    }
    let request = pending.request
    if input.typeHeader == nil, let index = request.events.firstIndex(where: { $0.type != nil }) {
      return refuse(
        .init(.invalid, "the topic is typed by a field, so the type belongs in the value", event: index))
    }
    if !input.isGuarded, let index = request.events.firstIndex(where: { $0.version != nil }) {
      return refuse(.init(.invalid, "only the keys of a guarded topic have versions", event: index))
    }
    if let refusal = charge(pending) { return refuse(refusal) }
    var reached: [KeyHistory: Int64] = [:]
    var numbers: [Int64] = []
    for (index, event) in request.events.enumerated() where input.isGuarded {
      let key = KeyHistory(of: event.key)
      let version = reached[key] ?? versions[key] ?? 0
      if let expected = event.version, expected != version {
        guard request.endUser != nil else {
          return refuse(
            .init(
              .wrongVersion, "the key has version \(version), not \(expected)", event: index, version: version
            ))
        }
        firstOutdated = firstOutdated ?? records.count + index
      }
      reached[key] = version + 1
      numbers.append(version + 1)
    }
    versions.merge(reached) { $1 }
    let claims = request.caller?.claims(named: claims).sorted { $0.key < $1.key } ?? []
    for (index, event) in request.events.enumerated() {
      var record = Record(key: event.key, value: event.value, timestamp: time)
      func set(_ header: String?, _ text: String?) {
        if let header, let text { record.headers.append(RecordHeader(key: header, value: ByteBuffer(text))) }
      }
      set(input.typeHeader, event.type)
      set(EventInput.callerHeader, request.caller?.name)
      for (name, text) in claims { set(EventInput.header(ofClaim: name), text) }
      set(Self.versionHeader, input.isGuarded ? String(numbers[index]) : nil)
      if var receipt = pending.receipt {
        if input.isGuarded { receipt.versions = [numbers[index]] }
        record.headers.append(RecordHeader(key: Receipt.header, value: receipt.bytes))
      }
      record.add(Provenance(trace: pending.trace))
      records.append(record)
      origins.append((verdicts.count, index))
    }
    if var receipt = pending.receipt {
      receipt.versions = numbers

      receipts[receipt.id] = (receipt, records.count)
    }
    verdicts.append(.accepted(end: records.count, versions: numbers, isRepeated: false))
  }

  /// A retry has been recognized before, so these refusals are definite: no attempt has appended the events.
  private mutating func charge(_ pending: PendingAppend) -> AppendRequest.Refusal? {
    if allowance.isFull { return .init(.full, "the node has no disk space for further events") }
    guard let user = pending.request.endUser, let budget = allowance.budgets[user] else { return nil }
    guard pending.bytes <= budget else {
      return .init(
        .overBudget, "the request needs \(pending.bytes) bytes, but its caller's budget has \(budget) left")
    }
    allowance.budgets[user] = budget - pending.bytes
    return nil
  }

  private func repetition(of receipt: Receipt) -> Verdict? {
    if let expiry = erased[receipt.id], time <= expiry {
      return .settled(.refused(.init(.erased, "the events were appended earlier, and have been erased")))
    }
    let reuse = Verdict.settled(.refused(.init(.keyReused, "this Idempotency-Key was used for other events")))
    if let (earlier, end) = receipts[receipt.id] {
      return earlier.content == receipt.content
        ? .accepted(end: end, versions: earlier.versions, isRepeated: true) : reuse
    }
    guard let stored = storedReceipts[ByteBuffer(receipt.id)] else { return nil }
    guard let (earlier, decided) = Receipt.parse(stored: stored.reply), earlier.content == receipt.content
    else {
      return reuse
    }
    // The topic may have grown since, which moves keys to other partitions.
    let position = ConsistencyToken(
      PartitionID(partition.topic, stored.partition), next: LogOffset(stored.nextOffset))
    return .settled(
      .appended(
        position: position.text(in: log), versions: earlier.versions, decided: decided, isRepeated: true))
  }

  /// - Parameter first: the offset that the first record has got.
  func outcomes(from first: LogOffset) -> [AppendRequest.Outcome] {
    verdicts.map {
      switch $0 {
      case .settled(let outcome): outcome
      case .accepted(let end, let versions, let isRepeated):
        .appended(
          position: ConsistencyToken(partition, next: first.advanced(by: end)).text(in: log),
          versions: versions, decided: decided.decided(of: end - versions.count..<end), isRepeated: isRepeated
        )
      }
    }
  }
}

extension Record {
  /// An upper bound of the encoded size, including a digest and the name of the header with decided values.
  fileprivate var draftBytes: Int {
    headers.reduce(contentBytes + 80) { $0 + 4 + $1.key.utf8.count + ($1.value?.count ?? 0) }
  }
}
