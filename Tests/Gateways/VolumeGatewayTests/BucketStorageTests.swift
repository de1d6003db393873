import S3
import Testing
import VolumeProtocol

@testable import VolumeGateway

/// Remote storages in the master's configuration.
@Suite struct BucketStorageTests {
  private static let settings = [
    "aws_access_key_id": "id", "aws_secret_access_key": "secret", "bucket": "volumes", "region": "eu-west-1",
  ]

  private func configuration(
    _ changes: [String: String] = [:], type: String = "s3"
  ) throws(StorageConfigurationError) -> Bucket.Configuration {
    var backend = MasterPb_StorageBackend()
    backend.type = type
    backend.id = "cold"
    backend.properties = Self.settings.merging(changes) { $1 }
    return try BucketStorages.configuration(backend)
  }

  @Test func readsSettings() throws {
    let usual = try configuration()
    #expect(usual.key?.id == "id" && usual.region == "eu-west-1" && usual.storageClass == "STANDARD_IA")
  }

  @Test(arguments: [
    ("rclone", [:], "type rclone is not supported: move its volumes back"),
    ("s3", ["bucket": ""], "bucket is not set"), ("s3", ["bucket": "a/b"], "\"a/b\" is not a bucket name"),
    ("s3", ["endpoint": "ftp://x"], "\"ftp://x\" is not an endpoint URL"),
  ]) func namesSectionAndReason(_ type: String, changes: [String: String], reason: String) {
    let error = #expect(throws: StorageConfigurationError.self) { try configuration(changes, type: type) }
    #expect(error?.description.hasPrefix("[storage.backend.\(type).cold] in master.toml: \(reason)") == true)
  }
}
