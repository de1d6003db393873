import Bangumi
import Core
import LogGateway
import Sync
import SyncGateway

@testable import Node

/// The requests that followers forward, their responses, and presence. The first byte selects the type.
let forwardedMessageFuzz = FuzzTarget(name: "forwarded-message") { bytes in
  let types: [any Codable.Type] = [
    Proposal<BangumiCommand>.self, ForwardedResponse<ProposalOutcome<BangumiError>>.self,
    Proposal<SyncCommand>.self, ForwardedResponse<ProposalOutcome<SyncError>>.self, ForwardedCall.self,
    ForwardedResponse<ForwardedCall.Outcome>.self, HubMessage.self, ClusterReads.Request.self,
    FileOutcome<[ClusterReads.Part]>.self, BlobDirectory.Request.self,
    FileOutcome<BlobDirectory.Response>.self, OperationMessage.self, Session.self, ForwardedAppend.self,
    ForwardedResponse<ForwardedAppend.Outcome>.self,
  ]
  guard let first = bytes.first else { return }
  let message = ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes[1...]))
  types[Int(first) % types.count].checkRoundTrip(message)
}

extension Decodable where Self: Encodable {
  fileprivate static func checkRoundTrip(_ message: ByteBuffer) {
    guard let value = try? ForwardedMessage.decode(Self.self, from: message) else { return }
    let encoded = try? ForwardedMessage.encode(value)
    let again = encoded.flatMap { try? ForwardedMessage.encode(ForwardedMessage.decode(Self.self, from: $0)) }
    law(encoded != nil && again == encoded, "sent again, it is another message")
  }
}
