public import Core
public import Runtime

/// The steps that bring back the names that were deleted at and below a path.
///
/// Restored names stay in the history. So the plan of a second run has exactly the steps that the first run
/// has not done.
public struct RestorePlan: Sendable {
  /// A name that needs to exist.
  public struct Step: Sendable {
    /// The index of the directory's step.
    public let parent: Int
    /// The directory that has, or had, the name.
    public let origin: InodeNumber
    public let name: ByteBuffer
    public let inode: InodeNumber
    /// The name to restore; nil for a directory that only leads to other steps.
    public let deleted: DeletedName?
    /// The time of modification that the directory `inode` had before it was emptied.
    public fileprivate(set) var modified: Timestamp?
    /// False if the step neither restores a name nor leads to a step that does.
    public fileprivate(set) var isNeeded: Bool
  }

  /// A reason why a file or directory will not be as it was.
  public enum Loss: Hashable, Sendable {
    /// Names in the directory have expired; the last of them was deleted at this time.
    case expired(Timestamp)
    /// The file was written at this time.
    case overwritten(Timestamp)
  }

  /// The longest pause within one deletion. `rm -r` removes one name at a time, so nothing else marks where it began.
  public static let pauseMaximum = Duration.seconds(10)

  /// Parents come before their children. The first step is the root, and the further steps down to `target`
  /// are the path.
  public private(set) var steps = [
    Step(parent: 0, origin: .root, name: ByteBuffer(), inode: .root, deleted: nil, isNeeded: false)
  ]
  /// The index of the path's step.
  public let target: Int
  /// The losses, by the index of their steps.
  public private(set) var losses: [(step: Int, loss: Loss)] = []
  /// The time from which deletions are undone, or nil if there is no deletion to undo.
  public let since: Timestamp?
  /// The number of names that an earlier run has restored.
  public private(set) var restoredBefore = 0
  /// The number of names that stay deleted because they are older than the last deletion, or are older files
  /// with the same name.
  public private(set) var older = 0

  public init(_ history: DeletionHistory) {
    target = history.path.count
    since = history.asOf ?? Self.startOfLastDeletion(in: history)
    var walk = Walk(history)
    let first = choose(history.target.deleted, walk)
    guard let parent = first?.directory ?? history.currentParent, let ancestors = history.parents[parent]
    else {
      return
    }
    for ancestor in ancestors {
      steps.append(
        Step(
          parent: steps.count - 1, origin: steps[steps.count - 1].inode, name: ancestor.name,
          inode: ancestor.inode, deleted: ancestor.deleted,
          isNeeded: false))
    }
    if history.path.isEmpty {
      walk.waiting = [(step: 0, directories: [.root])]
      walk.visited = [.root]
    } else {
      add(first, history.target.entries, to: steps.count - 1, &walk)
    }
    var next = 0
    while next < walk.waiting.count {
      addContent(of: walk.waiting[next].directories, to: walk.waiting[next].step, &walk)
      next += 1
    }
    for index in steps.indices.reversed() where steps[index].isNeeded {
      steps[steps[index].parent].isNeeded = true
    }
  }

  /// Returns the names from a step's ancestor, which is left out, down to the step.
  public func names(of step: Int, below ancestor: Int = 0) -> [ByteBuffer] {
    sequence(first: step) { steps[$0].parent }.prefix { $0 > ancestor }.map { steps[$0].name }.reversed()
  }

  private static func startOfLastDeletion(in history: DeletionHistory) -> Timestamp? {
    let times = ([history.target] + history.directories.values).flatMap { $0.deleted.map(\.deleted) }.sorted(
      by: >)
    return zip(times, times.dropFirst()).first { later, earlier in isPause(from: earlier, to: later) }?.0
      ?? times.last
  }

  private static func isPause(from earlier: Timestamp, to later: Timestamp) -> Bool {
    .nanoseconds(later.nanoseconds - earlier.nanoseconds) > pauseMaximum
  }

