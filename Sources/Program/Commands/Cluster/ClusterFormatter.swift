import CommandLine
import Core
import Node
import Operations
import Runtime
import Topology

private func size(_ bytes: Int) -> String { ByteSize(bytes: max(0, bytes)).approximate }

extension ClusterAPI.Change {
  func text(_ message: String) -> String { TerminalText.sanitized(message) + (changed ? "" : " (no change)") }
}

extension ClusterAPI.Summary {
  var text: String {
    func counts(_ counts: [String: Int], _ states: [String]) -> String {
      let parts = states.filter { counts[$0] ?? 0 > 0 }.map { "\(counts[$0] ?? 0) \($0)" }
      return parts.isEmpty ? "none" : parts.joined(separator: ", ")
    }
    let policy = ErasureCoding(dataShards: dataShards, parityShards: parityShards, stripeBytes: stripeBytes)
    return """
      cluster   \(TerminalText.sanitized(name))
      id        \(TerminalText.sanitized(id))
      created   \(createdAt.brief)
      nodes     \(counts(nodes, NodeState.allCases.map(\.rawValue)))
      disks     \(counts(disks, DiskState.allCases.map(\.description)))
      capacity  \(size(totalBytes)), \(size(freeBytes)) free
      writable  \(size(writableBytes)): \(size(writableDataBytes)) of files
      policies  \(policies); that of / is \(policy.text)
      """
  }
}

extension ClusterAPI.Node {
  static func table(_ nodes: [Self]) -> TextTable {
    var table = TextTable(
      .text("NAME"), .text("STATE"), .text("FAILURE DOMAIN"), .number("DISKS"), .number("FREE"),
      .text("ID"))
    for node in nodes {
      table.append(
        node.name, node.state, node.failureDomain.isEmpty ? "-" : node.failureDomain,
        String(node.disks.count),
        size(node.disks.map(\.freeBytes).saturatingSum), node.id)
    }
    return table
  }

  /// All details, one per line, and the table of its disks.
  var text: String {
    let isActive = standing == NodeAdministrativeState.active.description
    var lines = [
      "node      \(name)", "id        \(id)", "state     \(state)" + (isActive ? "" : ", \(liveness)"),
      "joined    \(joinedAt.brief)", "liveness  \(liveness) since \(livenessSince.brief)",
    ]
    if !isActive {
      lines.append(
        "standing  \(standing) since \(standingSince.brief)\(forced ? ", by force" : "")"
          + (standingReason.isEmpty ? "" : ": \(standingReason)"))
    }
    if !failureDomain.isEmpty { lines.append("domain    \(failureDomain)") }
    let details = lines.map(TerminalText.sanitized).joined(separator: "\n")
    return disks.isEmpty ? details : "\(details)\n\n\(ClusterAPI.Disk.table(disks).text().dropLast())"
  }
}

extension ClusterAPI.Disk {
  static func table(_ disks: [Self]) -> TextTable {
    var table = TextTable(
      .text("NODE"), .text("DISK"), .text("STATE"), .number("TOTAL"), .number("FREE"), .number("MIN FREE"),
      .text("PATH"), .text("ID"), .text("ERROR"))
    for disk in disks {
      table.append(
        disk.nodeName, disk.name, disk.state, disk.totalBytes == 0 ? "-" : size(disk.totalBytes),
        disk.totalBytes == 0 ? "-" : size(disk.freeBytes), size(disk.minFreeBytes), disk.path, disk.id,
        disk.error)
    }
    return table
  }
}

extension ClusterAPI.Policy {
  var coding: ErasureCoding {
    ErasureCoding(dataShards: dataShards, parityShards: parityShards, stripeBytes: stripeBytes)
  }

  static func table(_ policies: [Self]) -> TextTable {
    var table = TextTable(.text("PATH"), .text("SHARDS"), .text("STRIPE"), .text("SET"), .text("ID"))
    for policy in policies {
      table.append(
        policy.path, policy.coding.description, policy.coding.stripe, policy.setAt.brief, policy.id)
    }
    return table
  }
}

extension ErasureCoding {
  /// The stripe size in the format of `--stripe`.
  var stripe: String { ByteSize(bytes: stripeBytes).description }

  var text: String { "\(self) with stripes of \(stripe)" }
}
