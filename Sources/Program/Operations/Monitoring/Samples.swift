import CBOR
import CommandLine
package import Core
import Node

/// The recent values of all series: one every 10 seconds for 2 hours, and their averages over 2 minutes for 2 days.
///
/// A node keeps it across restarts as CBOR, so the names of its properties are part of a format.
package struct Samples: Codable, Sendable {
  struct Row: Codable {
    /// In seconds since 1970.
    let time: UInt32
    var values: [Double?]
  }

  static let fineStep = 10
  static let fineSpan = 2 * 3600
  static let coarseStep = 120
  static let coarseSpan = 2 * 86_400
  static let fileBytesMaximum = 2 << 20
  private static let startsMaximum = 100

  private(set) var names = Series.all.map(\.name)
  private(set) var fine: [Row] = []
  private(set) var coarse: [Row] = []
  /// The times at which the node has started.
  private(set) var starts: [UInt32] = []

  init() {}

  /// Reads the file of an earlier process, which may have had other series.
  package init(decoding bytes: ByteBuffer) throws {
    let stored = try CBORDecoder().decode(Self.self, from: bytes)
    let columns = names.map { stored.names.firstIndex(of: $0) }
    func converted(_ row: Row) -> Row {
      let values = columns.map { column -> Double? in
        guard let column, column < row.values.count, let value = row.values[column] else { return nil }
        return value >= 0 && value < 1e18 ? value : nil
      }
      return Row(time: row.time, values: values)
    }
    fine = stored.fine.map(converted)
    coarse = stored.coarse.map(converted)
    starts = stored.starts
  }

  package func encoded() throws -> ByteBuffer { try CBOREncoder().encode(self) }

  mutating func recordStart(at time: Int) {
    starts = starts.suffix(Self.startsMaximum - 1) + [UInt32(clamping: time)]
  }

  package mutating func append(_ values: [Double?], at time: Int) {
    if let period = fine.last.map({ Int($0.time) / Self.coarseStep }), period < time / Self.coarseStep {
      let start = period * Self.coarseStep
      let rows = Array(fine.reversed().prefix { $0.time >= start })
      let averages = names.indices.map { Self.average(rows, column: $0) }
      Self.append(averages, at: start, to: &coarse, limit: Self.coarseSpan / Self.coarseStep)
    }
    Self.append(values, at: time, to: &fine, limit: Self.fineSpan / Self.fineStep)
  }

  private static func append(_ values: [Double?], at time: Int, to rows: inout [Row], limit: Int) {
    // The clock may have been set back.
    while let last = rows.last, last.time >= time { rows.removeLast() }
    rows.append(Row(time: UInt32(clamping: time), values: values))
    rows.removeFirst(max(0, rows.count - limit))
  }

  private static func average(_ rows: [Row], column: Int) -> Double? {
    let values = rows.compactMap { $0.values[column] }
    return values.isEmpty ? nil : values.reduce(0, +) / Double(values.count)
  }

  /// Returns the averages of a series over `count` periods of `step` seconds from `start` on, with nil for a period without samples.
  package func values(of name: String, from start: Int, step: Int, count: Int) -> [Double?] {
    guard let column = names.firstIndex(of: name) else { return [] }
    let rows = step * count <= Self.fineSpan ? fine : coarse + fine.suffix(1)
    var sums = [Double](repeating: 0, count: count)
    var counts = [Double](repeating: 0, count: count)
    for row in rows.reversed() {
      if row.time < start { break }
      let index = (Int(row.time) - start) / step
      guard index < count, let value = row.values[column] else { continue }
      sums[index] += value
      counts[index] += 1
    }
    return zip(sums, counts).map { $1 > 0 ? $0 / $1 : nil }
  }

  /// The bytes per day by which the free space has shrunk during the last six hours; nil if it has not, or the samples cover less than
  /// an hour.
  ///
  /// It is the lower rate of the two halves of that time, so that a single large import is not taken for a trend.
  package func dailyGrowth(of name: String = "free_bytes", at now: Int) -> Double? {
    guard let column = names.firstIndex(of: name) else { return nil }
    let rows = coarse.reversed().prefix { $0.time >= now - 6 * 3600 }
    let points = rows.compactMap { row in row.values[column].map { (time: Double(row.time), free: $0) } }
    guard points.count > 3600 / Self.coarseStep else { return nil }
    func rate(_ later: Int, _ earlier: Int) -> Double {
      (points[earlier].free - points[later].free) / max(60, points[later].time - points[earlier].time)
    }
    let growth = min(rate(0, points.count / 2), rate(points.count / 2, points.count - 1)) * 86_400
    return growth >= 1 ? min(growth, 1e18) : nil
  }
}

/// The free space of a disk, and the time for which it lasts.
struct SpaceForecast {
  private static let warningSeconds: Int64 = 7 * 86_400
  private static let errorSeconds: Int64 = 4 * 3600

  let freeBytes, totalBytes: UInt64
  let dailyGrowth: Double?

  /// Nil if the space lasts for more than a year.
  var trend: (bytesPerDay: Int, secondsLeft: Int64)? {
    guard let dailyGrowth, Double(freeBytes) < dailyGrowth * 365 else { return nil }
    return (Int(dailyGrowth), Int64(Double(freeBytes) / dailyGrowth * 86_400))
  }

  /// Returns nil if there is enough space, or no disk.
  func finding(about subject: String, remedy: @autoclosure () -> String) -> NodeOverview.Finding? {
    let secondsLeft = trend?.secondsLeft ?? .max
    guard totalBytes > 0, secondsLeft < Self.warningSeconds || freeBytes < min(totalBytes / 20, 20 << 30)
    else { return nil }
    var text = "only \(ByteSize(bytes: Int(clamping: freeBytes)).approximate) are free"
    if let trend {
      let hours = Int(secondsLeft / 3600) + 1
      let left = hours < 48 ? hours.counted("hour") : ((hours + 12) / 24).counted("day")
      text += ", which last about \(left) at \(ByteSize(bytes: trend.bytesPerDay).approximate) a day"
    }
    let isUrgent = freeBytes < 16 << 20 || secondsLeft < Self.errorSeconds
    return NodeOverview.Finding(
      severity: isUrgent ? .error : .warning, subject: subject, text: text, remedy: remedy())
  }
}
