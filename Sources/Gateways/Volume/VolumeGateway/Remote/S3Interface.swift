import VolumeProtocol

/// The S3 interface of a remote storage. Filers send its settings in fields that depend on the type.
struct S3Interface: Equatable, Sendable {
  /// Empty for AWS.
  var endpoint: String
  var region: String
  /// Empty for anonymous access.
  var keyID: String
  var secret: String
  /// Path-style addressing.
  var isInPath = true

  /// - Throws: for a type without an S3 interface.
  init(_ remote: RemotePb_RemoteConf) throws(RequestError) {
    switch remote.type {
    case "s3":
      self.init(
        remote.s3Endpoint, region: remote.s3Region, remote.s3AccessKey, remote.s3SecretKey,
        isInPath: remote.s3ForcePathStyle || remote.s3Endpoint.isEmpty)
      return
    case "aliyun":
      self.init(
        remote.aliyunEndpoint, region: remote.aliyunRegion, remote.aliyunAccessKey, remote.aliyunSecretKey,
        isInPath: false)
    case "b2":
      self.init(
        remote.backblazeEndpoint, region: remote.backblazeRegion, remote.backblazeKeyID,
        remote.backblazeApplicationKey)
    case "baidu":
      self.init(
        remote.baiduEndpoint, region: remote.baiduRegion, remote.baiduAccessKey, remote.baiduSecretKey,
        isInPath: false)
    case "contabo":
      self.init(
        remote.contaboEndpoint, region: remote.contaboRegion, remote.contaboAccessKey,
        remote.contaboSecretKey)
    case "filebase":
      self.init(remote.filebaseEndpoint, remote.filebaseAccessKey, remote.filebaseSecretKey)
    case "storj":
      self.init(remote.storjEndpoint, region: "us-west-2", remote.storjAccessKey, remote.storjSecretKey)
    case "tencent":
      self.init(remote.tencentEndpoint, region: "us-west-2", remote.tencentSecretID, remote.tencentSecretKey)
    case "wasabi":
      self.init(
        remote.wasabiEndpoint, region: remote.wasabiRegion, remote.wasabiAccessKey, remote.wasabiSecretKey)
    case "gcs":
      throw RequestError(
        "remote storage type gcs is not supported: configure its S3 interface, with type s3, endpoint https://storage.googleapis.com and an HMAC key"
      )
    case "azure":
      throw RequestError("remote storage type azure is not supported: it has no S3 interface")
    default: throw RequestError("remote storage type \(remote.type) not found")
    }
    if endpoint.isEmpty { throw RequestError("remote endpoint is empty") }
  }

  private init(
    _ endpoint: String, region: String = "", _ keyID: String, _ secret: String, isInPath: Bool = true
  ) {
    self.endpoint = endpoint
    self.region = region.isEmpty ? "us-east-1" : region
    self.keyID = keyID
    self.secret = secret
    self.isInPath = isInPath
  }
}
