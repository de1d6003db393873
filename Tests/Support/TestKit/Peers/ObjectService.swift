import Foundation

/// A running S3 service with one user, either SeaweedFS's gateway or moto. The tests of a process share it.
public final class ObjectService: Sendable {
  /// The program of the service.
  public enum Maker: CaseIterable, Sendable {
    case moto, seaweed
  }

  /// The access key of the user.
  public struct Key: Sendable {
    /// The access key id.
    public let id: String
    /// The secret access key.
    public let secret: String
  }

  /// The URL, such as `http://127.0.0.1:5000`.
  public var endpoint: String { "http://127.0.0.1:\(servers[servers.count - 1].port)" }
  /// The key of the user, who has all permissions.
  public let key: Key
  /// The processes; the last one serves S3.
  private let servers: [SeaweedServer]

  private static let sharedMoto = Result { ObjectService(try moto()) }
  private static let sharedSeaweed = Result { ObjectService(try seaweed()) }

  /// The service of a maker. The first call blocks while it starts.
  public static func shared(_ maker: Maker) throws -> ObjectService {
    try (maker == .moto ? sharedMoto : sharedSeaweed).get()
  }

  private init(_ started: ([SeaweedServer], Key)) { (servers, key) = started }

  /// Creates a bucket, and returns its name.
  public func createBucket() throws -> String {
    let name = UUID().uuidString.lowercased()
    _ = try request("PUT", name)
    return name
  }

  /// The keys of a bucket's objects and incomplete uploads, up to a thousand of each.
  public func contents(of bucket: String) throws -> (objects: [String], uploads: [String]) {
    (
      Self.texts(of: "Key", in: try request("GET", "\(bucket)?list-type=2")),
      Self.texts(of: "Key", in: try request("GET", "\(bucket)?uploads="))
    )
  }

  // MARK: Makers

  private static func seaweed() throws -> ([SeaweedServer], Key) {
    let key = Key(id: "AKIDVARVE", secret: "a/secret+of=forty/characters+with=signs+")
    let master = try SeaweedServer.master()
    let volumes = try SeaweedServer.volumeServer(of: master, ["-max=100"])
    let filer = try SeaweedServer.filer(of: master)
    let identities = """
      {"identities": [{"name": "varve", "actions": ["Admin", "Read", "Write", "List", "Tagging"],
        "credentials": [{"accessKey": "\(key.id)", "secretKey": "\(key.secret)"}]}]}
      """
    return ([master, volumes, filer, try .gateway(of: filer, identities: identities)], key)
  }

  private static func moto() throws -> ([SeaweedServer], Key) {
    let server = try SeaweedServer.start(
      "/usr/bin/env",
      { server in
        // moto requires signatures only after the requests that create the user.
        [
          "INITIAL_NO_AUTH_ACTION_COUNT=3",
          Repository.root.appendingPathComponent(".venv/bin/moto_server").path,
          "-H", "127.0.0.1", "-p", "\(server.port)",
        ]
      }, until: { $0.get("/moto-api/").contains("200 OK") })
    func administer(_ fields: String...) throws -> String {
      let form = (fields + ["UserName=varve", "Version=2010-05-08"]).flatMap { ["--data-urlencode", $0] }
      return try curl(form + ["http://\(server.address)/"], service: "iam", Key(id: "any", secret: "any"))
    }
    let policy =
      #"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]}"#
    _ = try administer("Action=CreateUser")
    _ = try administer("Action=PutUserPolicy", "PolicyName=all", "PolicyDocument=\(policy)")
    let response = try administer("Action=CreateAccessKey")
    guard let id = texts(of: "AccessKeyId", in: response).first,
      let secret = texts(of: "SecretAccessKey", in: response).first
    else { throw TestFailure("moto has made no key: \(response)") }
    return ([server], Key(id: id, secret: secret))
  }

  // MARK: Requests

  private func request(_ method: String, _ target: String) throws -> String {
    let digestOfNothing = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
    return try Self.curl(
      ["--request", method, "--header", "x-amz-content-sha256: \(digestOfNothing)", "\(endpoint)/\(target)"],
      service: "s3", key)
  }

  /// Sends a signed request with curl, which is independent of our client and starts much faster than boto3.
  private static func curl(_ arguments: [String], service: String, _ key: Key) throws -> String {
    let options = [
      "--silent", "--show-error", "--fail", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:\(service)",
      "--user",
      "\(key.id):\(key.secret)",
    ]
    return String(decoding: try InteropProgram.run("curl", options + arguments), as: UTF8.self)
  }

  private static func texts(of element: String, in xml: String) -> [String] {
    xml.components(separatedBy: "<\(element)>").dropFirst().map { String($0.prefix { $0 != "<" }) }
  }
}
