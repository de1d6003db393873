import Testing
import VolumeProtocol

@testable import VolumeGateway

/// Settings of remote storages, as filers send them.
@Suite struct S3InterfaceTests {
  @Test func addressesBucketsByHostWhereServicesRequireIt() throws {
    var remote = RemotePb_RemoteConf()
    remote.type = "aliyun"
    remote.aliyunEndpoint = "oss.example"
    remote.aliyunRegion = "cn"
    remote.aliyunAccessKey = "id"
    remote.aliyunSecretKey = "secret"
    let aliyun = try S3Interface(remote)
    #expect(!aliyun.isInPath && aliyun.endpoint == "oss.example" && aliyun.region == "cn")
    #expect(aliyun.keyID == "id" && aliyun.secret == "secret")
    remote.type = "baidu"
    remote.baiduEndpoint = "bos.example"
    remote.baiduRegion = "bj"
    let baidu = try S3Interface(remote)
    #expect(!baidu.isInPath && baidu.endpoint == "bos.example" && baidu.region == "bj" && baidu.keyID.isEmpty)
  }

  @Test(arguments: [
    ("gcs", "its S3 interface, with type s3"), ("azure", "no S3 interface"), ("", "type  not found"),
    ("S3", "type S3 not found"), ("wasabi", "remote endpoint is empty"),
    ("aliyun", "remote endpoint is empty"),
  ]) func namesReasonForRefusal(_ type: String, reason: String) throws {
    var remote = RemotePb_RemoteConf()
    remote.type = type
    let error = #expect(throws: RequestError.self) { try S3Interface(remote) }
    #expect(error?.explanation.contains(reason) == true)
  }
}
