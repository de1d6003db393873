import Core
import Disk
import Needles
import Runtime
import SimulatedDisk
import TestKit

/// Any bytes as a record of each version. What is taken must come out the same when it is written and read
/// again.
let needleFuzz = FuzzTarget(name: "needle") { bytes in
  let record = ByteBuffer(copying: bytes)
  for version in NeedleVersion.allCases {
    do throws(NeedleError) {
      var needle = try Needle(record: record, version: version)
      // Fields that a body ended before are written as empty ones: only the second record must equal the
      // first.
      let first = try needle.record(version: version)
      var again = try Needle(record: first, version: version)
      law(
        again.data == needle.data && again.name == needle.name && again.pairs == needle.pairs,
        "a field changed")
      law(try again.record(version: version) == first, "a record changed")
    } catch {
      // Refused.
    }
  }
}

/// Any bytes as a description.
let volumeInfoFuzz = FuzzTarget(name: "volume-info") { bytes in
  let text = ByteBuffer(copying: bytes)
  do throws(NeedleError) {
    let info = try VolumeInfo(json: text.readable)
    law(try VolumeInfo(json: info.json.readable) == info, "a description changed")
  } catch {
    // Refused.
  }
}

/// Any bytes as the data and the index of a volume: the first two say how many belong to the index. Opening
/// it must not fail, nor looking for every needle that the index names; and repair must leave a volume that
/// is sound.
let needleVolumeFuzz = FuzzTarget(name: "needle-volume") { bytes in
  guard bytes.count >= 2 else { return }
  let indexBytes = min(Int(bytes[0]) << 8 | Int(bytes[1]), bytes.count - 2)
  let files = SimulatedFileSystem()
  do {
    try files.createDirectories("/v")
    var data = Superblock().encoded
    data.append(UnsafeRawBufferPointer(rebasing: bytes[(2 + indexBytes)...]))
    try files.replace(atomically: "/v/1.dat", with: data)
    try files.replace(
      atomically: "/v/1.idx",
      with: ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes[2..<(2 + indexBytes)])))
    let paths = VolumePaths(id: 1, directory: "/v")
    var parts = VolumeDependencies(files: files, pool: volumePool, time: ManualTime())
    look(at: try NeedleVolume.open(paths, parts), bytes, indexBytes)
    parts.repairsTails = true
    let repaired = try NeedleVolume.open(paths, parts)
    law(repaired.statistics.isWritable, "a repaired volume takes no writes")
    look(at: repaired, bytes, indexBytes)
    parts.repairsTails = false
    law(try NeedleVolume.open(paths, parts).statistics.isWritable, "a repaired volume is not sound")
  } catch {
    law(false, "\(error)")
  }
}

private func look(at volume: NeedleVolume, _ bytes: UnsafeRawBufferPointer, _ indexBytes: Int) {
  for place in stride(from: 2, to: 2 + indexBytes - 16, by: 17) {
    let row = IndexEntry(bytes, at: place, width: .five)
    do throws(NeedleError) {
      _ = try volume.read(volume.locate(row.id, includingDeleted: true))
    } catch {
      // There is no such needle, or its record is none.
    }
  }
}

private let volumePool: BlockingPool = {
  do throws(ThreadError) {
    return try BlockingPool(name: "fuzz", threads: 2, queueLimit: 16)
  } catch {
    preconditionFailure("no thread for the pool: \(error)")
  }
}()
