import Cluster
import CommandLine
import Configuration
import Core
import JSON
import RecordStreams
import Runtime

extension ClusterNode {
  static func table(_ nodes: [ClusterNode], disks: [ClusterDisk]) -> TextTable {
    var table = TextTable(
      .text("NAME"), .text("STATE"), .text("FAILURE DOMAIN"), .number("DISKS"), .number("FREE"),
      .text("ADDRESS"), .text("ID"))
    for node in nodes {
      let nodeDisks = disks.filter { $0.node == node.id && $0.state != .retired }
      table.append(
        node.name, node.state.rawValue, node.failureDomain.isEmpty ? "-" : node.failureDomain,
        String(nodeDisks.count),
        ByteSize(bytes: nodeDisks.reduce(0) { $0 + $1.freeBytes }).approximate,
        node.addresses.first ?? "-", node.id.description)
    }
    return table
  }

  /// All details, one per line.
  var text: String {
    var lines = [
      "node      \(name)", "id        \(id)",
      "state     \(state.rawValue)" + (standing == .active ? "" : ", \(liveness)"),
      "joined    \(RecordFormatter.time(joined))",
      "liveness  \(liveness) since \(RecordFormatter.time(livenessSince))",
    ]
    if standing != .active {
      let forced = isForced ? ", by force" : ""
      lines.append(
        "standing  \(standing) since \(RecordFormatter.time(standingSince))\(forced)"
          + (standingReason.isEmpty ? "" : ": \(standingReason)"))
    }
    if !failureDomain.isEmpty { lines.append("domain    \(failureDomain)") }
    if !softwareRelease.isEmpty { lines.append("release   \(softwareRelease)") }
    for address in addresses { lines.append("address   \(address)") }
    return lines.map { TerminalText.sanitized($0) + "\n" }.joined()
  }

  func write(to writer: inout JSONWriter, disks: [ClusterDisk]? = nil) {
    writer.beginObject()
    writer.member("id", id.description)
    writer.member("name", name)
    writer.member("state", state.rawValue)
    writer.member("standing", standing.description)
    writer.member("standing_since", standingSince)
    writer.member("standing_reason", standingReason)
    writer.member("forced", isForced)
    writer.member("liveness", liveness.description)
    writer.member("liveness_since", livenessSince)
    writer.member("joined_at", joined)
    writer.member("failure_domain", failureDomain)
    writer.member("release", softwareRelease)
    writer.key("addresses")
    writer.beginArray()
    for address in addresses { writer.string(address) }
    writer.endArray()
    if let disks {
      writer.key("disks")
      writer.beginArray()
      for disk in disks { disk.write(to: &writer) }
      writer.endArray()
    }
    writer.endObject()
  }
}

extension ClusterDisk {
  static func table(_ disks: [ClusterDisk], names: [NodeID: String]) -> TextTable {
    var table = TextTable(
      .text("NODE"), .text("DISK"), .text("STATE"), .number("TOTAL"), .number("FREE"), .number("MIN FREE"),
      .text("PATH"), .text("ID"), .text("ERROR"))
    for disk in disks {
      table.append(
        names[disk.node] ?? disk.node.description, disk.name, disk.state.description,
        disk.totalBytes == 0 ? "-" : ByteSize(bytes: disk.totalBytes).approximate,
        disk.totalBytes == 0 ? "-" : ByteSize(bytes: disk.freeBytes).approximate,
        ByteSize(bytes: disk.minFreeBytes).approximate, disk.path, disk.id.description, disk.error)
    }
    return table
  }

  func write(to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("id", id.description)
    writer.member("node", node.description)
    writer.member("name", name)
    writer.member("path", path)
    writer.member("state", state.description)
    writer.member("total_bytes", totalBytes)
    writer.member("free_bytes", freeBytes)
    writer.member("min_free_bytes", minFreeBytes)
    writer.member("error", error)
    writer.member("added_at", added)
    writer.member("updated_at", updated)
    writer.endObject()
  }
}

extension ClusterPolicy {
  static func table(_ policies: [ClusterPolicy]) -> TextTable {
    var table = TextTable(.text("PATH"), .text("SHARDS"), .text("STRIPE"), .text("SET"), .text("ID"))
    for policy in policies {
      table.append(
        policy.path.text, policy.coding.description, policy.coding.stripe, RecordFormatter.time(policy.set),
        policy.id.description)
    }
    return table
  }

  func writeMembers(to writer: inout JSONWriter) {
    writer.member("id", id.description)
    writer.member("data_shards", coding.dataShards)
    writer.member("parity_shards", coding.parityShards)
    writer.member("stripe_bytes", coding.stripeBytes)
    writer.member("set_at", set)
  }
}

extension ErasureCoding {
  /// The stripe size in the format of `--stripe`.
  var stripe: String { ByteSize(bytes: stripeBytes).description }
}
