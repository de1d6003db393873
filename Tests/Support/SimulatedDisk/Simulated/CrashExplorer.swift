/// Runs an operation repeatedly and cuts the power one disk change later each time, until a run completes.
///
/// Every run starts with a copy of the disk, and `survivors` returns the disks that the crash can leave:
///
///     for run in CrashExplorer(of: disk) {
///       var acknowledged: [String] = []
///       try run.attempt { try store(&acknowledged, on: run.files) }
///       for survivor in run.survivors() {
///         #expect(try recover(survivor.files) == …, "\(survivor)")
///       }
///     }
public struct CrashExplorer: Sequence, IteratorProtocol {
  private let start: SimulatedFileSystem
  private let every: Int
  private let seed: UInt64
  private var last: CrashRun?

  /// The maximum number of runs: more indicate an endless operation, or too much for one test.
  public static let runsMaximum = 100_000

  /// - Parameters:
  ///   - every: the number of changes between two cuts; 1 tries every one.
  ///   - seed: the seed of the random survivals.
  public init(of start: SimulatedFileSystem, every: Int = 1, seed: UInt64 = 1) {
    precondition(every > 0, "each run must be cut later than the one before")
    self.start = start
    self.every = every
    self.seed = seed
  }

  /// Returns the next run; nil after one that completed.
  public mutating func next() -> CrashRun? {
    if let last, !last.wasCut { return nil }
    let changes = last.map { $0.changes + every } ?? 0
    precondition(changes / every < Self.runsMaximum, "the operation does not end")
    let run = CrashRun(start.copy(seed: seed), changes: changes, seed: seed)
    last = run
    return run
  }
}

/// One run of the operation.
public struct CrashRun: Sendable, CustomStringConvertible {
  public let files: SimulatedFileSystem
  /// The number of changing calls that succeed before the power is cut.
  public let changes: Int
  private let seed: UInt64

  fileprivate init(_ files: SimulatedFileSystem, changes: Int, seed: UInt64) {
    self.files = files
    self.changes = changes
    self.seed = seed
    files.faults.turnOff(afterChanges: changes)
  }

  /// True when the power was cut during the run.
  public var wasCut: Bool { files.faults.isOff }

  /// Runs the operation and ignores its error after a power cut; other errors are thrown.
  public func attempt(_ work: () throws -> Void) throws {
    do {
      try work()
    } catch {
      guard wasCut else { throw error }
    }
  }

  /// Runs the operation and ignores its error after a power cut; other errors are thrown.
  public func attempt(_ work: () async throws -> Void) async throws {
    do {
      try await work()
    } catch {
      guard wasCut else { throw error }
    }
  }

  /// The disks that a crash at this point can leave: with none and with all of the unsynced changes, and
  /// `count` random selections.
  public func survivors(random count: Int = 6) -> [CrashedDiskImage] {
    let survivals: [Survival] =
      [.nothing, .everything]
      + (0..<count).map { .random(seed: (seed &* 1_000_003 &+ UInt64(changes)) &* 1009 &+ UInt64($0)) }
    return survivals.map { survival in
      CrashedDiskImage(files: files.afterCrash(survival), survival: survival, run: self)
    }
  }

  /// The point of the power cut, for a failing test's message.
  public var description: String {
    wasCut ? "power cut after \(changes) changes" : "not cut (\(files.faults.changes) changes)"
  }
}

/// A disk after a crash.
public struct CrashedDiskImage: Sendable, CustomStringConvertible {
  /// The disk, mounted by a restarted machine.
  public let files: SimulatedFileSystem
  /// The selection of unsynced changes that survived.
  public let survival: Survival
  /// The run that crashed.
  public let run: CrashRun

  /// The crash and the preceding calls, for a failing test's message.
  public var description: String {
    "\(run), \(survival), model \(files.model); the calls before:\n\(run.files.faults.transcript())"
  }
}
