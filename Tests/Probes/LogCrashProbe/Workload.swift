import Core
import EventLog
import Runtime
import TestKit

/// A producer that appends in all supported ways and records the acknowledgements in the ledger.
struct Workload: Sendable {
  let producer: String
  let random: SeededRandom
  let ledger: LockedValue<Ledger>
  /// The number of appends.
  let appends: Int
  /// The maximum length of a record's padding.
  let fillerMaximum: Int
  /// Called after the acknowledgement was recorded in the ledger.
  var onAcknowledgement: @Sendable (AppendName, Int, Ledger.Acknowledgement) -> Void = { _, _, _ in }

  /// Appends until all appends are done or the log fails. Returns the log's error.
  func run(on partition: Partition) async -> LogError? {
    for number in 0..<appends {
      let name = AppendName(producer: producer, number: number)
      let records = records(name, count: random.next(below: 3) == 0 ? Int(1 + random.next(below: 6)) : 1)
      var options = AppendOptions()
      switch random.next(below: 12) {
      case 0..<4: options.durability = .written
      case 4, 5: options.expectedNext = partition.nextOffset
      default: break
      }
      do throws(LogError) {
        let receipt = try await partition.append(records, options)
        let first = receipt.first.value
        record(name, records.count, options.durability == .durable ? .durable(first) : .written(first))
      } catch {
        switch error {
        case .conflict: record(name, records.count, .absent)
        default:
          record(name, records.count, .unknown)
          return error
        }
      }
      if random.next(below: 16) == 0 {
        let end = ledger.withLock { $0.assignedEnd }
        do throws(LogError) { try await partition.sync() } catch { return error }
        ledger.withLock { $0.recordDurable(end: end) }
      }
    }
    return nil
  }

  private func record(_ name: AppendName, _ count: Int, _ acknowledgement: Ledger.Acknowledgement) {
    ledger.withLock { $0.record(name, count: count, acknowledgement) }
    onAcknowledgement(name, count, acknowledgement)
  }

  private func records(_ name: AppendName, count: Int) -> [Record] {
    Self.records(name, count: count, fillerMaximum: fillerMaximum, random)
  }

  /// The records of an append, with their labels as values.
  static func records(
    _ name: AppendName, count: Int, fillerMaximum: Int, _ random: SeededRandom
  ) -> [Record] {
    (0..<count).map { index in
      var text = RecordLabel(name, index: index, count: count).text
      let filler = Int(random.next(below: UInt64(fillerMaximum + 1)))
      if random.next(below: 2) == 0 {
        text += String(repeating: "x", count: filler)
      } else {
        for _ in 0..<filler { text.unicodeScalars.append(Unicode.Scalar(UInt8(97 + random.next(below: 26)))) }
      }
      return Record(key: ByteBuffer(name.producer), value: ByteBuffer(text))
    }
  }
}

/// An idempotent producer, which resends unacknowledged appends after a crash.
struct IdempotentProducer: Sendable {
  let id: Int64
  private(set) var sent: [(name: AppendName, sequence: ProducerSequence, records: [Record])] = []
  private var nextSequence: Int32 = 0

  init(id: Int64) { self.id = id }

  private var producer: String { "i\(id)" }

  /// Appends until all appends are done or the log fails. Returns the log's error.
  mutating func run(
    on partition: Partition, appends: Int, _ random: SeededRandom, _ ledger: LockedValue<Ledger>
  ) async -> LogError? {
    for _ in 0..<appends {
      let name = AppendName(producer: producer, number: sent.count)
      let count = Int(1 + random.next(below: 4))
      let records = Workload.records(name, count: count, fillerMaximum: 60, random)
      let sequence = ProducerSequence(id: id, sequence: nextSequence)
      sent.append((name, sequence, records))
      nextSequence += Int32(count)
      let durability: Durability = random.next(below: 3) == 0 ? .written : .durable
      do throws(LogError) {
        let receipt = try await partition.append(
          records, AppendOptions(durability: durability, producer: sequence))
        let first = receipt.first.value
        ledger.withLock {
          $0.record(name, count: count, durability == .durable ? .durable(first) : .written(first))
        }
      } catch {
        ledger.withLock { $0.record(name, count: count, .unknown) }
        return error
      }
    }
    return nil
  }

  /// Resends the last stored append and all later ones after a crash. The first must keep its offset.
  func sendAgain(on partition: Partition, _ ledger: LockedValue<Ledger>) async throws {
    let acknowledgements = ledger.withLock { $0.appends }
    func offset(_ name: AppendName) -> Int64? {
      if case .durable(let first)? = acknowledgements[name]?.acknowledgement { return first }
      return nil
    }
    let start = sent.lastIndex { offset($0.name) != nil } ?? 0
    for (name, sequence, records) in sent[start...] {
      let receipt = try await partition.append(records, AppendOptions(producer: sequence))
      if let first = offset(name) {
        if !receipt.isDuplicate || receipt.first.value != first {
          throw Violation("\(name) is at \(first), and sending it again gave \(receipt)")
        }
      } else {
        if receipt.isDuplicate { throw Violation("\(name) is not there, and was called a duplicate") }
        ledger.withLock { $0.record(name, count: records.count, .durable(receipt.first.value)) }
      }
    }
  }
}
