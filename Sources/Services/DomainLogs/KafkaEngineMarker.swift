import CommandLine
import Core
package import Disk

/// The file that marks a data directory whose node has its events in a Kafka cluster.
///
/// The segment files of such a directory are out of date. A node that lost the setting `event_log.engine` would serve them as if they
/// were current, and its first command would fork the history. Only the existence of the file counts; its text is for people.
package struct KafkaEngineMarker {
  private let data: FilePath
  private var path: FilePath { data / "kafka-engine" }

  package init(data: FilePath) { self.data = data }

  func exists() throws -> Bool { try LocalFileSystem().exists(path) }

  /// The caller holds the lock of the data directory.
  func write(brokers: String, topicPrefix: String) throws {
    try LocalFileSystem().replace(
      atomically: path, with: ByteBuffer("brokers=\(brokers)\ntopic_prefix=\(topicPrefix)\n"))
  }

  /// The caller holds the lock of the data directory.
  package func remove() throws {
    if try exists() { try LocalFileSystem().removeDurably(path) }
  }

  /// Throws if the directory is marked.
  ///
  /// - Parameter advice: the way to continue while the events stay in the cluster.
  package func requireAbsent(advice: String = "set event_log.engine to kafka") throws {
    guard try exists() else { return }
    throw CommandFailure(
      .configuration, "the events of this node are in a Kafka cluster, and its log in \(data) is out of date",
      hint:
        "\(advice), or move the events back with `varve log migrate from-kafka`; \(path) names the cluster")
  }
}
