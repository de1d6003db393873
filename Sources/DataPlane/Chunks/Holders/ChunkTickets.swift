public import Core
import Crypto
import Protobuf
public import Runtime

/// Issues and checks the tickets with which clients read single chunks.
///
/// The leader's heartbeats carry its key and its monotonic clock. So no wall clock matters, and a change of
/// leader invalidates all tickets.
public final class ChunkTickets: Sendable {
  private struct Issuer {
    let key: HMAC<SHA256>
    /// The leader's clock minus this node's, modulo 2^64.
    let lead: UInt64
  }

  static let lifetime = Duration.seconds(30)
  private static let codeBytes = 32

  private let secret = SecretBytes(randomCount: 32)
  private let time: any TimeSource
  private let leader = LockedValue<Issuer?>(nil)

  public init(time: any TimeSource) { self.time = time }

  // MARK: On the leader

  public func announce(in heartbeat: inout ChunkRequest) {
    heartbeat.ticketKey.append(secret)
    heartbeat.clock = time.monotonic.nanoseconds
  }

  public func ticket(forChunk chunk: Int, of location: StripeLocation, user: String) throws -> ByteBuffer {
    var ticket = Varve_Chunk_V1_Ticket()
    ticket.location = location
    ticket.user = user
    ticket.location.chunks = [location.chunks[chunk]]
    ticket.expiry = time.monotonic.advanced(by: Self.lifetime).nanoseconds
    let body = try ticket.serializedBytes()
    var signed = HMAC<SHA256>.code(of: body.readable, key: secret).withBytes { ByteBuffer(copying: $0) }
    signed.append(body)
    return signed
  }

  // MARK: On each node

  public func follow(_ heartbeat: ChunkRequest) {
    let key = heartbeat.ticketKey
    guard key.count == secret.count else { return }
    let issuer = Issuer(key: HMAC(key: key.readable), lead: heartbeat.clock &- time.monotonic.nanoseconds)
    leader.withLock { $0 = issuer }
  }

  /// Returns a location with the one chunk that the user may read.
  public func redeem(_ signed: ByteBuffer, as user: String) throws -> StripeLocation {
    var body = signed
    let code = body.split(min(body.count, Self.codeBytes))
    guard let issuer = leader.withLock({ $0 }), issuer.key.isValid(code.readable, of: body.readable),
      case let ticket = try Varve_Chunk_V1_Ticket(serializedBytes: body),
      ticket.user.utf8.elementsEqual(user.utf8), time.monotonic.nanoseconds &+ issuer.lead < ticket.expiry
    else { throw ChunkError.invalid("the ticket has expired, or was not issued to the user by the leader") }
    return ticket.location
  }
}
