import Core
import Crypto
import LibP2P
import LogReplication
import Observability
import Protobuf
import Runtime
import TestKit
import Testing

@testable import ClusterCalls

/// Three nodes on loopback addresses. The first one makes the calls, and the second one leads at the start.
private struct Nodes: Sendable {
  typealias Method = PeerMethod<String, String>

  var hosts: [PeerHost] = []
  var routers: [CallRouter] = []
  var methods: [Method] = []
  var roster = Roster(name: "test", nodes: [])
  let streams = LockedValue(0)

  /// - Parameter accept: replaces the routers as the receivers of streams.
  static func with(accept: PeerHost.Handler? = nil, _ body: (Nodes) async throws -> Void) async throws {
    try await withLoops { loops in
      var nodes = Nodes()
      var options = PeerHost.Options()
      options.handshakeTimeout = .seconds(600)
      options.silenceMaximum = .seconds(600)
      for index in 0..<3 {
        let router = CallRouter(on: loops, metrics: MetricRegistry(), patience: .seconds(600))
        let counting: PeerHost.Handler = { [streams = nodes.streams] in
          streams.withLock { $0 += 1 }
          try await router.accept($0)
        }
        let host = try PeerHost(
          key: Ed25519.PrivateKey(), on: loops, options: options,
          handlers: [CallRouter.protocolName: accept ?? counting]
        ) { _ in }
        let port = try #require(try host.start(listeningAt: .ip(.loopbackV4, port: 0)).port)
        router.start(with: host)
        nodes.hosts.append(host)
        nodes.routers.append(router)
        nodes.methods.append(Method("test", router))
        nodes.roster.nodes.append(
          Roster.Node(id: host.id, name: "n\(index)", address: HostPort(host: "127.0.0.1", port: port)))
      }
      for host in nodes.hosts.dropFirst() { host.setPeers([KnownPeer(nodes.hosts[0].id)]) }
      nodes.hosts[0].setPeers(
        nodes.roster.nodes.dropFirst().map { KnownPeer($0.id, addresses: [$0.address]) })
      try await withCleanup {
        try await waitUntil { nodes.hosts[0].connectedPeers.count == 2 }
        nodes.elect(1)
        try await body(nodes)
      } cleanup: {
        for host in nodes.hosts { await host.stop() }
      }
    }
  }

  func elect(_ index: Int) {
    let leader = Leadership.Member(replica: .zero, node: hosts[index].id)
    var status = ReplicationStatus(
      role: .follower, leadership: Leadership(founder: leader, generation: .zero, roster: roster))
    status.activeLeader = leader.node
    status.connected = hosts[0].connectedPeers
    routers[0].update(status)
  }

  /// The response, or the kind of the error.
  func call(_ request: String = "", isRepeatable: Bool = false, waits: Bool = true) async -> String {
    do {
      let outcome = try await methods[0].callLeader(request, isRepeatable: isRepeatable, waits: waits)
      return outcome.response + (outcome.isRepetition ? ", repeated" : "")
    } catch {
      return "\(error.kind)"
    }
  }
}

@Suite struct PeerMethodTests {
  enum Fault: CaseIterable {
    case declines, fails, hangs, dies
  }

  @Test(arguments: Fault.allCases, [true, false])
  func aCallGoesToTheNextLeaderOnlyIfThatDoesNoHarm(fault: Fault, isRepeatable: Bool) async throws {
    try await Nodes.with { nodes in
      let attempts = LockedValue(0)
      nodes.methods[2].serve { _, _ in "next" }
      nodes.methods[1].serve { _, _ in
        if attempts.withLock({ exchange(&$0, with: $0 + 1) }) > 0 { return "next" }
        if fault == .declines { return nil }
        if fault != .fails { try await SystemTime().sleep(for: .seconds(600)) }
        throw CancellationError()
      }
      async let result = nodes.call(isRepeatable: isRepeatable)
      try await waitUntil { attempts.withLock { $0 } > 0 }
      if fault == .dies { await nodes.hosts[1].stop() }
      if fault == .dies || fault == .hangs { nodes.elect(2) }
      #expect(await result == (fault == .declines ? "next" : isRepeatable ? "next, repeated" : "unknown"))
    }
  }

  @Test func aCallThatCannotSucceedIsRefusedAndLeavesTheStreamOpen() async throws {
    try await Nodes.with { nodes in
      nodes.methods[1].serve { request, _ in request }
      let tooLarge = ByteBuffer([UInt8](repeating: 0, count: CallBody.bytesMaximum))
      for (name, request) in [("test", ByteBuffer("no text")), ("test", tooLarge), ("other", ByteBuffer())] {
        let method = PeerMethod<ByteBuffer, String>(name, nodes.routers[0])
        let error = await #expect(throws: CallError.self) {
          try await method.callLeader(request, isRepeatable: true)
        }
        #expect(error?.kind == .refused)
      }
      let large = String(repeating: "x", count: 3 * CallLimits.batchBytes)
      #expect(await nodes.call(large) == large)
      #expect(nodes.streams.withLock { $0 } == 1)
    }
  }

  @Test func aNodeThatStopsFinishesItsCallsAndGetsNoMore() async throws {
    try await Nodes.with { nodes in
      let begun = AsyncSemaphore(permits: 0)
      let released = AsyncSemaphore(permits: 0)
      nodes.methods[1].serve { request, _ in
        begun.release()
        if request == "slow" { try await released.acquire() }
        return request
      }
      async let slow = nodes.call("slow")
      try await begun.acquire()
      async let stopped: Void = nodes.routers[1].stop()
      var last = ""
      try await waitUntil {
        last = await nodes.call("fast", waits: false)
        return last != "fast"
      }
      released.release()
      await stopped
      #expect(await [slow, last, nodes.call(waits: false)] == ["slow", "declined", "declined"])
    }
  }

  @Test func waitingCallsShareMessagesAndHaveALimit() async throws {
    let counts = LockedValue<[Int]>([])
    let greeting = AsyncSemaphore(permits: 0)
    let receive: PeerHost.Handler = { stream in
      try await greeting.acquire()
      try await stream.send(Replies())
      while counts.withLock({ $0.reduce(0, +) }) < CallLimits.openCalls,
        let message = try await stream.receive(Calls.self)
      {
        counts.withLock { $0.append(message.calls.count) }
      }
    }
    try await Nodes.with(accept: receive) { nodes in
      await withTaskGroup(of: String.self) { group in
        for _ in 0...CallLimits.openCalls { group.addTask { await nodes.call(waits: false) } }
        #expect(await group.next() == "declined")
        greeting.release()
        var others: Set<String> = []
        for await result in group { others.insert(result) }
        #expect(others == ["unknown"])
      }
      #expect(counts.withLock { $0.count } == CallLimits.openCalls / CallLimits.batchCount)
    }
  }
}
