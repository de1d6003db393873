import Foundation
import GRPC
import Glibc
import Observability
import Runtime
import TLS
import TestKit
import Testing
import VolumeGateway
import VolumeProtocol

/// Signals, reloaded settings and certificates of the server process.
@Suite struct ProcessScenarios {
  @Test func stoppingServerRespondsDuringPreStopDelay() async throws {
    try await Scenario.with(.varve, flags: ["-preStopSeconds=600"]) { scenario in
      scenario.server.signal(SIGTERM)
      try await waitUntil { !scenario.master.get("/dir/status").contains(scenario.server.address) }
      let state = try await scenario.calls.getState(.init())
      #expect(state.hasState)
      // A second signal ends the delay.
      #expect(try scenario.server.stop(SIGINT) == 130)
    }
  }

  @Test func serverWithoutDelayExitsWithZero() async throws {
    try await Scenario.with(.varve) { scenario in
      let status = try scenario.server.stop(SIGINT)
      #expect(status == 0)
    }
  }

  @Test func reloadsSettingsAndVolumes() async throws {
    let folder = try TemporaryFolder()
    try Data().write(to: folder.url("security.toml"))
    try await Scenario.with(.varve, flags: ["-config_dir=\(folder.path)"]) { scenario in
      try await scenario.allocate(1)
      try await scenario.put(1, in: 1, "hello")
      _ = try await scenario.calls.volumeUnmount(.of(1))
      try Data("[guard]\nwhite_list = \"10.0.0.1\"".utf8).write(to: folder.url("security.toml"))
      scenario.server.signal(SIGHUP)
      try await waitUntil {
        do throws(GRPCStatus) { _ = try await scenario.calls.volumeStatus(.of(1)) } catch { return false }
        return true
      }
      let status = await #expect(throws: GRPCStatus.self) { try await scenario.allocate(2) }
      #expect(status == GRPCStatus(.permissionDenied, "not authorized: 127.0.0.1"))
    }
  }

  @Test func servesMetricsOnConfiguredPort() async throws {
    let port = try freePort()
    try await Scenario.with(.varve, flags: ["-metricsPort=\(port)"]) { scenario in
      let page = String(
        decoding: try InteropProgram.run("curl", ["-s", "http://127.0.0.1:\(port)/metrics"]), as: UTF8.self)
      #expect(page.contains("SeaweedFS_volumeServer_max_volumes 16"))
    }
  }

  @Test func probesDisksAsConfigured() async throws {
    let folder = try TemporaryFolder()
    let text = """
      [volume.disk.io]
      probe = true
      interval = "10ms"
      min.samples = 1
      slow.latency.hdd = "1ns"
      """
    try Data(text.utf8).write(to: folder.url("volume.toml"))
    try await Scenario.with(.varve, flags: ["-config_dir=\(folder.path)"]) { scenario in
      try await waitUntil {
        scenario.server.logText.contains("disk is failing, hiding its volumes from the master")
      }
    }
  }

  /// This takes some time: the server gives up after delays of 2, 4 and 8 seconds.
  @Test func serverWithDuplicateDirectoryExits() async throws {
    try await Scenario.with(.varve) { scenario in
      let copy = try TemporaryFolder()
      try FileManager.default.copyItem(
        at: scenario.server.folder.url("data/vol_dir.uuid"), to: copy.url("vol_dir.uuid"))
      let second = try SeaweedServer.unready(
        BuiltProgram.url("varve").path,
        [
          "volume", "-ip=127.0.0.1", "-dir=\(copy.path)", "-master=\(scenario.master.address)",
          "-preStopSeconds=0",
        ])
      #expect(try second.wait() == 1)
      #expect(second.logText.contains("duplicate volume directories"))
    }
  }

  // MARK: Certificates

  /// A certificate authority with two server certificates: `node`, which is allowed, and `other`.
  private func certificates() throws -> TemporaryFolder {
    let folder = try TemporaryFolder()
    let script = """
      cd "$1"
      key="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
      openssl req -x509 $key -subj /CN=authority -keyout ca.key -out ca.pem \\
        -addext basicConstraints=critical,CA:TRUE -addext keyUsage=critical,keyCertSign
      for name in node other; do
        openssl req -new $key -subj "/CN=$name" -keyout "$name.key" -out "$name.csr"
        printf 'subjectAltName=DNS:%s\\n' "$name" > "$name.ext"
        openssl x509 -req -in "$name.csr" -CA ca.pem -CAkey ca.key -CAcreateserial -days 2 \\
          -extfile "$name.ext" -out "$name.pem"
      done
      {
        printf '[grpc]\\nca = "%s/ca.pem"\\n' "$1"
        for part in master volume; do
          printf '[grpc.%s]\\ncert = "%s/node.pem"\\nkey = "%s/node.key"\\n' "$part" "$1" "$1"
          printf 'allowed_commonNames = "node"\\n'
        done
      } > security.toml
      """
    _ = try InteropProgram.run("bash", ["-euc", script, "make", folder.path])
    return folder
  }

  @Test(arguments: Implementation.tested) func authenticatesServersByCertificate(
    _ implementation: Implementation
  ) async throws {
    try await ScenarioEnvironment.run { loop in
      let folder = try certificates()
      let master = try SeaweedServer.master(configuration: folder.path)
      let server = try SeaweedServer.volumeServer(
        of: master, program: implementation == .varve ? BuiltProgram.url("varve").path : WeedProgram.path,
        configuration: folder.path)
      var outcomes: [String: Bool] = [:]
      for name in ["node", "other", "nobody"] {
        var configuration = TLSClientConfiguration(trust: .authorities(file: folder.path("ca.pem")))
        configuration.checksHostName = false
        configuration.identity = TLSIdentity(
          certificateFile: folder.path("\(name).pem"), keyFile: folder.path("\(name).key"))
        let channels = MasterChannels(
          tls: name == "nobody" ? nil : try TLSClientContext(configuration), on: loop,
          logger: .disabled)
        let channel = channels.open(try #require(ServerAddress("\(server.address).\(server.grpcPort)")))
        do throws(GRPCStatus) {
          _ = try await VolumeServerPb_VolumeServerServiceClient(channel).getState(
            .init(), GRPCCallOptions(timeout: .seconds(20)))
          outcomes[name] = true
        } catch {
          outcomes[name] = false
        }
        await channel.close(within: .zero)
      }
      #expect(outcomes == ["node": true, "other": false, "nobody": false])
    }
  }
}
