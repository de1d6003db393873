public import Core
public import Disk
public import Runtime
public import TLS

/// The settings of a supervised etcd member.
public struct EtcdServerSettings: Hashable, Sendable {
  /// The cluster that a member creates or joins when it starts without data.
  public enum InitialCluster: Hashable, Sendable {
    /// Creates a cluster with this member alone. The token must be unique: the IDs of cluster and member derive from it.
    case new(token: String)
    /// Joins a cluster. `members` are all of its members, including the learner that was added for this server.
    case existing(members: [EtcdMember])
  }

  /// The path of the program; nil to search for `etcd` on PATH.
  public var program: String?
  public var name: String
  /// The directory for etcd's data and output. The caller must hold a lock that keeps other processes from using it.
  public var directory: FilePath
  /// The name or address under which other nodes reach this one. The certificate must be valid for it.
  public var advertisedHost: String
  public var listenAddress: IPAddress
  /// The ports are not etcd's defaults, on which the service of Debian's package may listen.
  public var clientPort: UInt16 = 4003
  public var peerPort: UInt16 = 4004
  /// The certificate and key for both ports, and for connections to other members.
  public var identity: TLSIdentity
  public var authorityFile: String
  /// Set it only for a member's first start. Without it the server refuses to start on an empty directory, where it would
  /// otherwise create a second cluster, or vote again after it has forgotten its votes.
  public var initialCluster: InitialCluster?

  public init(
    name: String, directory: FilePath, advertisedHost: String, listenAddress: IPAddress,
    identity: TLSIdentity,
    authorityFile: String, initialCluster: InitialCluster? = nil
  ) {
    self.name = name
    self.directory = directory
    self.advertisedHost = advertisedHost
    self.listenAddress = listenAddress
    self.identity = identity
    self.authorityFile = authorityFile
    self.initialCluster = initialCluster
  }

  /// The address for clients.
  public var endpoint: HostPort { HostPort(host: advertisedHost, port: clientPort) }

  /// The address for other members.
  public var peerURL: String { Self.url(host: advertisedHost, port: peerPort) }

  public static func url(host: String, port: UInt16) -> String {
    "https://\(HostPort(host: host, port: port))"
  }

  /// The file with etcd's standard output and standard error.
  public var outputFile: FilePath { directory / "etcd.log" }

  /// Checks whether a member has been created in `directory`. It blocks.
  public static func hasData(in directory: FilePath) throws(FileError) -> Bool {
    try LocalFileSystem().exists(directory / "member" / "wal")
  }

  /// The flags of every start.
  func arguments(for version: EtcdVersion) -> [String] {
    let listenHost = listenAddress.description
    var arguments = [
      "--name=\(name)", "--data-dir=\(directory)",
      "--listen-client-urls=\(Self.url(host: listenHost, port: clientPort))",
      "--advertise-client-urls=\(Self.url(host: advertisedHost, port: clientPort))",
      "--listen-peer-urls=\(Self.url(host: listenHost, port: peerPort))",
      "--initial-advertise-peer-urls=\(peerURL)",
      "--pre-vote=true", "--enable-grpc-gateway=false", "--log-outputs=stderr",
    ]
    for prefix in ["--", "--peer-"] {
      arguments += [
        "\(prefix)cert-file=\(identity.certificateFile)", "\(prefix)key-file=\(identity.keyFile)",
        "\(prefix)trusted-ca-file=\(authorityFile)", "\(prefix)client-cert-auth=true",
      ]
    }
    // By default a member's connections must come from an address in its certificate. They do not behind NAT, or on a machine
    // with several addresses.
    let stage = version < EtcdVersion(3, 6, 0) ? "experimental-" : ""
    arguments.append("--\(stage)peer-skip-client-san-verification=true")
    if version < EtcdVersion(3, 5, 0) { arguments.append("--logger=zap") }
    return arguments
  }

  /// The further flags of a start with or without data; nil if the member must not start.
  func clusterArguments(hasData: Bool) -> [String]? {
    switch hasData ? .existing(members: []) : initialCluster {
    case nil: return nil
    case .new(let token):
      return [
        "--initial-cluster-state=new", "--initial-cluster=\(name)=\(peerURL)",
        "--initial-cluster-token=\(token)",
      ]
    case .existing(let members):
      // etcd matches the others by their URLs. Their names need only be distinct, and a learner may have none yet.
      let others = members.filter { $0.peerURL != peerURL }.map {
        "\(String($0.id, radix: 16))=\($0.peerURL)"
      }
      let all = ["\(name)=\(peerURL)"] + others
      return ["--initial-cluster-state=existing", "--initial-cluster=\(all.joined(separator: ","))"]
    }
  }
}

/// A failure to start etcd.
public enum EtcdServerError: Error, Sendable {
  /// The program does not exist. `path` is the configured one, or nil if PATH was searched.
  case notInstalled(path: String?)
  case unsupportedVersion(path: String, found: String)
  /// The directory has no data, and the member may not be created again.
  case dataMissing(FilePath)
  case file(FileError)
  case system(SystemError)
  case notRun(PoolError)
}

extension EtcdServerError: CustomStringConvertible {
  public var description: String {
    let advice = "install etcd \(EtcdVersion.supported) (on Debian, the package etcd-server)"
    return switch self {
    case .notInstalled(let path?): "\(path) is not an executable file; \(advice)"
    case .notInstalled(nil): "etcd is not on PATH; \(advice)"
    case .unsupportedVersion(let path, let found): "\(path) reports \(Quoting.quoted(found)); \(advice)"
    case .dataMissing(let directory):
      "etcd's data in \(directory) is missing"
    case .file(let error): "starting etcd failed: \(error)"
    case .system(let error): "starting etcd failed: \(error)"
    case .notRun(let error): "starting etcd failed: \(error)"
    }
  }
}
