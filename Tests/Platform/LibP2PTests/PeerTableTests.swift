import Core
import Runtime
import TestKit
import Testing

@testable import LibP2P

@Suite struct PeerTableTests {
  typealias Table = PeerTable<Int>

  let start = MonotonicInstant(nanoseconds: 0)
  let peer: PeerID
  let dialled: KnownPeer

  init() throws {
    peer = try id(2)
    dialled = KnownPeer(peer, addresses: [HostPort(host: "peer", port: 4001)])
  }

  func table(_ authorization: PeerAuthorization = .enforce, knowing peers: [KnownPeer]) throws -> Table {
    var table = Table(
      own: try id(1), authorization: authorization, backoff: Backoff(.seconds(2), upTo: .seconds(16)),
      random: SeededRandom(seed: 1))
    #expect(table.setPeers(peers, now: start) == [])
    return table
  }

  /// The peer 2 is known with the address 1, and 3 with any. 4 is unknown, and 1 is the host itself.
  @Test(
    arguments: [
      (.enforce, 2, 1, true), (.enforce, 2, 9, false), (.enforce, 3, 9, true), (.enforce, 4, 1, false),
      (.disabled, 2, 9, true), (.disabled, 4, 9, true), (.disabled, 1, 1, false),
    ] as [(PeerAuthorization, UInt8, UInt32, Bool)])
  func authorization(mode: PeerAuthorization, number: UInt8, address: UInt32, isAccepted: Bool) throws {
    let table = try table(mode, knowing: [KnownPeer(peer, sourceAddresses: [.v4(1)]), KnownPeer(id(3))])
    #expect(try (table.refusal(of: id(number), .accepted(from: .v4(address))) == nil) == isAccepted)
  }

  @Test func unknownPeersAreLimited() throws {
    let mode = PeerAuthorization.disabled
    var table = try table(mode, knowing: [])
    for number in 0..<Table.peersMaximum {
      _ = try table.opened(number, to: id(UInt8(number + 2)), .accepted(from: .v4(1)), now: start)
    }
    #expect(
      try table.refusal(of: id(255), .accepted(from: .v4(1))) == .tooManyPeers(maximum: Table.peersMaximum))
    #expect(table.refusal(of: peer, .accepted(from: .v4(1))) == nil)
  }

  @Test func aRemovedPeerLosesItsConnectionsAndThoseInTheirHandshake() throws {
    var table = try table(knowing: [dialled])
    _ = try table.opened(1, to: peer, .dialled, now: start)
    #expect(table.setPeers([], now: start) == [.close(1, .unknownPeer(peer))])
    #expect(throws: PeerError.unknownPeer(peer)) {
      try table.opened(2, to: peer, .accepted(from: nil), now: start)
    }
    #expect(table.closed(1, to: peer, .unknownPeer(peer), now: start).count == 1)
    #expect(table.nextDial == .never)
  }

  @Test func severalConnectionsAreOnePeer() throws {
    var table = try table(knowing: [KnownPeer(peer)])
    let actions = try (1...5).map { try table.opened($0, to: peer, .accepted(from: nil), now: start) }
    #expect(actions == [[.report(.connected(peer))], [], [], [], [.close(1, .replaced)]])
    #expect(table.link(to: peer) == 5)
    let ends = (1...5).map { table.closed($0, to: peer, .closedByPeer, now: start) }
    #expect(ends == [[], [], [], [], [.report(.disconnected(peer, .closedByPeer))]])
  }

  @Test(arguments: [false, true]) func delaysDoubleUntilAConnectionLasts(connectsBriefly: Bool) throws {
    var table = try table(knowing: [dialled])
    var now = start
    for seconds in [2, 4, 8, 16, 16] {
      #expect(table.takeDials(now: now) == [dialled])
      #expect(table.takeDials(now: now.advanced(by: .seconds(3600))) == [])
      if connectsBriefly {
        _ = try table.opened(1, to: peer, .dialled, now: now)
        _ = table.closed(1, to: peer, .closedByPeer, now: now)
      } else {
        _ = table.dialFailed(peer, .network(.timedOut), now: now)
      }
      #expect((.seconds(seconds / 2) ... .seconds(seconds)).contains(table.nextDial.since(now)))
      #expect(table.takeDials(now: now) == [])
      now = table.nextDial
    }
    _ = try table.opened(1, to: peer, .accepted(from: nil), now: now)
    #expect(table.nextDial == .never)
    now = now.advanced(by: .seconds(16))
    _ = table.closed(1, to: peer, .closedByPeer, now: now)
    #expect(table.nextDial.since(now) <= .seconds(2))
  }

  @Test func aNewAddressIsDialledAtOnce() throws {
    var table = try table(knowing: [dialled])
    _ = table.takeDials(now: start)
    _ = table.dialFailed(peer, .network(.timedOut), now: start)
    _ = table.setPeers([dialled], now: start)
    #expect(table.takeDials(now: start) == [])
    let moved = KnownPeer(peer, addresses: [HostPort(host: "moved", port: 4001)])
    _ = table.setPeers([moved], now: start)
    #expect(table.takeDials(now: start) == [moved])
  }
}
