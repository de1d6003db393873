public import Foundation
import Glibc

/// A running S3 service with one user, either SeaweedFS's gateway or moto. It stops with the last reference.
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
  public var endpoint: String { "http://127.0.0.1:\(port)" }
  public let port: UInt16
  /// The key of the user, who has all permissions.
  public let key: Key
  /// The processes; the last one serves S3.
  private let servers: [SeaweedServer]

  /// Starts a service, and creates a bucket.
  ///
  /// - Parameter port: the port, or nil for any.
  public init(_ maker: Maker, bucket: String = "volumes") throws {
    switch maker {
    case .seaweed: (servers, key) = try Self.seaweed()
    case .moto: (servers, key) = try Self.moto()
    }
    port = servers[servers.count - 1].port
    _ = try InteropProgram.python(Self.bucketScript, [endpoint, key.id, key.secret, bucket], input: "")
  }

  deinit { for server in servers.reversed() { server.kill() } }

  /// The process that serves S3.
  public var server: SeaweedServer { servers[servers.count - 1] }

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
    let words = try InteropProgram.python(userScript, ["http://127.0.0.1:\(server.port)"], input: "")
      .split(whereSeparator: \.isWhitespace)
    guard words.count == 2 else { throw TestFailure("moto has made no user: \(server.logText)") }
    return ([server], Key(id: String(words[0]), secret: String(words[1])))
  }

  /// Creates a moto user with all permissions, and prints the access key.
  private static let userScript = """
    import boto3, json, sys
    iam = boto3.client("iam", endpoint_url=sys.argv[1], region_name="us-east-1", aws_access_key_id="a", aws_secret_access_key="b")
    iam.create_user(UserName="varve")
    allowed = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]}
    iam.put_user_policy(UserName="varve", PolicyName="all", PolicyDocument=json.dumps(allowed))
    key = iam.create_access_key(UserName="varve")["AccessKey"]
    print(key["AccessKeyId"], key["SecretAccessKey"])
    """

  private static let bucketScript = """
    import boto3, botocore.config, sys
    endpoint, key, secret, bucket = sys.argv[1:]
    boto3.client("s3", endpoint_url=endpoint, region_name="us-east-1", aws_access_key_id=key, aws_secret_access_key=secret,
      config=botocore.config.Config(s3={"addressing_style": "path"})).create_bucket(Bucket=bucket)
    """

  /// Stores an object with boto3.
  public func put(_ data: Data, as key: String, in bucket: String = "volumes") throws {
    let script = """
      import boto3, botocore.config, sys
      endpoint, key, secret, bucket, name = sys.argv[1:]
      boto3.client("s3", endpoint_url=endpoint, region_name="us-east-1", aws_access_key_id=key, aws_secret_access_key=secret,
        config=botocore.config.Config(s3={"addressing_style": "path"})).put_object(
          Bucket=bucket, Key=name, Body=sys.stdin.buffer.read())
      """
    _ = try InteropProgram.python(
      script, [endpoint, self.key.id, self.key.secret, bucket, key],
      input: String(decoding: data, as: UTF8.self))
  }

  /// Lists a bucket's objects and incomplete uploads with boto3.
  public func contents(of bucket: String = "volumes") throws -> (objects: [String], uploads: [String]) {
    let script = """
      import boto3, botocore.config, sys
      endpoint, key, secret, bucket = sys.argv[1:]
      s3 = boto3.client("s3", endpoint_url=endpoint, region_name="us-east-1", aws_access_key_id=key, aws_secret_access_key=secret,
        config=botocore.config.Config(s3={"addressing_style": "path"}))
      for page in s3.get_paginator("list_objects_v2").paginate(Bucket=bucket):
        for item in page.get("Contents", []): print("object", item["Key"])
      for item in s3.list_multipart_uploads(Bucket=bucket).get("Uploads") or []: print("upload", item["Key"])
      """
    let lines = try InteropProgram.python(script, [endpoint, key.id, key.secret, bucket], input: "").split(
      separator: "\n")
    func names(_ kind: String) -> [String] {
      lines.filter { $0.hasPrefix(kind) }.map { String($0.dropFirst(kind.count + 1)) }
    }
    return (names("object"), names("upload"))
  }
}
