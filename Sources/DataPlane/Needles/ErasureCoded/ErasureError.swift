public import Disk
public import Runtime

/// An error of an erasure-coded volume. SeaweedFS's shells and servers look for some of the texts.
public enum ErasureError: FileErrorWrapper, Equatable, Sendable {
  /// The needle is missing, deleted or corrupt.
  case needle(NeedleError)
  /// There is no shard index, and so no location of any needle.
  case noIndex(VolumeID)
  /// The shard is not on this server.
  case shardNotFound(VolumeID, shard: Int)
  /// Fewer shards are available than there are data shards.
  case tooFewShards(VolumeID, found: Int, needed: Int, missing: [Int])
  /// Neither description nor shards determine the layout of the data.
  case unknownLayout(VolumeID, String)
  /// All needles are deleted, so there is no volume to decode.
  case noLiveNeedles(VolumeID)
  /// The data has needles that the shard index lacks, or a row of the index is invalid.
  case incompleteIndex(VolumeID, String)
  /// The decoded data does not have what the index and the description say.
  case undecodable(VolumeID, String)
  /// The volume has writes or deletions that its shards lack.
  case outdatedShards(VolumeID)
  /// The server has a later encoding of the volume than the shards in the directory.
  case supersededShards(VolumeID, directory: FilePath)
  /// The file with the checksums is invalid.
  case unusableChecksums(VolumeID, String)
  /// More shards differ from their checksums than there are parity shards, so the checksums are stale.
  case staleChecksums(VolumeID, shards: [Int])
  /// Shards without checksums are inconsistent, and too few are present to identify the corrupt ones.
  case inconsistentShards(VolumeID, offset: Int)
  case stopped(VolumeID)
  case file(FileError)
  /// The thread pool did not run the operation.
  case notRun(PoolError)
}

extension ErasureError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .needle(let error): "\(error)"
    case .noIndex(let id): "ec volume \(id): no .ecx index found"
    case .shardNotFound(let id, let shard): "not found ec shard \(id).\(shard)"
    case .tooFewShards(let id, let found, let needed, let missing):
      "ec volume \(id): not enough shards: found \(found) shards, need at least \(needed) (data shards), "
        + "missing shards: \(missing)"
    case .unknownLayout(let id, let reason): "ec volume \(id): unknown layout of the shards: \(reason)"
    case .noLiveNeedles(let id): "ec volume \(id) has no live entries"
    case .incompleteIndex(let id, let fault):
      "ec volume \(id): the .ecx does not account for the data: \(fault); keep the shards, and restore the "
        + ".ecx from another server that has some"
    case .undecodable(let id, let fault):
      "ec volume \(id): the decoded data is wrong: \(fault); keep the shards, restore the .vif and the .ecx "
        + "from another server that has some, and run ec.scrub; delete a needle only if no other is affected"
    case .outdatedShards(let id):
      "volume \(id) was changed after it was encoded, and its shards lack the changes: keep the volume, mount "
        + "it if necessary, and run ec.encode to replace the shards"
    case .supersededShards(let id, let directory):
      "ec volume \(id): the shards in \(directory) are of an earlier encoding than another directory's .vif: "
        + "once the later encoding is complete, VolumeEcShardsDelete with full_teardown and the encode_ts_ns of that "
        + "encoding deletes only the earlier shards"
    case .unusableChecksums(let id, let reason):
      "ec volume \(id): the checksums of its shards cannot be used: \(reason); ec.decode and then ec.encode "
        + "write new ones, and VolumeEcShardsRebuild with unsafe_ignore_sidecar rebuilds shards without them"
    case .staleChecksums(let id, let shards):
      "ec volume \(id): shards \(shards) differ from their checksums, more than can be lost: suspect stale sidecar"
    case .inconsistentShards(let id, let offset):
      "ec volume \(id): shards are inconsistent at offset \(offset), and the corrupt ones cannot be identified"
    case .stopped(let id): "ec volume \(id) is closed"
    case .file(let error): "\(error)"
    case .notRun(let error): "not run: \(error)"
    }
  }
}

/// Runs an operation of a needle volume, and converts its error.
@inline(__always)
func withNeedles<Output: ~Copyable>(
  _ work: () throws(NeedleError) -> Output
) throws(ErasureError) -> Output {
  do {
    return try work()
  } catch {
    switch error {
    case .file(let error): throw .file(error)
    case .notRun(let error): throw .notRun(error)
    default: throw .needle(error)
    }
  }
}

extension BlockingPool {
  /// Runs blocking work.
  func onShards<Output: Sendable>(
    _ work: @escaping @Sendable () throws(ErasureError) -> Output
  ) async throws(ErasureError) -> Output {
    try await perform(whenFull: .wait, refusal: { ErasureError.notRun($0) }, work)
  }
}
