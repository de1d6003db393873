package import CommandLine
import Configuration

extension NodeConfiguration {
  /// Throws if settings are combined that do not work together, and names each with its reason.
  package func checkCombinations() throws(CommandFailure) {
    var conflicts: [String] = []
    // Exactly one of these would be the place of the events.
    let isOnKafka = eventLog.engine == .kafka
    if isOnKafka || follow.node != nil {
      let place = isOnKafka ? "event_log.engine: kafka" : "follow.node"
      let unused = "it would work on this node's own log, which no other node sees"
      let rules: [(key: String, isSet: Bool, reason: String)] = [
        ("follow.node", isOnKafka && follow.node != nil, "the events can be in one place only"),
        ("kafka.listen", !kafka.addresses.isEmpty, unused),
        ("grpc.listen", !grpc.addresses.isEmpty, unused),
        ("bridges", !bridges.isEmpty, unused),
        ("topics", !topics.isEmpty, unused),
        ("canal", canal.isEnabled, "captured changes are written to the node's own log"),
        ("files.disks", files.isEnabled, "the file system keeps its events in the node's own log"),
        (
          "bangumi.http.listen", isOnKafka && !bangumi.http.addresses.isEmpty,
          "the catalogue needs the log of a Varve node"
        ),
      ]
      conflicts += rules.filter(\.isSet).map { "\($0.key) cannot be set with \(place): \($0.reason)" }
    }
    if follow.node != nil && sync.isEnabled && sync.files.store == .disk {
      conflicts.append(
        "sync.files.store must not be disk with follow.node: other nodes would not find the files; set it to s3, with one bucket for all, or to none"
      )
    }
    if !files.http.addresses.isEmpty && !files.isEnabled {
      conflicts.append("files.http.listen is set, but the node has no file system: set files.disks")
    }
    if conflicts.isEmpty { return }
    throw CommandFailure(
      .configuration, messages: conflicts,
      hint: isOnKafka
        ? "other programs use the Kafka cluster itself; the rest needs a node with event_log.engine: segments"
        : follow.node.map { "the node that has the log is \($0)" })
  }
}
