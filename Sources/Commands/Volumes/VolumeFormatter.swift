import CommandLine
import Configuration
import Core
import JSON
import RecordStreams
import Volumes

extension MappedVolume {
  static func table(_ volumes: [MappedVolume]) -> TextTable {
    var table = TextTable(
      .text("SERVER"), .number("VOLUME"), .text("COLLECTION"), .text("STATE"), .text("REPLICATION"),
      .text("TTL"),
      .text("DISK"), .number("SIZE"), .number("NEEDLES"), .text("DIRECTORY"))
    for volume in volumes {
      let about = volume.description
      table.append(
        volume.server, volume.id.description, about.collection.isEmpty ? "-" : about.collection,
        volume.state.rawValue, about.replication, about.ttl.isEmpty ? "-" : about.ttl, volume.disk,
        ByteSize(bytes: volume.condition.dataBytes).approximate, String(volume.condition.needles),
        about.directory)
    }
    return table
  }

  private var disk: String { description.diskType.isEmpty ? "hdd" : description.diskType }

  /// All details, one per line.
  var text: String {
    var lines = ["volume       \(id)", "server       \(server)", "directory    \(description.directory)"]
    let reasons = condition.seals.words.joined(separator: ", ")
    lines.append("state        \(state.rawValue)" + (reasons.isEmpty ? "" : ": \(reasons)"))
    if !description.collection.isEmpty { lines.append("collection   \(description.collection)") }
    lines.append("replication  \(description.replication)")
    if !description.ttl.isEmpty { lines.append("ttl          \(description.ttl)") }
    lines += [
      "disk         \(disk)", "version      \(description.needleVersion)",
      "size         \(ByteSize(bytes: condition.dataBytes).approximate)",
      "needles      \(condition.needles), \(condition.deletedNeedles) of them deleted",
      "garbage      \(ByteSize(bytes: condition.deletedBytes).approximate)",
      "vacuums      \(condition.vacuums)",
    ]
    if let faults { lines.append("faults       \(faults)") }
    if !source.isEmpty { lines.append("copied from  \(source)") }
    lines += [
      "since        \(RecordFormatter.time(firstSeen))", "last event   \(RecordFormatter.time(changed))",
    ]
    return lines.map { TerminalText.sanitized($0) + "\n" }.joined()
  }

  func write(to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("server", server)
    writer.member("volume", Int(id.rawValue))
    writer.member("state", state.rawValue)
    writer.key("seals")
    writer.beginArray()
    for reason in condition.seals.words { writer.string(reason) }
    writer.endArray()
    writer.member("collection", description.collection)
    writer.member("replication", description.replication)
    writer.member("ttl", description.ttl)
    writer.member("disk", disk)
    writer.member("directory", description.directory)
    writer.member("source", source)
    for (key, number) in [
      ("version", description.needleVersion), ("data_bytes", condition.dataBytes),
      ("needles", condition.needles), ("deleted_needles", condition.deletedNeedles),
      ("deleted_bytes", condition.deletedBytes), ("vacuums", condition.vacuums),
    ] {
      writer.member(key, number)
    }
    if let faults {
      writer.member("faults", faults)
    }
    writer.member("came_at", firstSeen)
    writer.member("changed_at", changed)
    writer.endObject()
  }
}

extension MappedShards {
  static func table(_ shards: [MappedShards]) -> TextTable {
    var table = TextTable(
      .text("SERVER"), .number("VOLUME"), .text("COLLECTION"), .text("SHARDS"), .text("UNMOUNTED"),
      .text("OF"),
      .text("DISK"), .text("DIRECTORY"))
    for entry in shards {
      let about = entry.description
      table.append(
        entry.server, about.id.description, about.collection.isEmpty ? "-" : about.collection,
        list(about.mounted), list(about.unmounted), entry.counts, entry.disk, about.directory)
    }
    return table
  }

  private var counts: String { "\(description.dataShards)+\(description.parityShards)" }
  private var disk: String { description.diskType.isEmpty ? "hdd" : description.diskType }

  /// The shard numbers with consecutive ones as ranges: `0-6,13`.
  private static func list(_ shards: ShardNumbers) -> String {
    var ranges: [ClosedRange<Int>] = []
    for number in shards.numbers {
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
      "volume       \(description.id), in shards", "server       \(server)",
      "directory    \(description.directory)", "shards       \(Self.list(description.mounted)) of \(counts)",
    ]
    if !description.unmounted.isEmpty { lines.append("unmounted    \(Self.list(description.unmounted))") }
    if !description.collection.isEmpty { lines.append("collection   \(description.collection)") }
    lines.append("disk         \(disk)")
    if description.cutAt > 0 {
      lines.append("cut          \(RecordFormatter.time(Int64(description.cutAt / 1_000_000)))")
    }
    if !source.isEmpty { lines.append("copied from  \(source)") }
    lines += [
      "since        \(RecordFormatter.time(firstSeen))", "last event   \(RecordFormatter.time(changed))",
    ]
    return lines.map { TerminalText.sanitized($0) + "\n" }.joined()
  }

  func write(to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("server", server)
    writer.member("volume", Int(description.id.rawValue))
    writer.member("state", "shards")
    for (key, shards) in [("shards", description.mounted), ("unmounted_shards", description.unmounted)] {
      writer.key(key)
      writer.beginArray()
      for number in shards.numbers { writer.integer(number) }
      writer.endArray()
    }
    writer.member("collection", description.collection)
    writer.member("disk", disk)
    writer.member("directory", description.directory)
    writer.member("source", source)
    for (key, number) in [
      ("data_shards", description.dataShards), ("parity_shards", description.parityShards),
      ("cut_at_ns", description.cutAt),
    ] {
      writer.member(key, number)
    }
    writer.member("came_at", firstSeen)
    writer.member("changed_at", changed)
    writer.endObject()
  }
}