  // MARK: The walk over the tree

  private struct Walk {
    let history: DeletionHistory
    /// Steps of directories, each with the inodes whose deleted names go into it.
    var waiting: [(step: Int, directories: [InodeNumber])] = []
    var visited: Set<InodeNumber> = []
    /// The directories that are in the tree now, or were deleted from it and are not restored.
    var placed: Set<InodeNumber> = []

    init(_ history: DeletionHistory) {
      self.history = history
      for directory in [history.target] + history.directories.values {
        placed.formUnion(directory.entries.map(\.file.inode))
        placed.formUnion(directory.deleted.filter { !$0.isRestored }.map(\.file.inode))
      }
    }
  }

  /// Chooses which of the files that have had a name is restored. `versions` is in the order of deletion.
  private mutating func choose(_ versions: [DeletedName], _ walk: Walk) -> DeletedName? {
    guard let since else { return nil }
    let recent = versions.filter { $0.deleted >= since }
    guard walk.history.asOf == nil else {
      // Files that existed at that time may have been moved into a newer directory.
      return recent.first { $0.file.created < since } ?? recent.last { $0.file.kind == .directory }
    }
    older += versions.dropLast(recent.isEmpty ? 0 : 1).count { !$0.isRestored }
    return recent.last
  }

  /// Adds the step of a name, from its deleted version and from what has the name now.
  private mutating func add(
    _ deleted: DeletedName?, _ entries: [DeletionHistory.Entry], to parent: Int, _ walk: inout Walk
  ) {
    let pending = deleted?.isRestored == false ? deleted : nil
    guard let name = deleted?.name ?? entries.first?.name, let file = deleted?.file ?? entries.first?.file,
      let origin = pending?.directory ?? entries.first?.directory ?? deleted?.directory
    else {
      return
    }
    if deleted?.isRestored == true { restoredBefore += 1 }
    if walk.history.isOverwritten(file) { losses.append((steps.count, .overwritten(file.modified))) }
    var directories = entries.filter { $0.file.kind == .directory }.map(\.file.inode)
    if let deleted, deleted.file.kind == .directory {
      // The rest of a directory that was restored to another path is still found under its former path.
      if pending != nil || !walk.placed.contains(file.inode) { directories.append(file.inode) }
    }
    directories.removeAll { !walk.visited.insert($0).inserted }
    if !directories.isEmpty { walk.waiting.append((steps.count, directories)) }
    let existed = walk.history.asOf.map { file.created < $0 } ?? true
    let inode = pending?.file.inode ?? directories.first ?? file.inode
    var step = Step(
      parent: parent, origin: origin, name: name, inode: inode, deleted: pending,
      isNeeded: pending != nil && existed)
    if let since, deleted?.file.inode == inode {
      // Each deletion has changed the directory's time, so only the first deletion has recorded the original
      // time.
      step.modified =
        walk.history.directories[inode]?.deleted.first { $0.deleted >= since }?.directoryModified
    }
    steps.append(step)
  }

  private mutating func addContent(of inodes: [InodeNumber], to step: Int, _ walk: inout Walk) {
    let directories = inodes.compactMap { walk.history.directories[$0] }
    if let since, let expired = directories.compactMap(\.lastExpired).max(),
      walk.history.asOf == nil ? !Self.isPause(from: expired, to: since) : expired >= since
    {
      losses.append((step, .expired(expired)))
    }
    let deleted = directories.flatMap(\.deleted)
    let entries = directories.flatMap(\.entries)
    var versions = Dictionary(grouping: deleted, by: \.name)
    var current = Dictionary(grouping: entries, by: \.name)
    for name in deleted.map(\.name) + entries.map(\.name) {
      let all = (versions.removeValue(forKey: name) ?? []).sorted { $0.deleted < $1.deleted }
      add(choose(all, walk), current.removeValue(forKey: name) ?? [], to: step, &walk)
    }
  }
}
