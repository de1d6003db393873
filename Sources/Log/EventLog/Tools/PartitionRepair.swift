import Disk
public import Runtime

/// Makes a corrupt partition writable again.
///
/// All valid batches are kept, unless `salvage` is turned off. Removed data is
/// preserved in the partition's directory `aside`.
///
/// The steps are planned first, without changes; a dry run ends there. They are executed in an order in which
/// a crash loses nothing and leaves a partition that is still recognized as corrupt, so that the repair can
/// be repeated.
public struct PartitionRepair: Sendable {
  public struct Options: Hashable, Sendable {
    /// Keeps valid batches after the corruption, with a gap before them; otherwise the partition is
    /// truncated.
    public var salvage = true
    /// False leaves the partition as it is if the repair would lose records, or keep uncertain records.
    public var allowsLoss = true
    /// True to treat all missing offsets as corruption, and false to accept all. With nil, only gaps that
    /// compaction does not explain are corruption.
    public var contiguous: Bool?

    public init() {}
  }

  let partition: PartitionInspector
  let options: Options
  let time: any TimeSource

  public init(
    _ partition: PartitionInspector, options: Options = Options(), time: any TimeSource = SystemTime()
  ) {
    self.partition = partition
    self.options = options
    self.time = time
  }

  /// Plans the repair without changing anything.
  public func plan(progress: @escaping (WorkProgress) -> Void = { _ in }) throws(LogError) -> RepairPlan {
    try plan(ownsLock: false, progress)
  }

  /// Repairs the partition.
  ///
  /// Throws `FileError.locked` with the lock's holder if the log is open. After any other error nothing is
  /// lost, the partition is still corrupt, and the repair can be repeated.
  ///
  /// - Returns: the plan, which says whether it was executed.
  public func run(progress: @escaping (WorkProgress) -> Void = { _ in }) throws(LogError) -> RepairPlan {
    let files = partition.directory.files
    let lock = try LogError.wrapFileErrors { () throws(FileError) in
      try FileLock(files, at: partition.lockPath, as: .current(time: time))
    }
    try WriteAheadRepair(in: partition.lockPath.parent, files: files).requireNoLoss()
    let writeAhead = try WriteAheadLog(in: partition.lockPath.parent, files: files)
    do throws(FileError) { try writeAhead.release(partition.id) } catch { throw .file(error) }
    let swaps = try finishSwaps()
    var plan = try plan(ownsLock: true, progress)
    plan.isExecuted = options.allowsLoss || (plan.lost.isEmpty && !plan.isUncertain)
    let path = partition.directory.path
    if plan.isExecuted && !plan.isEmpty, let replica = try ReplicaRecord.read(in: path.parent, files: files) {
      try replica.renew(in: path.parent, files: files)
    }
    if plan.isExecuted && !plan.lost.isEmpty && path.name == PartitionID(.metadata, 0).directoryName {
      // Any topic may have lost its newest settings. The holds come first, because the repair may be interrupted.
      try LogError.wrapFileErrors { () throws(FileError) in
        try TopicDirectories(path: path.parent, files: files).placeHoldsOnAllTopics()
      }
    }
    if plan.isExecuted && plan.lost.contains(where: { $0.end > plan.extent.end }) {
      try TopicTimelineMarks(in: path.parent, files: files).place(beforeRepairOf: plan.partition.topic)
    }
    if plan.isExecuted && !plan.isEmpty {
      plan.aside = try RepairExecution(plan, partition.directory, at: time.wall).run()
    }
    do throws(FileError) { try lock.release() } catch { throw .file(error) }
    return plan.adding(swaps)
  }

  private func finishSwaps() throws(LogError) -> [RepairStep] {
    let directory = partition.directory
    return try LogError.wrapFileErrors { () throws(FileError) in
      let swaps = try directory.files.list(directory.path).filter {
        $0.name.hasSuffix(InterruptedCompactions.swapSuffix)
      }
      if swaps.isEmpty { return [] }
      try InterruptedCompactions(directory: directory).finish()
      return swaps.map { RepairStep(.finishSwap, directory.path / $0.name, "a compaction was interrupted") }
    }
  }

  private func plan(
    ownsLock: Bool, _ progress: @escaping (WorkProgress) -> Void
  ) throws(LogError) -> RepairPlan {
    let directory = partition.directory
    let log = partition.directory.path.parent
    try partition.requireNoReset()
    let analysis = try PartitionAnalysis(
      partition,
      PartitionAnalysis.Options(contiguous: options.contiguous, ownsLock: ownsLock),
      progress: progress)
    let sideFileIssues = try SideFileCheck(analysis).run()
    var plan = try RepairPlanBuilder(analysis, sideFileIssues, salvages: options.salvage).plan()
    if !plan.lost.isEmpty, let consequence = Self.consequences[plan.partition.topic.text] {
      plan.doubts.append(consequence)
    }
    if !plan.isEmpty, try ReplicaRecord.read(in: log, files: directory.files) != nil {
      plan.doubts.append(
        "the log belongs to a cluster: after a repair the node cannot lead until it has caught up with a leader, or until "
          + "`varve recover`, and records in a gap are not copied again. If the cluster has a leader, it is simpler "
          + "and loses nothing to start the node, which fetches the damaged records from the others")
    }
    return plan
  }

  /// Explanations for an operator of what the loss of records means in the topics that protect clients, keyed
  /// by topic name.
  private static let consequences = [
    ResourceOwners.topicName:
      "the lost records name owners: each group, transactional ID, position or producer ID among them goes to the next user "
      + "that uses it, unless a principal lists it",
    "varve.access":
      "the lost records are changes of principals: a principal whose revocation is lost has access again once the tables are rebuilt. "
      + "Run `varve replay --projection access --accept-loss` before the node starts, or in a cluster right afterwards. Then check `varve access list`",
    "__transaction_state":
      "the lost records are states of transactions: the next start aborts each open transaction with records that it no longer "
      + "knows, and fences its producer",
  ]
}

extension RepairPlan {
  /// The plan, preceded by steps that were executed before it.
  func adding(_ earlier: [RepairStep]) -> RepairPlan {
    RepairPlan(
      partition: partition, issues: issues, steps: earlier + steps, aside: aside, lost: lost, doubts: doubts,
      isUncertain: isUncertain, extent: extent, isExecuted: isExecuted, segmentActions: segmentActions,
      gaps: gaps,
      endBefore: endBefore, isCutting: isCutting, aborted: aborted)
  }
}
