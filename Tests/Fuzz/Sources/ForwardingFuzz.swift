import Bangumi
import Core
import FilesOnCluster
import LogGateway
import NodeTables
import Protobuf
import Sync
import SyncGateway
import SyncOnCluster

@testable import ClusterCalls
@testable import Node
@testable import Operations

/// The requests that followers forward, their responses, and presence. The first byte selects the type.
let forwardedMessageFuzz = FuzzTarget(name: "forwarded-message") { bytes in
  let types: [any Codable.Type] = [
    Proposal<BangumiCommand>.self, ProposalOutcome<BangumiError>.self,
    Proposal<SyncCommand>.self, ProposalOutcome<SyncError>.self, ForwardedCall.self,
    ForwardedCall.Outcome.self, HubMessage.self, ClusterReads.Request.self,
    FileOutcome<[ClusterReads.Part]>.self, BlobDirectory.Request.self,
    FileOutcome<BlobDirectory.Response>.self, ForwardedOperation.self, Session.self,
    ForwardedOperation.Outcome.self, ForwardedOperation.Lines.self,
    FollowerReads.Request.self, FollowerReads.Response.self, ClusterContent.Request.self,
    ClusterContent.Response.self,
  ]
  guard let first = bytes.first else { return }
  let message = ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes[1...]))
  types[Int(first) % types.count].checkRoundTrip(message)
  _ = try? Calls(serializedBytes: message)
  _ = try? Replies(serializedBytes: message).replies.map(\.result)
}

extension Decodable where Self: Encodable {
  fileprivate static func checkRoundTrip(_ message: ByteBuffer) {
    guard let value = try? CallBody.decode(Self.self, from: message) else { return }
    let encoded = try? CallBody.encode(value)
    let again = encoded.flatMap { try? CallBody.encode(CallBody.decode(Self.self, from: $0)) }
    law(encoded != nil && again == encoded, "sent again, it is another message")
  }
}
