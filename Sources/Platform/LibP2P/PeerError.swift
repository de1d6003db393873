public import Runtime

/// An error of a connection to a peer, or of one of its streams.
public enum PeerError: Error, Hashable, Sendable {
  case network(NetworkError)
  /// The text is not the ID of a peer with an Ed25519 key.
  case invalidPeerID(String)
  /// The peer's key is not an Ed25519 key.
  case unsupportedKey
  /// A tag or a signature is wrong.
  case authenticationFailed
  /// Another peer than the dialled one listens at the address.
  case wrongPeer(expected: PeerID, found: PeerID)
  /// The peer has this host's key.
  case sameKey
  case unknownPeer(PeerID)
  /// A known peer has connected from an IP address that is not among its own.
  case wrongSourceAddress(PeerID, IPAddress?)
  case tooManyPeers(maximum: Int)
  case notConnected(PeerID)
  /// Nothing has arrived for this long, although the peer was pinged.
  case silent(Duration)
  /// The peer has ended the connection in order.
  case closedByPeer
  /// The peer has opened more connections than it may have, and this was its oldest.
  case replaced
  /// The peer does not speak the protocol.
  case unsupportedProtocol(String)
  case protocolViolation(String)
  case messageTooLarge(bytesMaximum: Int)
  case tooManyStreams(maximum: Int)
  /// The connection has carried 2^31 streams, and has to be replaced.
  case streamIDsExhausted
  /// The stream was aborted by either side.
  case streamReset
  /// An error of a protocol's handler, or of OpenSSL.
  case other(String)

  init(_ error: any Error) {
    self = error as? PeerError ?? (error as? NetworkError).map { .network($0) } ?? .other("\(error)")
  }
}

extension PeerError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .network(let error): "\(error)"
    case .invalidPeerID(let text):
      "`\(text)` is not a peer ID, which has 52 characters and begins with 12D3KooW"
    case .unsupportedKey: "the peer's key is not an Ed25519 key"
    case .authenticationFailed: "a message of the peer failed authentication"
    case .wrongPeer(let expected, let found): "the peer at this address is \(found), not \(expected)"
    case .sameKey: "the peer has the key of this node: it is this node itself, or a copy of it"
    case .unknownPeer(let peer): "\(peer) is not an authorized peer"
    case .wrongSourceAddress(let peer, let address):
      "\(peer) is not authorized to connect from \(address?.description ?? "a Unix socket")"
    case .tooManyPeers(let maximum): "the limit of \(maximum) peers is reached"
    case .notConnected(let peer): "there is no connection to \(peer)"
    case .silent(let duration): "the peer has sent nothing for \(duration.wholeNanoseconds / 1_000_000) ms"
    case .closedByPeer: "the peer has closed the connection"
    case .replaced: "a newer connection of the peer has replaced this one"
    case .unsupportedProtocol(let name): "the peer does not support \(name)"
    case .protocolViolation(let what): "the peer has violated the protocol: \(what)"
    case .messageTooLarge(let maximum): "a message exceeds the limit of \(maximum) bytes"
    case .tooManyStreams(let maximum): "the connection has reached its limit of \(maximum) streams"
    case .streamIDsExhausted: "the connection has used all its stream IDs"
    case .streamReset: "the stream was reset"
    case .other(let text): text
    }
  }
}
