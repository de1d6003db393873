import Core
import Crypto
import Disk
import Etcd
import Foundation
import Observability
import Runtime
import TLS
import TestKit

/// A timeout that only a failing test reaches.
let patience = Duration.seconds(Patience.seconds)

/// The releases of etcd that are tested.
enum Release {
  /// The one that scripts/setup installs, or the program that ETCD_PROGRAM names.
  case installed
  /// The one of a later release of Debian, which the first test that needs it downloads.
  case later

  static let tested: [Release] = TestLength.isLong ? [.installed, .later] : [.installed]

  func path() async throws -> String {
    let root = Repository.root.path
    if self == .installed {
      return ProcessInfo.processInfo.environment["ETCD_PROGRAM"] ?? "\(root)/.peers/etcd/etcd"
    }
    let folder = "\(root)/.peers/etcd-trixie"
    _ = try await blocking {
      try InteropProgram.run("flock", ["\(folder).lock", "\(root)/scripts/fetch-etcd", folder, "trixie"])
    }
    return "\(folder)/etcd"
  }
}

/// A folder with an authority, and the servers that a test starts in it.
final class EtcdFixture {
  let folder: TemporaryFolder
  let program: String
  private let loop: EventLoop
  private let authority: CertificateAuthority
  private var servers: [EtcdServer] = []

  private init(program: String, loop: EventLoop) throws {
    self.program = program
    self.loop = loop
    folder = try TemporaryFolder()
    authority = try CertificateAuthority(Ed25519.PrivateKey())
    try Data(CertificateAuthority.anchor(for: authority.key.publicKey).utf8).write(
      to: folder.url("authority.pem"))
  }

  static func with(_ release: Release = .installed, _ body: (EtcdFixture) async throws -> Void) async throws {
    let program = try await release.path()
    try await withLoops { group in
      let fixture = try EtcdFixture(program: program, loop: group.next())
      let result = await Result { () async throws in try await body(fixture) }
      for server in fixture.servers { await server.stop(within: .zero) }
      try result.get()
    }
  }

  /// Issues a certificate, and returns the settings of a member that creates a cluster.
  func settings(_ name: String, host: String = "127.0.0.1", signedBy other: CertificateAuthority? = nil)
    throws
    -> EtcdServerSettings
  {
    let issued = try (other ?? authority).issue(name: name, hosts: [host])
    try Data(issued.certificate.utf8).write(to: folder.url("\(name).pem"))
    try Data(issued.key.reveal().utf8).write(to: folder.url("\(name).key"))
    var settings = EtcdServerSettings(
      name: name, directory: FilePath(folder.path(name)), advertisedHost: host,
      listenAddress: IPAddress(host) ?? .loopbackV4,
      identity: TLSIdentity(certificateFile: folder.path("\(name).pem"), keyFile: folder.path("\(name).key")),
      authorityFile: folder.path("authority.pem"), initialCluster: .new(token: name))
    settings.program = program
    settings.clientPort = try freePort()
    settings.peerPort = try freePort()
    return settings
  }

  @discardableResult
  func start(_ settings: EtcdServerSettings) async throws -> EtcdServer {
    let server = try await EtcdServer.start(settings, on: loop, logger: .disabled)
    servers.append(server)
    return server
  }

  func client(_ endpoints: [HostPort], tls: TLSClientConfiguration?) throws -> EtcdClient {
    EtcdClient(
      endpoints: endpoints, tls: try tls.map { try TLSClientContext($0) }, on: loop, logger: .disabled)
  }

  /// Returns a client once the member serves requests.
  func connect(to settings: EtcdServerSettings) async throws -> EtcdClient {
    let client = try client([settings.endpoint], tls: settings.clientTLS)
    _ = try await retrying { try await client.members(timeout: patience) }
    return client
  }
}

/// Repeats a request for as long as no member responds to it.
func retrying<Output>(file: String = #filePath, line: Int = #line, _ request: () async throws -> Output)
  async throws
  -> Output
{
  var patience = Patience(file: file, line: line)
  while true {
    do {
      return try await request()
    } catch let error as EtcdError where error.isOutage {
      do { try await patience.pause() } catch let timeout {
        throw TestFailure("\(timeout); last error: \(error)")
      }
    }
  }
}

extension EtcdError {
  var isOutage: Bool {
    switch self {
    case .unreachable, .failed: true
    default: false
    }
  }
}

/// True if the process exists and is not a zombie.
func isRunning(_ process: Int32) -> Bool {
  FileManager.default.fileExists(atPath: "/proc/\(process)/fd/0")
}
