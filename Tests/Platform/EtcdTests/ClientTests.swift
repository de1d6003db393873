import Core
import Crypto
import Etcd
import Foundation
import Glibc
import Runtime
import TLS
import TestKit
import Testing

@Suite("etcd client") struct ClientTests {
  @Test(arguments: Release.tested) func swapsOnlyFromTheWholeCurrentValue(release: Release) async throws {
    try await EtcdFixture.with(release) { fixture in
      let settings = try fixture.settings("a", host: "localhost")
      try await fixture.start(settings)
      let client = try await fixture.connect(to: settings)
      #expect(try await client.get("k", serializable: false, timeout: patience) == nil)
      let swaps: [(old: [UInt8]?, new: [UInt8], result: EtcdClient.SwapResult)] = [
        ([], [9], .differs(current: nil)), ([1], [9], .differs(current: nil)), (nil, [1, 0, 255], .swapped),
        (nil, [9], .differs(current: [1, 0, 255])), ([1, 0], [9], .differs(current: [1, 0, 255])),
        ([1, 0, 255], [], .swapped), (nil, [9], .differs(current: [])), ([], [2], .swapped),
      ]
      for swap in swaps {
        #expect(try await client.swap("k", from: swap.old, to: swap.new, timeout: patience) == swap.result)
      }
      #expect(try await client.get("k", serializable: true, timeout: patience) == [2])

      let winners = try await withThrowingTaskGroup { tasks in
        for value in UInt8(10)..<20 {
          tasks.addTask { try await client.swap("k", from: [2], to: [value], timeout: patience) }
        }
        return try await tasks.reduce(0) { $0 + ($1 == .swapped ? 1 : 0) }
      }
      #expect(winners == 1)

      let status = try await client.status(of: settings.endpoint, timeout: patience)
      #expect(EtcdVersion(status.version)?.isSupported == true)
      #expect(status.leader == status.memberID && status.clusterID != 0 && !status.isLearner)
      let member = EtcdMember(
        id: status.memberID, name: "a", peerURL: settings.peerURL, endpoint: settings.endpoint,
        isLearner: false)
      #expect(try await client.members(timeout: patience) == [member])
      await #expect(throws: EtcdError.memberNotFound) { try await client.remove(1, timeout: patience) }
      await #expect(throws: EtcdError.notLearner) { try await client.promote(member.id, timeout: patience) }
      await #expect(throws: EtcdError.memberExists) {
        try await client.addLearner(peerURL: settings.peerURL, timeout: patience)
      }
      let learner = try await client.addLearner(peerURL: "https://127.0.0.1:1", timeout: patience)
      #expect(learner.isLearner && !learner.hasStarted)
      await #expect(throws: EtcdError.learnerNotInSync) {
        try await client.promote(learner.id, timeout: patience)
      }
      try await client.remove(learner.id, timeout: patience)
    }
  }

  @Test(arguments: Release.tested) func bothPortsRequireACertificateOfTheAuthority(release: Release)
    async throws
  {
    try await EtcdFixture.with(release) { fixture in
      let settings = try fixture.settings("a")
      try await fixture.start(settings)
      let client = try await fixture.connect(to: settings)
      let other = try CertificateAuthority(Ed25519.PrivateKey())
      let foreign = try fixture.settings("foreign", signedBy: other)
      let anonymous = TLSClientConfiguration(trust: .authorities(file: settings.authorityFile))
      for tls in [foreign.clientTLS, anonymous, nil] {
        let stranger = try fixture.client([settings.endpoint], tls: tls)
        await #expect(throws: EtcdError.self) {
          try await stranger.swap("k", from: nil, to: [1], timeout: patience)
        }
      }
      #expect(try await client.get("k", serializable: false, timeout: patience) == nil)

      for (identity, isAccepted) in [(settings.identity, true), (foreign.identity, false), (nil, false)] {
        let arguments =
          ["--http1.1", "--noproxy", "*", "--cacert", settings.authorityFile, "\(settings.peerURL)/members"]
          + (identity.map { ["--cert", $0.certificateFile, "--key", $0.keyFile] } ?? [])
        let ending = try await blocking { try InteropProgram.outcome("curl", arguments).ending }
        #expect((ending == .exited(0)) == isAccepted)
      }
    }
  }

  @Test func worksWithoutTLS() async throws {
    try await EtcdFixture.with { fixture in
      let endpoint = HostPort(host: "127.0.0.1", port: try freePort())
      let etcd = try Subprocess(
        fixture.program,
        [
          "--data-dir=\(fixture.folder.path("plain"))",
          "--listen-peer-urls=http://127.0.0.1:\(try freePort())",
          "--listen-client-urls=http://\(endpoint)", "--advertise-client-urls=http://\(endpoint)",
        ], output: .null, errors: .null)
      defer { etcd.kill() }
      let client = try fixture.client([], tls: nil)
      await #expect(throws: EtcdError.noEndpoints) { try await client.members(timeout: patience) }
      client.setEndpoints([endpoint])
      _ = try await retrying { try await client.members(timeout: patience) }
      #expect(try await client.swap("k", from: nil, to: [1], timeout: patience) == .swapped)
    }
  }

  /// The members have addresses of their own, while their connections come from 127.0.0.1.
  @Test(arguments: Release.tested) func growsToThreeMembersAndOutlivesOne(release: Release) async throws {
    try await EtcdFixture.with(release) { fixture in
      let all = try ["a", "b", "c"].enumerated().map { try fixture.settings($1, host: "127.0.0.\($0 + 1)") }
      var servers = [try await fixture.start(all[0])]
      let client = try await fixture.connect(to: all[0])
      #expect(try await client.swap("k", from: nil, to: [1], timeout: patience) == .swapped)

      let nodes = all.map { EtcdMembership.Node(name: $0.name, peerURL: $0.peerURL) }
      var learnersChecked: Set<EtcdMember.ID> = []
      try await waitUntil {
        do {
          let members = try await client.members(timeout: patience)
          // A node starts its server when it finds a member with its URL.
          if members.count > servers.count {
            var settings = all[servers.count]
            settings.initialCluster = .existing(members: members)
            servers.append(try await fixture.start(settings))
          }
          switch EtcdMembership(nodes: nodes, members: members, alive: ["a", "b", "c"]).nextStep {
          case .addLearner(let node): try await client.addLearner(peerURL: node.peerURL, timeout: patience)
          case .promote(let id):
            if learnersChecked.insert(id).inserted {
              try await checkLearner(all[servers.count - 1], voter: all[0], fixture)
            }
            try await client.promote(id, timeout: patience)
          case .remove: throw TestFailure("no member is to be removed")
          case .nothing: return members.count { !$0.isLearner } == 3
          }
        } catch let error as EtcdError
          where error.isOutage || [.unhealthyCluster, .learnerNotInSync].contains(error)
        {
          return false
        }
        return false
      }
      #expect(learnersChecked.count == 2)

      // A member that hangs gets one request.
      client.setEndpoints(all.map(\.endpoint))
      let paused = try #require(servers[0].status.processID)
      kill(paused, SIGSTOP)
      try await waitUntil {
        try String(contentsOfFile: "/proc/\(paused)/stat", encoding: .utf8).contains(") T ")
      }
      await #expect(throws: EtcdError.self) {
        try await client.swap("other", from: nil, to: [1], timeout: .milliseconds(200))
      }
      #expect(client.endpoints == [all[1], all[2], all[0]].map(\.endpoint))
      #expect(try await client.get("k", serializable: true, timeout: patience) == [1])
      #expect(client.endpoints.first == all[1].endpoint)

      // A member that is down gets none, and the others elect a leader.
      await servers[0].stop(within: .zero)
      let fresh = try fixture.client(all.map(\.endpoint), tls: all[0].clientTLS)
      _ = try await retrying { try await client.get("k", serializable: false, timeout: .seconds(1)) }
      #expect(try await fresh.swap("k", from: [1], to: [2], timeout: patience) == .swapped)
      #expect(try await fresh.get("other", serializable: false, timeout: patience) == nil)
      await #expect(throws: EtcdError.unhealthyCluster) {
        try await fresh.addLearner(peerURL: "https://127.0.0.1:1", timeout: patience)
      }

      // It returns with its data alone.
      var returning = all[0]
      returning.initialCluster = nil
      try await fixture.start(returning)
      let again = try await fixture.connect(to: returning)
      #expect(try await retrying { try await again.get("k", serializable: false, timeout: patience) } == [2])
    }
  }

  private func checkLearner(_ learner: EtcdServerSettings, voter: EtcdServerSettings, _ fixture: EtcdFixture)
    async throws
  {
    let client = try fixture.client([learner.endpoint, voter.endpoint], tls: voter.clientTLS)
    let value = try await retrying {
      try await client.get("k", serializable: true, from: learner.endpoint, timeout: patience)
    }
    #expect(value == [1])
    #expect(try await client.status(of: learner.endpoint, timeout: patience).isLearner)
    // The learner comes first again, even if it has failed above.
    client.setEndpoints([learner.endpoint])
    client.setEndpoints([learner.endpoint, voter.endpoint])
    await #expect(throws: EtcdError.self) {
      try await client.swap("k", from: [1], to: [9], timeout: patience)
    }
    #expect(client.endpoints.first == voter.endpoint)
  }
}
