import LibP2P
import Protobuf
import Runtime

typealias Poll = Varve_KafkaLog_V1_Poll
typealias PollResponse = Varve_KafkaLog_V1_PollResponse

extension Poll {
  static let protocolName = "/varve/kafka-poll/1"
  static let bytesMaximum = 1024
}

extension PeerHost {
  /// Sends a poll. Returns nil if the node does not respond in time. Errors are ignored, because the host
  /// reports the end of a connection, and the election deals with silence.
  func send(_ poll: Poll, to node: PeerID, within timeout: Duration) async -> PollResponse? {
    try? await withStream(to: node, protocol: Poll.protocolName, within: timeout) { stream in
      let deadline = stream.loop.deadline(in: timeout)
      try await stream.send(poll, until: deadline)
      return try await stream.receive(PollResponse.self, bytesMaximum: Poll.bytesMaximum, until: deadline)
    }
  }

  /// Tells nodes of a candidacy, and returns their responses. The wait is short, since a frozen leader never responds.
  func announceCandidacy(to nodes: Set<PeerID>) async -> [PeerID: PollResponse] {
    var poll = Poll()
    poll.isCandidacy = true
    return await withTaskGroup(of: (PeerID, PollResponse?).self) { [poll] group in
      for node in nodes {
        group.addTask { (node, await self.send(poll, to: node, within: .milliseconds(250))) }
      }
      return await group.reduce(into: [:]) { $0[$1.0] = $1.1 }
    }
  }
}
