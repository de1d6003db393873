import AdminGateway
import Node

/// The steps that add or replace a node. They are commands, because a join token opens all data and keys, and only the owner of a
/// data directory can create one.
enum JoinGuide {
  static func show(_ request: PageCall) async throws -> View {
    var view = View(
      "Add a node", summary: "A new node joins from its own machine, with a token from a running one.")
    let data = try await request.call(NodeOperations.overview, Nothing()).data.quotedForShell
    guard try await request.call(ReplicationOperations.status, Nothing()).replication != nil else {
      view.body = steps(
        "First, let this node replicate its log",
        [
          "<p>Install <code>etcd</code> on each machine, and let the machines reach each other on the TCP ports 4001 to 4004.</p>",
          "<p>Stop this node, and make it the first of a cluster. It keeps its data.</p>"
            + .block("varve cluster init CLUSTER --name NAME --advertise HOST --config FILE --data \(data)"),
          "<p>Start it again, and return to this page.</p>",
        ])
      view.actions = [request.button(ClusterActions.recordNode, label: "Only record a node")]
      return view
    }
    let cluster = try await ClusterState(request)
    var options = "--name NAME --advertise HOST"
    var advice: Markup = "With <code>--witness</code> it keeps no data, and only votes."
    if let lost = request["replace"].flatMap({ cluster[$0]?.peer }) {
      view = View("Replace \(lost.name)", summary: "A new node takes the place of one that is gone for good.")
      options =
        "--replace --name \(lost.name.quotedForShell) --advertise \(lost.address.quotedForShell)"
      if lost.witness { options += " --witness" }
      advice = "Change the address if the machine has another."
      view.body +=
        lost.connected
        ? .notice(.good, "\(lost.name) is running.")
        : .notice(.info, "If the data directory of \(lost.name) is intact, just start it again.")
    }
    view.refreshSeconds = 2
    view.body += steps(
      "Steps",
      [
        "<p>On the machine of \(cluster.replication?.node), create a token. It works once, within an hour. Treat it like a password.</p>"
          + .block("varve cluster token --data \(data)"),
        "<p>On the new machine, join with an empty data directory and a configuration like that of the others. \(advice)</p>"
          + .block("varve cluster join TOKEN \(options) --config FILE"),
        "<p>Start the node. It appears below, copies the log, and gets its share of the chunks.</p>"
          + .block("varve serve --config FILE"),
      ])
    view.body += ClusterPicture(cluster: cluster, request: request).markup(
      cluster.members.filter { $0.peer != nil })
    return view
  }

  private static func steps(_ heading: String, _ steps: [Markup]) -> Markup {
    let items = steps.map { step -> Markup in "<li class='prose'>\(step)</li>" }
    return .panel(heading, "<ol class='procedure stack'>\(items)</ol>")
  }
}
