public import Core
public import Runtime

/// A peer that may connect, and that is dialled if it has addresses.
public struct KnownPeer: Hashable, Sendable {
  public var id: PeerID
  /// The addresses at which it listens, in the order in which they are tried.
  public var addresses: [HostPort]
  /// The IP addresses from which it may connect; any if there are none.
  public var sourceAddresses: Set<IPAddress>

  public init(_ id: PeerID, addresses: [HostPort] = [], sourceAddresses: Set<IPAddress> = []) {
    self.id = id
    self.addresses = addresses
    self.sourceAddresses = sourceAddresses
  }
}

/// The rule for connections from other peers. A peer always has to prove its ID.
public enum PeerAuthorization: Hashable, Sendable {
  /// Only known peers are accepted, from their source addresses.
  case enforce
  /// Every peer is accepted.
  case disabled
}

/// A change in the connections of a host. For each peer, `connected` and `disconnected` alternate.
public enum PeerEvent: Hashable, Sendable {
  /// The first connection to the peer has opened.
  case connected(PeerID)
  /// The last connection to the peer has ended.
  case disconnected(PeerID, PeerError)
  case dialFailed(PeerID, PeerError)
  /// An incoming connection has failed before it was established.
  case refused(SocketAddress?, PeerError)
  /// A stream that the peer opened has ended with an error.
  case streamFailed(PeerID, PeerError)
}

/// The peers of a host and their connections, without I/O: it decides which peers may connect, and when to dial.
///
/// Two peers that dial each other at the same moment keep both connections. Closing one would abort the streams that it
/// already carries.
struct PeerTable<Link: Equatable> {
  enum Origin: Equatable {
    case dialled
    case accepted(from: IPAddress?)
  }

  enum Action: Equatable {
    case report(PeerEvent)
    case close(Link, PeerError)
  }

  /// The limit on peers that are connected without being configured.
  static var peersMaximum: Int { 128 }
  static var connectionsPerPeerMaximum: Int { 4 }

  private struct OpenLink {
    let link: Link
    let origin: Origin
    let since: MonotonicInstant
  }

  private struct Redial {
    var failures = 0
    /// `never` during a dial.
    var due: MonotonicInstant
  }

  private let own: PeerID
  private let authorization: PeerAuthorization
  private let backoff: Backoff
  private let random: any RandomSource
  private var known: [PeerID: KnownPeer] = [:]
  /// The connections of each connected peer, oldest first.
  private var links: [PeerID: [OpenLink]] = [:]
  /// An entry for each known peer with addresses.
  private var redials: [PeerID: Redial] = [:]

  init(own: PeerID, authorization: PeerAuthorization, backoff: Backoff, random: any RandomSource) {
    self.own = own
    self.authorization = authorization
    self.backoff = backoff
    self.random = random
  }

  var connectedPeers: Set<PeerID> { Set(links.keys) }

  var allLinks: [Link] { links.values.joined().map(\.link) }

  /// The connection for new streams. It is the newest, because a peer that dials again may have lost the others.
  func link(to peer: PeerID) -> Link? { links[peer]?.last?.link }

  /// Replaces the known peers, and closes the connections that are no longer authorized.
  mutating func setPeers(_ peers: [KnownPeer], now: MonotonicInstant) -> [Action] {
    let former = known
    known = Dictionary(peers.filter { $0.id != own }.map { ($0.id, $0) }) { _, last in last }
    redials = known.filter { !$0.value.addresses.isEmpty }.mapValues { peer in
      guard let redial = redials[peer.id],
        redial.due == .never || former[peer.id]?.addresses == peer.addresses
      else { return Redial(due: now) }
      return redial
    }
    return links.flatMap { peer, open in
      open.compactMap { open in refusal(of: peer, open.origin).map { .close(open.link, $0) } }
    }
  }

  // MARK: Connections

  /// The reason why the peer may not have a connection; nil if it may.
  func refusal(of peer: PeerID, _ origin: Origin) -> PeerError? {
    if peer == own { return .sameKey }
    if let sources = known[peer]?.sourceAddresses {
      guard authorization != .disabled, !sources.isEmpty, case .accepted(let address) = origin else {
        return nil
      }
      return address.map(sources.contains) == true ? nil : .wrongSourceAddress(peer, address)
    }
    if authorization == .enforce { return .unknownPeer(peer) }
    let isFull = links[peer] == nil && max(known.count, links.count) >= Self.peersMaximum
    return isFull ? .tooManyPeers(maximum: Self.peersMaximum) : nil
  }

  /// Adds a connection whose handshake is complete. The peers may have changed since it began.
  mutating func opened(_ link: Link, to peer: PeerID, _ origin: Origin, now: MonotonicInstant)
    throws(PeerError)
    -> [Action]
  {
    if let refusal = refusal(of: peer, origin) { throw refusal }
    var actions: [Action] = []
    if origin == .dialled { redials[peer]?.due = now }
    var open = links[peer] ?? []
    if open.isEmpty { actions.append(.report(.connected(peer))) }
    if open.count == Self.connectionsPerPeerMaximum {
      actions.append(.close(open.removeFirst().link, .replaced))
    }
    links[peer] = open + [OpenLink(link: link, origin: origin, since: now)]
    return actions
  }

  mutating func closed(_ link: Link, to peer: PeerID, _ reason: PeerError, now: MonotonicInstant) -> [Action]
  {
    guard let index = links[peer]?.firstIndex(where: { $0.link == link }),
      let closed = links[peer]?.remove(at: index), links[peer]?.isEmpty == true
    else { return [] }
    links[peer] = nil
    // A peer that drops every connection at once is dialled no more often than one that is down.
    if now.since(closed.since) >= backoff.maximum { redials[peer]?.failures = 0 }
    if redials[peer]?.due != .never { scheduleDial(peer, now: now) }
    return [.report(.disconnected(peer, reason))]
  }

  // MARK: Dialling

  /// The time at which `takeDials` has something to return.
  var nextDial: MonotonicInstant {
    redials.lazy.filter { [links] in links[$0.key] == nil }.map(\.value.due).min() ?? .never
  }

  /// The peers to dial now. Each dial must end in `opened` or `dialFailed`.
  mutating func takeDials(now: MonotonicInstant) -> [KnownPeer] {
    let due = redials.filter { links[$0.key] == nil && $0.value.due <= now }.keys
    for peer in due { redials[peer]?.due = .never }
    return due.compactMap { known[$0] }
  }

  mutating func dialFailed(_ peer: PeerID, _ reason: PeerError, now: MonotonicInstant) -> [Action] {
    scheduleDial(peer, now: now)
    return [.report(.dialFailed(peer, reason))]
  }

  private mutating func scheduleDial(_ peer: PeerID, now: MonotonicInstant) {
    guard let failures = redials[peer].map({ $0.failures + 1 }) else { return }
    redials[peer] = Redial(failures: failures, due: now.advanced(by: backoff.delay(after: failures, random)))
  }
}
