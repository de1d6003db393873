import Chunks
public import Database
import FileInterface
public import Namespace
import Runtime

/// An operator's view of files, with the disks as they were when it was created. It reads no chunks and checks no permissions.
public struct FileInspector: Sendable {
  let service: FileService
  private let rules: RedundancyRules
  private let diskNames: [DiskNumber: String]
  /// True if no stripe of the file system is known to lack a chunk.
  public let areAllStripesWhole: Bool

  public init(_ service: FileService) {
    let monitor = RedundancyMonitor(service)
    self.service = service
    rules = monitor.rules
    diskNames = Dictionary(service.chunks.disks.map { ($0.number, $0.id) }) { first, _ in first }
    let redundancy = monitor.redundancy
    areAllStripesWhole =
      redundancy.degradedStripes + redundancy.lostStripes == 0
      && monitor.conditions == monitor.refreshedConditions
  }

  /// Runs a query that may take long.
  public func read<Output: Sendable>(
    _ query: @escaping @Sendable (NamespaceQueries) async throws(DatabaseError) -> Output
  ) async throws(FileOperationError) -> Output {
    try await service.scan(query)
  }

  /// The attributes including the writes that are not committed yet.
  public func current(_ stored: FileAttributes) -> FileAttributes { service.current(stored) }

  /// The number of handles that all clients have for a file.
  public func handles(of inode: InodeNumber) -> Int {
    service.openFile(inode)?.state.withLock { $0.handles } ?? 0
  }

  /// The number of disks that a stripe can lose, or nil if the stripe cannot be read.
  public func spareDisks(of stripe: FileStripe) -> Int? { rules.spareDisks(of: StripeLayout(stripe)) }

  public func isDegraded(_ stripe: FileStripe) -> Bool { rules.isDegraded(StripeLayout(stripe)) }

  /// Returns, for each chunk of a stripe, the name of its disk, if any, and whether that disk is reliable.
  public func chunks(of stripe: FileStripe) -> [(disk: String?, isSound: Bool)] {
    StripeLayout(stripe).disks.map { disk in
      let alone = StripeLayout(dataChunks: 1, parityChunks: 0, disks: [disk], contentBytes: 0)
      return (disk.flatMap { diskNames[$0] }, !rules.isDegraded(alone))
    }
  }
}
