import Foundation
import HTTPClient
import Runtime
public import S3
public import TestKit

extension ObjectService {
  /// Runs `body` with a bucket of a newly started S3 service.
  public static func with(
    _ maker: Maker, secret: String? = nil, storageClass: String? = nil,
    _ body: (Bucket, ObjectService) async throws -> Void
  ) async throws {
    let service = try await blocking { try ObjectService(maker) }
    try await withLoops(2) { group in
      let client = try HTTPClient.forObjects(name: "test", on: group)
      var configuration = Bucket.Configuration(
        try BucketAddress("volumes", endpoint: service.endpoint, region: "us-east-1"), region: "us-east-1",
        key: AccessKey(id: service.key.id, secret: secret ?? service.key.secret))
      configuration.storageClass = storageClass
      let outcome: Result<Void, any Error>
      do {
        outcome = .success(try await body(Bucket(configuration, client: client, on: group), service))
      } catch {
        outcome = .failure(error)
      }
      await client.shutDown(within: .zero)
      try outcome.get()
    }
  }
}
