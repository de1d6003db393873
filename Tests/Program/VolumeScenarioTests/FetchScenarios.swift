import Core
import Crypto
import Foundation
import GRPC
import TestKit
import Testing
import VolumeProtocol

/// Fetching remote objects into needles, as filers request it.
@Suite struct FetchScenarios {
  static let makers: [ObjectService.Maker] = TestLength.isLong ? [.moto, .seaweed] : [.moto]

  private static func request(
    _ service: ObjectService?, _ path: String, _ range: Range<Int64>, volume: UInt32 = 1, needle: UInt64 = 7
  ) -> VolumeServerPb_FetchAndWriteNeedleRequest {
    var request = VolumeServerPb_FetchAndWriteNeedleRequest()
    (request.volumeID, request.needleID, request.cookie) = (volume, needle, 0x1234_5678)
    (request.offset, request.size) = (range.lowerBound, Int64(range.count))
    (request.remoteConf.type, request.remoteConf.name) = ("s3", "there")
    (request.remoteConf.s3AccessKey, request.remoteConf.s3SecretKey) = (
      service?.key.id ?? "", service?.key.secret ?? ""
    )
    (request.remoteConf.s3Endpoint, request.remoteConf.s3Region) = (service?.endpoint ?? "", "us-east-1")
    request.remoteConf.s3ForcePathStyle = true
    (request.remoteLocation.name, request.remoteLocation.bucket, request.remoteLocation.path) = (
      "there", "volumes", path
    )
    return request
  }

  @Test(arguments: Implementation.tested) func reportsErrors(_ implementation: Implementation) async throws {
    try await Scenario.with(implementation) { scenario in
      await expectFailure("not found volume id 9") {
        _ = try await scenario.calls.fetchAndWriteNeedle(Self.request(nil, "/a", 0..<1, volume: 9))
      }
      try await scenario.allocate(1)
      var request = Self.request(nil, "/a", 0..<1)
      request.remoteConf.type = "definitely-missing"
      await expectFailure(
        "get remote client: make remote storage client there: remote storage type definitely-missing not found"
      ) {
        _ = try await scenario.calls.fetchAndWriteNeedle(request)
      }
      try await scenario.setMaintenance(true)
      await expectFailure("maintenance mode") { _ = try await scenario.calls.fetchAndWriteNeedle(request) }
    }
  }

  @Test(arguments: Implementation.tested, makers) func fetchesRangesOfObjects(
    _ implementation: Implementation, _ kind: ObjectService.Maker
  ) async throws {
    let service = try ObjectService(kind)
    let text = String(repeating: "0123456789", count: 100)
    try service.put(Data(text.utf8), as: "dir/a b")
    try await Scenario.with(implementation, implementation) { scenario in
      for server in 0...1 { try await scenario.allocate(1, on: server) }
      var request = Self.request(service, "/dir/a b", 0..<1000)
      #expect(!(try await scenario.calls.fetchAndWriteNeedle(request).eTag.isEmpty))
      #expect(try scenario.server.sendRequest("GET", "/1,0712345678").text == text)

      // With a replica on another server.
      request = Self.request(service, "/dir/a b", 105..<205, needle: 8)
      var replica = VolumeServerPb_FetchAndWriteNeedleRequest.Replica()
      replica.url = scenario.servers[1].address
      request.replicas = [replica]
      _ = try await scenario.calls.fetchAndWriteNeedle(request)
      for server in scenario.servers {
        let response = try server.sendRequest("GET", "/1,0812345678")
        #expect(response.status == 200 && response.text == String(text.dropFirst(105).prefix(100)))
      }
      await expectFailure("read from remote") {
        _ = try await scenario.calls.fetchAndWriteNeedle(Self.request(service, "/none", 0..<10, needle: 9))
      }
      #expect(try scenario.server.sendRequest("GET", "/1,0912345678").status == 404)
    }
  }

  /// Services with an S3 interface have types, and fields, of their own.
  @Test(arguments: Implementation.tested) func fetchesFromOtherServices(_ implementation: Implementation)
    async throws
  {
    let service = try ObjectService(.moto)
    try service.put(Data("text".utf8), as: "a")
    let (endpoint, id, secret) = (service.endpoint, service.key.id, service.key.secret)
    let types: [(String, (inout RemotePb_RemoteConf) -> Void)] = [
      (
        "b2",
        {
          ($0.backblazeEndpoint, $0.backblazeRegion) = (endpoint, "us-west-002")
          ($0.backblazeKeyID, $0.backblazeApplicationKey) = (id, secret)
        }
      ),
      (
        "contabo",
        {
          ($0.contaboEndpoint, $0.contaboRegion) = (endpoint, "eu2")
          ($0.contaboAccessKey, $0.contaboSecretKey) = (id, secret)
        }
      ),
      (
        "filebase",
        { ($0.filebaseEndpoint, $0.filebaseAccessKey, $0.filebaseSecretKey) = (endpoint, id, secret) }
      ),
      ("storj", { ($0.storjEndpoint, $0.storjAccessKey, $0.storjSecretKey) = (endpoint, id, secret) }),
      ("tencent", { ($0.tencentEndpoint, $0.tencentSecretID, $0.tencentSecretKey) = (endpoint, id, secret) }),
      (
        "wasabi",
        {
          ($0.wasabiEndpoint, $0.wasabiRegion) = (endpoint, "eu-central-1")
          ($0.wasabiAccessKey, $0.wasabiSecretKey) = (id, secret)
        }
      ),
    ]
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      for (index, (type, configure)) in types.enumerated() {
        var request = Self.request(nil, "/a", 0..<4, needle: UInt64(index + 1))
        request.remoteConf = RemotePb_RemoteConf()
        (request.remoteConf.type, request.remoteConf.name) = (type, "there")
        configure(&request.remoteConf)
        _ = try await scenario.calls.fetchAndWriteNeedle(request)
        #expect(try scenario.server.sendRequest("GET", "/1,0\(index + 1)12345678").text == "text", "\(type)")
      }
    }
  }

  @Test func rejectsInternalEndpoints() async throws {
    try await Scenario.with(.varve, flags: checkingEndpoints) { scenario in
      try await scenario.allocate(1)
      for (endpoint, words) in [
        ("http://127.0.0.1:\(scenario.master.port)", "resolves to loopback address 127.0.0.1"),
        ("http://localhost:\(scenario.master.port)", "resolves to loopback address"),
        ("http://10.1.2.3", "resolves to private address 10.1.2.3"),
        ("http://[::ffff:10.1.2.3]/", "private address"),
        ("http://169.254.169.254/latest", "targets instance metadata service"),
        ("http://metadata.google.internal", "targets instance metadata service"),
        ("ftp://x", "must use http or https"),
      ] {
        var request = Self.request(nil, "/a", 0..<1)
        request.remoteConf.s3Endpoint = endpoint
        await expectFailure("reject remote endpoint: remote endpoint \"\(endpoint)\" ") {
          _ = try await scenario.calls.fetchAndWriteNeedle(request)
        }
        await expectFailure(words) { _ = try await scenario.calls.fetchAndWriteNeedle(request) }
      }
    }
  }
}
