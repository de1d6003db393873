import Bangumi
import Core
import LogGateway
import Node
import Sync
import SyncGateway

/// The requests that followers forward, their responses, and presence. The first byte selects the type.
let forwardedMessageFuzz = FuzzTarget(name: "forwarded-message") { bytes in
  let types: [any Codable.Type] = [
    Proposal<BangumiCommand>.self, ForwardedResponse<ProposalOutcome<BangumiError>>.self,
    Proposal<SyncCommand>.self, ForwardedResponse<ProposalOutcome<SyncError>>.self, ForwardedCall.self,
    ForwardedResponse<ForwardedCall.Outcome>.self, HubMessage.self,
  ]
  guard let first = bytes.first else { return }
  checkRoundTrip(
    of: types[Int(first) % types.count], ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes[1...])))
}

private func checkRoundTrip<Value: Codable>(of type: Value.Type, _ message: ByteBuffer) {
  guard let value = try? ForwardedMessage.decode(type, from: message) else { return }
  let encoded = try? ForwardedMessage.encode(value)
  let again = encoded.flatMap { try? ForwardedMessage.encode(ForwardedMessage.decode(type, from: $0)) }
  law(encoded != nil && again == encoded, "sent again, it is another message")
}
