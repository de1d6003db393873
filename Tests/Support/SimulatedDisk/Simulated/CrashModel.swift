import Runtime
import TestKit

/// The possible effects of a power cut on unsynced data. The presets cover real disks and file systems: code
/// that is safe under `hostile` is safe on all of them.
public struct CrashModel: Hashable, Sendable {
  /// The order in which directory changes become durable.
  public enum Names: String, Hashable, Sendable {
    /// As on ext4 or XFS: a crash keeps a prefix of the changes, and syncing one directory also persists
    /// earlier changes of others.
    case journaled
    /// As POSIX allows: each change survives on its own until the directory is synced. A rename inside one
    /// directory is atomic; one between two may leave both names, or none.
    case unordered
  }

  /// The size and alignment of atomic disk writes: 512 for a sector; 1 tears writes anywhere.
  public var atomicBytes: Int
  /// The order in which directory changes become durable.
  public var names: Names
  /// True when a file's new size becomes durable only after the data in its new blocks (ext4's
  /// `data=ordered`). Otherwise the file may end with zeros after a crash. In both cases the rest of a block
  /// that existed before may become zeros.
  public var dataBeforeSize: Bool
  /// True when a crash keeps a prefix of the bytes that were written to a file.
  public var writesInOrder: Bool

  public init(atomicBytes: Int, names: Names, dataBeforeSize: Bool, writesInOrder: Bool = false) {
    precondition(atomicBytes > 0, "the disk writes at least one byte at a time")
    self.atomicBytes = atomicBytes
    self.names = names
    self.dataBeforeSize = dataBeforeSize
    self.writesInOrder = writesInOrder
  }

  /// All that POSIX and a disk with 512-byte sectors allow.
  public static let hostile = CrashModel(atomicBytes: 512, names: .unordered, dataBeforeSize: false)
  /// Like `hostile`, with writes torn at any byte.
  public static let tornAnywhere = CrashModel(atomicBytes: 1, names: .unordered, dataBeforeSize: false)
  /// Like `hostile`, with writes that end at any byte. Unlike `tornAnywhere` it leaves no hole within a sector, which the log cannot
  /// tell from damage to an acknowledged batch.
  public static let cutAnywhere = CrashModel(
    atomicBytes: 1, names: .unordered, dataBeforeSize: false, writesInOrder: true)
  /// A journaling file system in its default mode.
  public static let journaled = CrashModel(atomicBytes: 512, names: .journaled, dataBeforeSize: true)
}

/// The unsynced changes that survive a crash.
public enum Survival: Hashable, Sendable, CustomStringConvertible {
  /// None.
  case nothing
  /// All, as when only the process died.
  case everything
  /// A seeded selection that the model allows: whole and partial writes, later writes without earlier ones,
  /// sizes without data, names without files.
  case random(seed: UInt64)

  public var description: String {
    switch self {
    case .nothing: "nothing unsynced survives"
    case .everything: "everything survives"
    case .random(let seed): "survival by seed \(seed)"
    }
  }
}

/// The number of a file's pending changes that survive a crash, for each atomic unit of its data and for its
/// metadata.
///
/// Deciding each sector at random would almost never lose, or keep, just one. So a pattern is drawn first;
/// together the patterns cover the failures of real disks.
struct FileSurvival {
  private enum Pattern {
    case nothing
    case everything
    /// The changes before `count` survive; of the next, the units before `cut`, or those from it on.
    case torn(count: Int, cut: Int, keepsHead: Bool)
    /// Each unit keeps a random number of changes.
    case scattered
    /// One unit loses all changes.
    case oneLost(unit: Int)
    /// Only one unit keeps its changes.
    case oneKept(unit: Int)
  }

  private let changes: Int
  private let pattern: Pattern
  private let salt: UInt64
  /// The number of surviving changes to size and blocks.
  let metadataKept: Int

