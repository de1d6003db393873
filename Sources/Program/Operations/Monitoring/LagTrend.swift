import CommandLine
import Core
import Node
import Runtime

/// The state machine that finds the consumers whose lag has grown for an hour. Prometheus's `VarveConsumerFallingBehind` has the
/// same rule.
struct LagTrend {
  /// A consumer or a consumer group in one partition.
  struct Reader: Hashable {
    let kind, name, partition: String
  }

  /// A consumer that works in batches has peaks, so the lowest lags of such periods are compared.
  private static let period = Duration.seconds(900)
  private static let periodsCompared = 5
  private static let findingsMaximum = 20

  /// The lowest lag of each period, oldest first. The last period is not over.
  private var lowest: [Reader: [Int]] = [:]
  private var periodEnd = MonotonicInstant(nanoseconds: 0)

  mutating func record(_ lags: [Reader: Int], at now: MonotonicInstant) {
    let beginsPeriod = now >= periodEnd
    if beginsPeriod { periodEnd = now.advanced(by: Self.period) }
    let before = exchange(&lowest, with: [:])
    for (reader, lag) in lags {
      var periods = before[reader] ?? []
      let current = beginsPeriod ? lag : min(lag, periods.popLast() ?? lag)
      lowest[reader] = Array(periods.suffix(Self.periodsCompared)) + [current]
    }
  }

  /// One for each consumer, about the partition in which it is furthest behind.
  var findings: [NodeOverview.Finding] {
    let growing = lowest.filter { _, lags in
      lags.count > Self.periodsCompared && zip(lags, lags.dropFirst()).allSatisfy { $0 < $1 }
    }.mapValues { $0[Self.periodsCompared] }
    let byConsumer = Dictionary(growing.map { ("\($0.key.kind) \($0.key.name)", $0) }) {
      $0.value > $1.value ? $0 : $1
    }
    return byConsumer.sorted { $0.key < $1.key }.prefix(Self.findingsMaximum).map { subject, worst in
      NodeOverview.Finding(
        severity: .warning, subject: subject,
        text: "its lag in \(worst.key.partition) has grown for an hour, to \(worst.value.counted("record"))",
        remedy:
          "start it, make it faster, or remove it if it is gone for good; `varve log consumers list` shows its positions",
        concernsCluster: true)
    }
  }
}
