import Core
import Disk
import Needles
import Runtime
import SimulatedDisk
import TestKit

/// Any bytes as the checksums of shards.
let shardChecksumsFuzz = FuzzTarget(name: "shard-checksums") { bytes in
  do throws(NeedleError) {
    guard let checksums = try ShardChecksums.parse(ByteBuffer(copying: bytes)) else { return }
    law(try ShardChecksums.parse(checksums.file) == checksums, "checksums changed")
  } catch {
    // Refused.
  }
}

/// Any bytes as the index, the journal and the description of a volume in shards: the first two say how many belong to
/// the index, the third how many to the journal. Folding the journal must not change which needles are live.
let erasureVolumeFuzz = FuzzTarget(name: "erasure-volume") { bytes in
  guard bytes.count >= 3 else { return }
  let indexEnd = min(3 + (Int(bytes[0]) << 8 | Int(bytes[1])), bytes.count)
  let journalEnd = min(indexEnd + Int(bytes[2]), bytes.count)
  let parts = VolumeDependencies(files: SimulatedFileSystem(), pool: erasurePool, time: ManualTime())
  let paths = VolumePaths(id: 1, directory: "/v")
  do {
    try parts.files.createDirectories("/v")
    for (file, range) in [
      (VolumeFile.shardIndex, 3..<indexEnd), (.shardJournal, indexEnd..<journalEnd),
      (.info, journalEnd..<bytes.count),
    ] {
      let content = ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes[range]))
      try parts.files.replace(atomically: paths.path(file), with: content)
    }
    let before = try look(at: paths, parts)

    law(try look(at: paths, parts) == before, "opening the volume has changed its needles")
  } catch {
    // Only the description may be refused, or what it says of the layout.
    switch error {
    case ErasureError.needle(.malformed), ErasureError.needle(.unsupportedVersion): break
    default: law(false, "\(error)")
    }
  }
}

/// The live needles of a volume, each with where it is.
private func look(at paths: VolumePaths, _ parts: VolumeDependencies) throws(ErasureError) -> [NeedleID:
  IndexEntry]
{
  let volume = try ErasureVolume.open(paths, parts)
  var live: [NeedleID: IndexEntry] = [:]
  guard let index = volume.index else { return live }
  for place in 0..<index.count {
    do throws(ErasureError) {
      let row = try volume.locate(index[place].id)
      live[row.id] = row
      let end = row.offset + volume.version.recordBytes(size: row.size)
      let pieces = try volume.layout().pieces(of: row.offset..<min(end, row.offset + (64 << 20)))
      law(pieces.allSatisfy { $0.count > 0 && $0.shard < volume.counts.data }, "a piece that is none")
    } catch {
      // Not found by halving in an index without order, deleted, or of a volume whose layout nobody knows.
    }
  }
  return live
}

private let erasurePool: BlockingPool = {
  do throws(ThreadError) {
    return try BlockingPool(name: "fuzz", threads: 1, queueLimit: 16)
  } catch {
    preconditionFailure("no thread for the pool: \(error)")
  }
}()
