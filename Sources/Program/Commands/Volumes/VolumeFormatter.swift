import CommandLine
import Configuration
import Core
import Node
import Operations
import RecordStreams

extension VolumeOperations.Volume {
  static func table(_ volumes: [Self]) -> TextTable {
    var table = TextTable(
      .text("SERVER"), .number("VOLUME"), .text("COLLECTION"), .text("STATE"), .text("REPLICATION"),
      .text("TTL"),
      .text("DISK"), .number("SIZE"), .number("NEEDLES"), .text("DIRECTORY"))
    for volume in volumes {
      table.append(
        volume.server, String(volume.volume), volume.collection.isEmpty ? "-" : volume.collection,
        volume.state, volume.replication, volume.ttl.isEmpty ? "-" : volume.ttl, volume.disk,
        ByteSize(bytes: volume.dataBytes).approximate, String(volume.needles),
        volume.directory)
    }
    return table
  }

  /// All details, one per line.
  var text: String {
    var lines = ["volume       \(volume)", "server       \(server)", "directory    \(directory)"]
    let reasons = seals.joined(separator: ", ")
    lines.append("state        \(state)" + (reasons.isEmpty ? "" : ": \(reasons)"))
    if !collection.isEmpty { lines.append("collection   \(collection)") }
    lines.append("replication  \(replication)")
    if !ttl.isEmpty { lines.append("ttl          \(ttl)") }
    lines += [
      "disk         \(disk)", "version      \(version)",
      "size         \(ByteSize(bytes: dataBytes).approximate)",
      "needles      \(needles), \(deletedNeedles) of them deleted",
      "garbage      \(ByteSize(bytes: deletedBytes).approximate)",
      "vacuums      \(vacuums)",
    ]
    if let faults { lines.append("faults       \(faults)") }
    if !source.isEmpty { lines.append("copied from  \(source)") }
    lines += [
      "since        \(RecordFormatter.time(cameAt))", "last event   \(RecordFormatter.time(changedAt))",
    ]
    return lines.map { TerminalText.sanitized($0) + "\n" }.joined()
  }
}

extension VolumeOperations.Shards {
  static func table(_ shards: [Self]) -> TextTable {
    var table = TextTable(
      .text("SERVER"), .number("VOLUME"), .text("COLLECTION"), .text("SHARDS"), .text("UNMOUNTED"),
      .text("OF"),
      .text("DISK"), .text("DIRECTORY"))
    for entry in shards {
      table.append(
        entry.server, String(entry.volume), entry.collection.isEmpty ? "-" : entry.collection,
        list(entry.shards), list(entry.unmountedShards), entry.counts, entry.disk, entry.directory)
    }
    return table
  }

  private var counts: String { "\(dataShards)+\(parityShards)" }

  /// The shard numbers with consecutive ones as ranges: `0-6,13`.
  private static func list(_ shards: [Int]) -> String {
    var ranges: [ClosedRange<Int>] = []
    for number in shards {
      if let last = ranges.last, last.upperBound == number - 1 {
        ranges[ranges.count - 1] = last.lowerBound...number
      } else {
        ranges.append(number...number)
      }
    }
    let texts = ranges.map { $0.count == 1 ? "\($0.lowerBound)" : "\($0.lowerBound)-\($0.upperBound)" }
    return texts.isEmpty ? "-" : texts.joined(separator: ",")
  }

  /// All details, one per line.
  var text: String {
    var lines = [
      "volume       \(volume), in shards", "server       \(server)",
      "directory    \(directory)", "shards       \(Self.list(shards)) of \(counts)",
    ]
    if !unmountedShards.isEmpty { lines.append("unmounted    \(Self.list(unmountedShards))") }
    if !collection.isEmpty { lines.append("collection   \(collection)") }
    lines.append("disk         \(disk)")
    if cutAtNs > 0 {
      lines.append("cut          \(RecordFormatter.time(Int64(cutAtNs / 1_000_000)))")
    }
    if !source.isEmpty { lines.append("copied from  \(source)") }
    lines += [
      "since        \(RecordFormatter.time(cameAt))", "last event   \(RecordFormatter.time(changedAt))",
    ]
    return lines.map { TerminalText.sanitized($0) + "\n" }.joined()
  }
}
