import CommandLine
import Core
import Node
import Operations

/// The nodes as cards that hang from the log which they share. They keep their places at a failover.
struct ClusterPicture {
  private static let disksMaximum = 8

  let cluster: ClusterState
  let request: PageCall

  func markup(_ members: [ClusterState.Member]) -> Markup {
    "<ul class='nodes' aria-label='Nodes'>\(members.map(card))</ul>"
  }

  private func card(_ member: ClusterState.Member) -> Markup {
    let release = member.release.map { "Varve \($0)" }
    let labels = [member.address, member.record?.failureDomain, release].compactMap {
      $0 == "" ? nil : $0
    }
    let here = Markup.when(member.name == cluster.replication?.node, .tag("this node"))
    var disks = member.disks.prefix(Self.disksMaximum).map { disk -> Markup in
      let state = member.isUnreachable ? "offline" : disk.state
      let free: Markup = disk.totalBytes == 0 ? "size unknown" : "\(bytes: disk.freeBytes) free"
      let note = state == "online" ? free : .state(Tone(ofNodeOrDisk: state), state)
      return
        "<span>\(disk.name)</span> \(Self.meter(disk, isOnline: state == "online")) <small>\(note)</small> "
    }
    if member.disks.count > disks.count {
      disks.append("<small>and \(member.disks.count - disks.count) more</small>")
    }
    return """
      <li class='\(cluster.condition(of: member).tone.rawValue)' aria-label='\(member.name)'>\(wire(member))\
      <div class='card stack'><div><div class='row'><h2><a href='\(member.link)'>\(member.name)</a></h2> \(here) \
      \(cluster.badges(of: member))</div><small>\(labels.joined(separator: " · "))</small></div>\
      <div class='disks'>\(disks)</div>\(loss(of: member))\
      \(Markup.buttons(ClusterActions.buttons(for: member, in: cluster, request, style: .small)))</div></li>
      """
  }

  static func meter(_ disk: ClusterAPI.Disk, isOnline: Bool) -> Markup {
    let isNearlyFull = disk.freeBytes < max(disk.minFreeBytes, disk.totalBytes / 10)
    return .meter(
      Double(disk.totalBytes) - Double(disk.freeBytes), of: Double(disk.totalBytes),
      label: "Used space of \(disk.name)",
      tone: !isOnline ? .off : isNearlyFull ? .warning : .info)
  }

  private func wire(_ member: ClusterState.Member) -> Markup {
    guard let replication = cluster.replication else { return "" }
    let text: Markup
    if member.peer == nil {
      text = "has no copy of the log"
    } else if member.isUnreachable {
      text = "no connection"
    } else if member.peer?.witness == true {
      text = "only votes"
    } else if cluster.leads(member) {
      text = "↑ writes the log"
    } else if let lag = member.peer?.lag, replication.leader != nil {
      text = lag == 0 ? "↓ has every record" : "↓ \(lag.counted("record")) behind"
    } else {
      text = "waits for the leader"
    }
    let distance = cluster.roundTrip(to: member).map { time -> Markup in " · round trip \(time)" }
    return "<p class='wire'>\(text)\(distance)</p>"
  }

  private func loss(of member: ClusterState.Member) -> Markup {
    guard let replication = cluster.replication, member.peer != nil else { return "" }
    let text: Markup
    if member.isUnreachable {
      text = "It catches up by itself when it returns."
    } else if replication.leader == nil {
      text = "Writes wait for a leader."
    } else if replication.survivesLossOf.contains(member.name) {
      text = "If it fails, writes continue."
    } else {
      text = "<strong>If it fails, writes stop.</strong>"
    }
    return "<small class='loss'>\(text)</small>"
  }
}
