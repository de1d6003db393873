import Core
import KafkaProtocol

extension ApiVersionsRequest {
  init(software name: String, _ version: String) {
    self.init()
    clientSoftwareName = name
    clientSoftwareVersion = version
  }
}

extension JoinGroupRequest {
  /// A request of a new consumer.
  init(group: String, _ change: (inout JoinGroupRequest) -> Void = { _ in }) {
    self.init()
    groupID = group
    sessionTimeoutMs = 30_000
    rebalanceTimeoutMs = 30_000
    protocolType = "consumer"
    supportedProtocols = [SupportedProtocol { $0.name = "range" }]
    change(&self)
  }
}

extension FetchRequest {
  /// A request for partition 0.
  init(_ topic: String, offset: Int64, _ change: (inout FetchRequest) -> Void = { _ in }) {
    self.init()
    minBytes = 1
    topics = [
      Topic {
        $0.name = topic
        $0.partitions = [
          Topic.Partition {
            $0.fetchOffset = offset
            $0.partitionMaxBytes = 1 << 20
          }
        ]
      }
    ]
    change(&self)
  }
}

extension ProduceRequest {
  /// A batch for a partition, or null.
  init(_ topic: String, _ records: ByteBuffer?, partition: Int32 = 0, acks: Int16 = -1) {
    self.init()
    self.acks = acks
    timeoutMs = 30_000
    topics = [
      Topic {
        $0.name = topic
        $0.partitions = [
          Topic.Partition {
            $0.partition = partition
            $0.records = records
          }
        ]
      }
    ]
  }
}

extension ProduceResponse {
  /// The result of the first partition.
  var result: Topic.Partition { topics[0].partitions[0] }
}
