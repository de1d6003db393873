/// Finds jobs that hold an event loop, from samples that another thread takes. It also finds a job that never ends.
///
/// It judges by the thread's CPU time, so a loop that sleeps or lacks a core is never reported. The time before a job's first sample is
/// not counted, so a job has taken at least as long as its report says.
public struct LoopHoldDetector: Sendable {
  public struct Sample: Sendable {
    /// Equal in two samples only if no job and no turn has ended between them.
    let step: UInt64
    let cpuTime: Duration

    public init(step: UInt64, cpuTime: Duration) {
      self.step = step
      self.cpuTime = cpuTime
    }
  }

  /// A job is reported at the limit, and again at each power of this number times the limit.
  public static let escalation = 5

  private let limit: Duration
  private var first: Sample?
  private var nextReport: Duration
  private var lastCPUTime = Duration.zero
  /// True if the loop has used less than a tenth of the limit between the last two samples, so that samples may be rarer.
  public private(set) var isIdle = false

  public init(limit: Duration) {
    precondition(limit > .zero, "a job may take some time")
    self.limit = limit
    nextReport = limit
  }

  /// Returns the CPU time of the running job if a report is due.
  public mutating func observe(_ sample: Sample?) -> Duration? {
    isIdle = sample.map { $0.cpuTime - lastCPUTime < limit / 10 } ?? false
    lastCPUTime = sample?.cpuTime ?? lastCPUTime
    guard let sample, let first, first.step == sample.step else {
      first = sample
      nextReport = limit
      return nil
    }
    let held = sample.cpuTime - first.cpuTime
    guard held >= nextReport else { return nil }
    while nextReport <= held { nextReport *= Self.escalation }
    return held
  }
}
