import Chunks
import Core
import Disk
public import EventLog
import FileInterface
public import Namespace
import Projections
import Runtime

/// The durability of a cluster. An event is committed on several nodes before its command returns, so no
/// change that was acknowledged can be lost.
public struct ReplicatedDurability: FileDurability {
  /// The lowest stripe version in a cluster. It is above all versions of a single node, which count
  /// microseconds.
  private static let firstVersion: UInt64 = 1 << 62
  /// The position of the leader epoch in a stripe version. The lower bits count the stripes of one leader.
  private static let epochShift: UInt64 = 40

  public let logCopies: LogCopies? = nil
  public let keepsEveryCommit = true
  private let epoch: UInt32
  private let mayLackEvents: Bool

  /// - Parameters:
  ///   - epoch: the leader epoch. It is part of each new version, so that two leaders never write chunks with the same name.
  ///   - mayLackEvents: true if the cluster has been recovered from a disaster.
  public init(epoch: UInt32, mayLackEvents: Bool) {
    self.epoch = epoch
    self.mayLackEvents = mayLackEvents
  }

  public func begin(_ service: FileService) async throws(FileOperationError) -> RunStart {
    guard epoch < Self.firstVersion >> Self.epochShift else {
      throw FileOperationError(
        .outOfRange, "the leader epoch \(epoch) does not fit into the versions of stripes")
    }
    // The single node that has founded the cluster may have crashed before.
    let crashed = try await service.lastRun().flatMap { $0.isRunning ? $0.generation : nil }
    try await service.skipLostNumbers(hasCrashed: crashed != nil, mayLackSyncedEvents: mayLackEvents)
    if let crashed {
      _ = try await service.submit(.recordRun(ServiceRun(generation: crashed, isRunning: false)))
    }
    service.stripeIO.newVersion(after: Self.firstVersion + UInt64(epoch) << Self.epochShift)
    return RunStart(
      mayHaveOrphans: true, lowestVersion: Self.firstVersion, isOfRecoveredCluster: mayLackEvents)
  }

  public func confirmLeadership(of service: FileService) async throws(FileOperationError) {
    // The request's own barrier may be older than the failure or the lock.
    do {
      try await RequestBarrier.scope(passesOnce: false) { try await service.namespace.passBarrier() }
    } catch {
      throw FileOperationError(.interrupted, "\(error)")
    }
  }

  // The replicated log leaves nothing to do for these three steps.
  public func end(_ service: FileService) {}
  public func sync(_ service: FileService) {}
  public func release(before offset: LogOffset, of service: FileService) {}
}
