import AdminGateway
import Node
import Operations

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
      return view
    }
    let cluster = try await ClusterState(request)
    if cluster.replication?.kafka != nil {
      view = View(
        "Add a node", summary: "A node joins by itself when it starts with the settings of the Kafka cluster."
      )
      let name = request["replace"].flatMap { cluster[$0]?.peer?.name }?.quotedForShell ?? "NAME"
      view.body = steps(
        "Steps",
        [
          "<p>Let the machines reach each other on the TCP ports 4001 and 4002.</p>",
          "<p>Start the node with an empty data directory, and a configuration like that of the others. Under the name of a stopped node, it takes that node's place.</p>"
            + .block("varve serve --config FILE --set cluster.node=\(name)"),
        ])
      return view
    }
    var name: String? = request["name"]
    var address: String? = request["address"]
    var options: [String] = request["witness"] == nil ? [] : ["--witness"]
    var fields: [Field] = [
      .text("name", "Name", placeholder: "delta", isRequired: true), .checkbox("witness", "Only votes"),
    ]
    if let lost = request["replace"].flatMap({ cluster[$0]?.peer }) {
      view = View("Replace \(lost.name)", summary: "A new node takes the place of one that is gone for good.")
      name = lost.name
      address = address ?? lost.address
      fields = []
      options = lost.witness ? ["--replace", "--witness"] : ["--replace"]
      view.body +=
        lost.connected
        ? .notice(.good, "\(lost.name) is running.")
        : .notice(.info, "If the data directory of \(lost.name) is intact, just start it again.")
    }
    view.refreshSeconds = 2
    let file = request["config"] ?? "/etc/varve/varve.yaml"
    fields.insert(
      contentsOf: [
        .text(
          "address", "Address that the others reach", value: address, placeholder: "10.0.0.4",
          isRequired: true),
        .text("config", "Configuration file", value: file),
      ], at: min(1, fields.count))
    view.body += .panel(
      "The new node", request.filters(fields, submit: "Show the commands", keeping: ["replace"]),
      note: "It needs an empty data directory, and a configuration like that of the others.")
    if let name, let address {
      let words = (options + ["--name", name, "--advertise", address, "--config", file]).map(\.quotedForShell)
        .joined(separator: " ")
      let command =
        #"token=$(varve cluster token --data \#(data)) && printf 'varve cluster join %s %s\n' "$token" \#(words.quotedForShell)"#
      view.body += steps(
        "Steps",
        [
          "<p>Paste this on the machine of \(cluster.replication?.node), as the user who runs the node.</p>"
            + .block(command),
          "<p>It prints a command. Paste that on the new machine. It works once, within an hour, and is as secret as a password.</p>",
          "<p>Start the node. It appears below, copies the log, and gets its share of the chunks.</p>"
            + .block("varve serve --config \(file.quotedForShell)"),
        ])
    }
    view.body += ClusterPicture(cluster: cluster, request: request).markup(
      cluster.members.filter { $0.peer != nil })
    return view
  }

  private static func steps(_ heading: String, _ steps: [Markup]) -> Markup {
    let items = steps.map { step -> Markup in "<li class='prose'>\(step)</li>" }
    return .panel(heading, "<ol class='procedure stack'>\(items)</ol>")
  }
}
