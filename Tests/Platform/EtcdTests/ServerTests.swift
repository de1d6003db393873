import Core
import Disk
import Etcd
import Foundation
import Glibc
import Runtime
import TLS
import TestKit
import Testing

@Suite("etcd supervision") struct ServerTests {
  @Test(arguments: Release.tested) func restartsAfterAKillButNotWithoutItsData(release: Release) async throws
  {
    try await EtcdFixture.with(release) { fixture in
      var settings = try fixture.settings("a")
      let server = try await fixture.start(settings)
      let client = try await fixture.connect(to: settings)
      #expect(try await client.swap("k", from: nil, to: [1], timeout: patience) == .swapped)

      let first = try #require(server.status.processID)
      kill(first, SIGKILL)
      try await waitUntil { server.status.failures == 1 && server.status.processID != nil }
      #expect(server.status.lastFailure?.hasPrefix("etcd ended with signal 9: {") == true)
      #expect(try await retrying { try await client.get("k", serializable: false, timeout: patience) } == [1])

      try FileManager.default.removeItem(atPath: settings.directory.string)
      kill(try #require(server.status.processID), SIGKILL)
      try await waitUntil { server.status.lastFailure?.contains("is missing") == true }
      #expect(server.status.processID == nil)
      await server.stop()
      settings.initialCluster = nil
      let error = await #expect(throws: EtcdServerError.self) { try await fixture.start(settings) }
      #expect(error?.description == EtcdServerError.dataMissing(settings.directory).description)
    }
  }

  @Test func reportsTheReasonOfAFailure() async throws {
    try await EtcdFixture.with { fixture in
      var settings = try fixture.settings("a")
      settings.identity.keyFile = fixture.folder.path("absent.key")
      let server = try await fixture.start(settings)
      try await waitUntil { server.status.failures >= 2 }
      #expect(server.status.lastFailure?.contains("absent.key: no such file") == true)
    }
  }

  @Test func limitsItsOutputAndStopsGracefully() async throws {
    try await EtcdFixture.with { fixture in
      let settings = try fixture.settings("a")
      let output = URL(fileURLWithPath: settings.outputFile.string)
      try FileManager.default.createDirectory(
        atPath: settings.directory.string, withIntermediateDirectories: true)
      try Data(repeating: 10, count: EtcdServer.outputBytesMaximum + 1).write(to: output)
      let server = try await fixture.start(settings)
      _ = try await fixture.connect(to: settings)
      try await waitUntil { FileManager.default.fileExists(atPath: output.path + ".1") }
      #expect(try Data(contentsOf: output.appendingPathExtension("1")).count == EtcdServer.outputBytesMaximum)

      let process = try #require(server.status.processID)
      await server.stop(within: patience)
      #expect(!isRunning(process) && server.status.processID == nil && server.status.failures == 0)
      let text = try String(contentsOf: output, encoding: .utf8)
      #expect(text.contains("closed etcd server") && text.utf8.count < EtcdServer.outputBytesMaximum)
    }
  }

  @Test func survivesExecAndEndsWithItsParent() async throws {
    try await EtcdFixture.with { fixture in
      var settings = try fixture.settings("a")
      // etcd refuses to start if a variable conflicts with a flag.
      let probe = try Subprocess(
        BuiltProgram.url("etcd-probe").path,
        [fixture.program, fixture.folder.path, "\(settings.peerPort)", "\(settings.clientPort)"],
        environment: ["ETCD_NAME": "other"])
      func nextProcess() async throws -> Int32 {
        try #require(Int32(try await blocking { try probe.next() }))
      }
      let first = try await nextProcess()
      _ = try await fixture.connect(to: settings)
      for _ in 1...2 {
        try probe.say("\(settings.clientPort)")
        #expect(try await nextProcess() == first)
      }
      _ = try await fixture.connect(to: settings)

      settings.clientPort = try freePort()
      try probe.say("\(settings.clientPort)")
      let second = try await nextProcess()
      #expect(second != first && !isRunning(first))
      _ = try await fixture.connect(to: settings)

      try probe.say("\(settings.clientPort)")
      #expect(try await nextProcess() == second)
      kill(second, SIGSTOP)
      probe.signal(SIGKILL)
      try await waitUntil { !isRunning(second) }
    }
  }

  @Test func killsAnEtcdThatWasLeftOver() async throws {
    try await EtcdFixture.with { fixture in
      let settings = try fixture.settings("a")
      try FileManager.default.createDirectory(
        atPath: settings.directory.string, withIntermediateDirectories: true)
      let orphan = try Subprocess("sleep", ["3600"], output: .file(settings.outputFile.string))
      let bystander = try Subprocess("sleep", ["3600"], output: .file(fixture.folder.path("etcd.log")))
      try await fixture.start(settings)
      #expect(try await blocking { try orphan.wait() } == .signalled(SIGKILL))
      #expect(bystander.isRunning)
    }
  }

  @Test func refusesAMissingOrOldProgram() async throws {
    let folder = try TemporaryFolder()
    let path = folder.path("etcd")
    let missing = #expect(throws: EtcdServerError.self) { try EtcdProgram(at: path) }
    #expect(missing?.description.contains("install etcd 3.4.23") == true)
    // Another process writes the file: a fork of this one could hold it open, and make it too busy to run.
    let script = #"printf '#!/bin/sh\necho etcd Version: 3.5.5\n' >"$0" && chmod +x "$0""#
    let old = try await blocking {
      _ = try InteropProgram.run("sh", ["-c", script, path])
      return #expect(throws: EtcdServerError.self) { try EtcdProgram(at: path) }
    }
    #expect(
      old?.description.hasPrefix("\(folder.path("etcd")) reports \"etcd Version: 3.5.5\"; install") == true)
  }

  @Test(
    arguments: [
      ("3.3.27", false), ("3.4.22", false), ("3.4.23", true), ("3.4.100", true), ("3.5.0", false),
      ("3.5.5", false),
      ("3.5.6", true), ("3.6.0-rc.1", true), ("3.10.0", true), ("3.5", nil), ("3.x.6.7", nil), ("", nil),
    ] as [(String, Bool?)])
  func supportsVersions(text: String, isSupported: Bool?) {
    #expect(EtcdVersion(text)?.isSupported == isSupported)
  }
}
