import Core
public import Disk
import Runtime

/// Gives each partition directory the name that its own files state, and sets aside a directory whose name is
/// taken. The repair only renames, and can be repeated after a crash. This repair comes before the repair of
/// the topic list, which may still be damaged.
public struct DirectoryRepair: Sendable {
  public struct Move: Hashable, Sendable {
    public let from: PartitionID
    /// The new name; nil if the directory is set aside.
    public let to: PartitionID?
    let topicID: UUID?
    let hasRecords: Bool
    /// The path of the directory, once it has been set aside.
    public internal(set) var aside: FilePath?

    /// True if records leave the log.
    public var isLoss: Bool { to == nil && hasRecords }
  }

  private let log: LogDirectory

  public init(_ log: LogDirectory) { self.log = log }

  /// Plans the moves without changing anything.
  public func plan() throws(LogError) -> [Move] { try places().moves }

  /// Renames the directories, unless records would leave the log and `allowsLoss` is false. Throws
  /// `FileError.locked` if the log is open.
  public func run(allowsLoss: Bool) throws(LogError) -> (moves: [Move], isExecuted: Bool) {
    let lock = try LogError.wrapFileErrors { () throws(FileError) in
      try FileLock(log.files, at: log.lockPath, as: .current(time: SystemTime()))
    }
    let places = try places()
    var moves = places.moves
    let isExecuted = allowsLoss || !moves.contains(where: \.isLoss)
    if isExecuted {
      for (position, move) in moves.enumerated() where move.to == nil {
        moves[position].aside = try log.directories.setAside(move.from, topicID: move.topicID)
      }
      try rename(moves, places)
    }
    do throws(FileError) { try lock.release() } catch { throw .file(error) }
    return (moves, isExecuted)
  }

  private func rename(_ moves: [Move], _ places: DirectoryPlaces) throws(LogError) {
    var taken = Set(try log.partitionDirectories())
    var pending = moves.compactMap { move in move.to.map { (name: move.from, place: $0, move: move) } }
    while !pending.isEmpty {
      // If no target name is free, the directories have each other's names, and one directory takes a
      // temporary name to break the cycle.
      let next = pending.remove(at: pending.firstIndex { !taken.contains($0.place) } ?? 0)
      let source = log.path / next.name.directoryName
      let names = try [next.place] + places.waitingNames(for: next.move)
      guard let target = names.first(where: { !taken.contains($0) }) else {
        throw .malformedFile(path: source, reason: "cannot be renamed, because no name is free")
      }
      try LogError.wrapFileErrors { () throws(FileError) in
        try log.files.renameDurably(source, to: log.path / target.directoryName)
      }
      taken.remove(next.name)
      taken.insert(target)
      if target != next.place { pending.append((target, next.place, next.move)) }
    }
  }

  private func places() throws(LogError) -> DirectoryPlaces {
    let catalogue = try log.salvagedCatalogue()
    let deleting = Set(try log.survey(catalogue).deleting.flatMap(\.partitions))
    return DirectoryPlaces(
      try log.partitionDirectories().filter { !deleting.contains($0) }.map(log.directories.claim),
      listed: Dictionary(uniqueKeysWithValues: catalogue.topics.map { ($0.name, $0.id) }))
  }
}
