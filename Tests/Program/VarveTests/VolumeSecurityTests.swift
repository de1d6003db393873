import CommandLine
import Configuration
import Disk
import Foundation
import Needles
import Node
import Runtime
import TestKit
import Testing
import VolumeGateway
import VolumeServerNode

@testable import Commands

/// Settings in `security.toml`, and the locations of the file.
@Suite struct VolumeSecurityTests {
  private func settings(_ text: String, _ environment: [String: String] = [:]) throws -> SeaweedSettings {
    SeaweedSettings(try TOMLDocument(text), environment: environment)
  }

  @Test func templateOfSeaweedFSChangesNothing() throws {
    let template = String(
      decoding: try InteropProgram.run(WeedProgram.path, ["scaffold", "-config=security"]), as: UTF8.self)
    let settings = try settings(template)
    #expect(try settings.access(whiteList: "") { _ in } == VolumeServerAccess())
    #expect(try settings.grpcServer() == nil && settings.grpcClient() == nil && settings.httpServer() == nil)
  }

  @Test func readsDiskProbes() throws {
    let template = String(
      decoding: try InteropProgram.run(WeedProgram.path, ["scaffold", "-config=volume"]), as: UTF8.self)
    #expect(try settings(template).diskProbe() == nil)
    let isEnabled = ["WEED_VOLUME_DISK_IO_PROBE": "true"]
    #expect(try settings(template, isEnabled).diskProbe() == DiskProbeSettings())
    let other = try settings(
      "[volume.disk.io]\ninterval = \"5s\"\nmin.samples = 3\nslow.latency.ssd = \"1s\"\nslow.percent = 12.5",
      isEnabled
    ).diskProbe()
    #expect(other?.interval == .seconds(5) && other?.samplesMinimum == 3 && other?.slowPercent == 12.5)
    #expect(other?.slowLatencies == ["": .milliseconds(500), "ssd": .seconds(1), "nvme": .milliseconds(50)])
    for line in [
      "interval = 0", "interval = \"0s\"", "timeout = \"soon\"", "min.samples = 0", "slow.percent = 101",
      "error.percent = \"nan\"", "recovery.coef = -1",
    ] {
      #expect(throws: CommandFailure.self, "\(line)") {
        try settings("[volume.disk.io]\n\(line)", isEnabled).diskProbe()
      }
    }
  }

  @Test func readsKeysAndAllowlist() throws {
    let settings = try settings(
      """
      [jwt.signing]
      key = "w"
      expires_after_seconds = 60
      [jwt.signing.read]
      key = "r"
      [access]
      ui = true
      [guard]
      white_list = "10.0.0.0/8, nonsense"
      """)
    var invalid: [String] = []
    let access = try settings.access(whiteList: "192.0.2.1") { invalid.append($0) }
    #expect(access.writeKey == JWTSigningKey(secret: [0x77], lifetime: .seconds(60)))
    #expect(access.readKey == JWTSigningKey(secret: [0x72], lifetime: .seconds(60)))
    #expect(access.showsInterface && invalid == ["nonsense"])
    #expect(access.whiteList.admits(IPAddress("10.1.2.3")) && access.whiteList.admits(IPAddress("192.0.2.1")))
    #expect(!access.whiteList.admits(IPAddress("127.0.0.1")) && !access.whiteList.admits(nil))
  }

  @Test func environmentOverridesFile() throws {
    let settings = try settings(
      "[jwt.signing]\nkey = \"w\"\n[access]\nui = true",
      [
        "WEED_JWT_SIGNING_KEY": "other", "WEED_ACCESS_UI": "false",
        "WEED_JWT_SIGNING_EXPIRES_AFTER_SECONDS": "3",
      ])
    let access = try settings.access(whiteList: "") { _ in }
    #expect(
      access.writeKey == JWTSigningKey(secret: Array("other".utf8), lifetime: .seconds(3))
        && !access.showsInterface)
  }

  @Test func incompleteCertificateSettingsAreErrors() throws {
    for text in [
      "[grpc.volume]\ncert = \"a\"", "[grpc.volume]\ncert = \"a\"\nkey = \"b\"", "[grpc.volume]\nkey = \"a\"",
    ] {
      #expect(throws: CommandFailure.self) { try settings(text).grpcServer() }
    }
    #expect(throws: CommandFailure.self) { try settings("[https.volume]\ncert = \"a\"").httpServer() }
    // The CA alone is for other programs that read the same file.
    #expect(try settings("[grpc]\nca = \"a\"").grpcServer() == nil)
  }

  @Test func usesFirstExistingFile() throws {
    let folder = try TemporaryFolder()
    for (name, key) in [("a", "first"), ("home/.seaweedfs", "second")] {
      try FileManager.default.createDirectory(at: folder.url(name), withIntermediateDirectories: true)
      try Data("[jwt.signing]\nkey = \"\(key)\"".utf8).write(to: folder.url("\(name)/security.toml"))
    }
    func key(path: String? = nil, directory: String?) throws -> String? {
      try SeaweedSettings(
        name: "security.toml", path: path, directory: directory, environment: ["HOME": folder.path("home")],
        files: LocalFileSystem()
      ).text("jwt.signing.key")
    }
    #expect(try key(directory: folder.path("a")) == "first")
    #expect(try key(directory: nil) == "second")
    #expect(try key(path: folder.path("a/security.toml"), directory: nil) == "first")
    #expect(throws: CommandFailure.self) { try key(path: folder.path("none"), directory: nil) }
    try Data("[jwt".utf8).write(to: folder.url("a/security.toml"))
    #expect(throws: CommandFailure.self) { try key(directory: folder.path("a")) }
  }

  @Test(arguments: [
    ("", "1.2.3.4", true), ("1.2.3.4", "1.2.3.4", true), ("1.2.3.4", "1.2.3.5", false),
    ("1.2.3.0/24", "1.2.3.9", true),
    ("1.2.3.0/24", "1.2.4.9", false), ("0.0.0.0/0", "9.9.9.9", true), ("::1", "::1", true),
    ("2001:db8::/33", "2001:db8:7::", true),
    ("2001:db8::/33", "2001:db8:8000::", false), ("2001:db8::/65", "2001:db8::1", true),
    ("1.2.3.4", "::ffff:1.2.3.4", true),
    ("0.0.0.0/0", "::1", false), ("1.2.3.4/33", "1.2.3.4", false), ("x", "1.2.3.4", false),
    ("1.2.3.7/24", "1.2.3.9", true), ("1.2.3.0/0024", "1.2.3.4", false), ("1.2.3.0/", "1.2.3.0", false),
    (" , ", "1.2.3.4", true),
  ])
  func allowlistMatchesAddresses(list: String, address: String, isIn: Bool) {
    var addresses = IPAllowlist()
    _ = addresses.add(list)
    #expect(addresses.admits(IPAddress(address)) == isIn)
  }
}
