import Foundation
import HTTPClient
import Runtime
public import S3
public import TestKit

extension ObjectService {
  /// Lists the keys in a bucket without our client.
  public typealias Contents = () throws -> (objects: [String], uploads: [String])

  /// Runs `body` with a new bucket of the maker's service.
  public static func with(
    _ maker: Maker, secret: String? = nil, storageClass: String? = nil,
    _ body: (Bucket, Contents) async throws -> Void
  ) async throws {
    let service = try await blocking { try shared(maker) }
    let name = try await blocking { try service.createBucket() }
    try await withLoops(2) { group in
      let client = try HTTPClient.forObjects(name: "test", on: group)
      var configuration = Bucket.Configuration(
        try BucketAddress(name, endpoint: service.endpoint, region: "us-east-1"), region: "us-east-1",
        key: AccessKey(id: service.key.id, secret: secret ?? service.key.secret))
      configuration.storageClass = storageClass
      let outcome: Result<Void, any Error>
      do {
        let bucket = Bucket(configuration, client: client, on: group)
        outcome = .success(try await body(bucket) { try service.contents(of: name) })
      } catch {
        outcome = .failure(error)
      }
      await client.shutDown(within: .zero)
      try outcome.get()
    }
  }
}