  init(_ survival: Survival, changes: [FileChange], inode: Int, model: CrashModel) {
    self.changes = changes.count
    switch survival {
    case .nothing:
      pattern = .nothing
      salt = 0
      metadataKept = 0
    case .everything:
      pattern = .everything
      salt = 0
      metadataKept = changes.count
    case .random(let seed):
      let random = SeededRandom(seed: seed ^ (UInt64(truncatingIfNeeded: inode) &* 0x9e37_79b9_7f4a_7c15))
      salt = random.next()
      pattern = Self.draw(changes, model, random)
      metadataKept =
        switch random.next(below: 3) {
        case 0: 0
        case 1: changes.count
        default: Int(random.next(below: UInt64(changes.count + 1)))
        }
    }
  }

  private static func draw(
    _ changes: [FileChange], _ model: CrashModel, _ random: SeededRandom
  ) -> Pattern {
    let atomicBytes = model.atomicBytes
    let writes = changes.indices.filter { changes[$0].writtenRange != nil }
    guard !writes.isEmpty else { return .everything }
    let chosen = writes[Int(random.next(below: UInt64(writes.count)))]
    let range = changes[chosen].writtenRange ?? 0..<1
    let units = range.lowerBound / atomicBytes...max(range.lowerBound, range.upperBound - 1) / atomicBytes
    let unit = units.lowerBound + Int(random.next(below: UInt64(units.count)))
    switch random.next(below: model.writesInOrder ? 4 : 8) {
    case 0: return .nothing
    case 1: return .everything
    case 2, 3: return .torn(count: chosen, cut: unit, keepsHead: true)
    case 4: return .torn(count: chosen, cut: unit, keepsHead: false)
    case 5: return .oneLost(unit: unit)
    case 6: return .oneKept(unit: unit)
    default: return .scattered
    }
  }

  /// The number of changes that survive in a unit.
  func dataKept(unit: Int) -> Int {
    switch pattern {
    case .nothing: return 0
    case .everything: return changes
    case .torn(let count, let cut, let keepsHead):
      return (unit < cut) == keepsHead ? min(count + 1, changes) : count
    case .oneLost(let lost): return unit == lost ? 0 : changes
    case .oneKept(let kept): return unit == kept ? changes : 0
    case .scattered:
      // SplitMix64's finalizer, so that neighbouring units get unrelated numbers.
      var z = salt ^ (UInt64(truncatingIfNeeded: unit) &* 0x9e37_79b9_7f4a_7c15)
      z = (z ^ (z >> 30)) &* 0xbf58_476d_1ce4_e5b9
      z = (z ^ (z >> 27)) &* 0x94d0_49bb_1331_11eb
      z ^= z >> 31
      switch z & 3 {
      case 0: return 0
      case 1: return changes
      default: return Int((z >> 2) % UInt64(changes + 1))
      }
    }
  }
}

/// Selects the directory changes that survive a crash.
enum NameSurvival {
  /// Returns one flag per change.
  static func choose(_ survival: Survival, count: Int, model: CrashModel.Names) -> [Bool] {
    switch survival {
    case .nothing: return Array(repeating: false, count: count)
    case .everything: return Array(repeating: true, count: count)
    case .random(let seed):
      guard count > 0 else { return [] }
      let random = SeededRandom(seed: seed &+ 0x6e61_6d65)
      let one = Int(random.next(below: UInt64(count)))
      let kept = Int(random.next(below: UInt64(count + 1)))
      let pattern = random.next(below: model == .journaled ? 3 : 7)
      switch pattern {
      case 0: return Array(repeating: false, count: count)
      case 1: return Array(repeating: true, count: count)
      case 2: return (0..<count).map { $0 < kept }
      case 3: return (0..<count).map { $0 != one }
      case 4: return (0..<count).map { $0 == one }
      default: return (0..<count).map { _ in random.next() & 1 == 0 }
      }
    }
  }
}
