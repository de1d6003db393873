import BucketTestKit
import Core
import HTTP
import HTTPClient
import Runtime
import TestKit
import Testing

@testable import S3

/// Interop with S3 services, each of which checks signatures.
@Suite(.serialized) struct ServiceTests {
  @Test(arguments: ObjectService.Maker.allCases) func storesReadsListsAndRemovesObjects(
    _ maker: ObjectService.Maker
  ) async throws {
    try await ObjectService.with(maker, storageClass: "STANDARD_IA") { bucket, _ in
      let keys = ["a", "a b+c%20d", "dir/ü/日本", "dir/x&y=z;'~!*()@:,$", "dir/~"]
      for (index, key) in keys.enumerated() {
        let tag = try await bucket.put(ByteBuffer("\(key) has text"), as: key)
        let summary = try #require(try await bucket.summary(of: key))
        #expect(summary.tag == tag && tag.isDigest && summary.bytes == key.utf8.count + 9, "\(index)")
        let part = try await bucket.read(key, 1..<summary.bytes, of: tag)
        #expect(part == ByteBuffer(String("\(key) has text".utf8.dropFirst())!))
      }
      #expect(
        try await bucket.list().objects.map(\.key)
          == keys.sorted { $0.utf8.lexicographicallyPrecedes($1.utf8) })
      var found: [String] = []
      var next: String? = nil
      repeat {
        let listing = try await bucket.list(prefix: "dir/", from: next, maximum: 1)
        found += listing.objects.map(\.key)
        next = listing.next
      } while next != nil
      #expect(Set(found) == Set(keys.filter { $0.hasPrefix("dir/") }) && found.count == 3)
      for key in keys + ["never there"] { try await bucket.remove(key) }
      #expect(try await bucket.summary(of: "a") == nil)
      #expect(try await bucket.list().objects.isEmpty)
    }
  }

  @Test(arguments: ObjectService.Maker.allCases) func reportsMissingAndChangedObjects(
    _ maker: ObjectService.Maker
  ) async throws {
    try await ObjectService.with(maker) { bucket, _ in
      await expectFailure("404", "NoSuchKey") { _ = try await bucket.read("none", 0..<1) }
      let tag = try await bucket.put(ByteBuffer("one"), as: "x")
      try await bucket.put(ByteBuffer("two"), as: "x")
      await expectFailure("412") { _ = try await bucket.read("x", 0..<1, of: tag) }
      await expectFailure("it ends 1 bytes before") { _ = try await bucket.read("x", 0..<4) }
      await expectFailure("416") { _ = try await bucket.read("x", 3..<4) }
    }
  }

  @Test(arguments: ObjectService.Maker.allCases) func wrongSecretErrorHasHint(
    _ maker: ObjectService.Maker
  ) async throws {
    try await ObjectService.with(maker, secret: "wrong") { bucket, _ in
      await expectFailure("SignatureDoesNotMatch", "check the secret key") {
        try await bucket.put(ByteBuffer("a"), as: "a")
      }
    }
  }

  @Test(arguments: ObjectService.Maker.allCases) func transfersLargeObjectsInParts(
    _ maker: ObjectService.Maker
  ) async throws {
    try await ObjectService.with(maker) { bucket, contents in
      // Three parts, the last of which is short, and one piece.
      for count in [MultipartPlan.partBytesDefault * 2 + 12_345, 1000, 0] {
        let data = ByteBuffer.random(count)
        let progress = LockedValue<[Int]>([])
        let stored = try await bucket.upload(
          "large", bytes: count, concurrency: 2,
          reading: { data.slice(from: $0.lowerBound, count: $0.count) },
          onProgress: { done in progress.withLock { $0.append(done) } })
        #expect(stored.bytes == count && stored.tag.partCount == (count > 1000 ? 3 : nil))
        #expect(progress.withLock { $0 }.last == count)
        let received = LockedValue(ByteBuffer(repeating: 0, count: count))
        try await bucket.download(stored, concurrency: 3) { piece, offset in
          received.withLock { all in
            all.withMutableReadableBytes { target in
              piece.withReadableBytes {
                UnsafeMutableRawBufferPointer(rebasing: target[offset...]).copyMemory(from: $0)
              }
            }
          }
        }
        #expect(received.withLock { $0 } == data)
        if count > 0 {
          let middle = try await bucket.read("large", 1..<count, pieceBytes: 5 << 20, concurrency: 3)
          #expect(middle == data.slice(from: 1, count: count - 1))
        }
      }
      #expect(try contents().uploads.isEmpty)
    }
  }

  private struct Broken: Error {}

  @Test(arguments: ObjectService.Maker.allCases) func failedUploadLeavesNothing(
    _ maker: ObjectService.Maker
  ) async throws {
    try await ObjectService.with(maker) { bucket, contents in
      let length = MultipartPlan.partBytesDefault
      await expectFailure("Broken") {
        try await bucket.upload("broken", bytes: length * 4, concurrency: 2) { part in
          if part.lowerBound >= length * 2 { throw Broken() }
          return ByteBuffer(repeating: 7, count: part.count)
        }
      }
      let left = try contents()
      #expect(left.objects.isEmpty && left.uploads.isEmpty)

      // Uploads that a killed process has left are removed later.
      _ = try await bucket.document(BucketRequest(.post, "left", query: [("uploads", "")]))
      _ = try await bucket.document(BucketRequest(.post, "left/other", query: [("uploads", "")]))
      #expect(try contents().uploads.sorted() == ["left", "left/other"])
      try await bucket.removeUploads(of: "left")
      #expect(try contents().uploads == ["left/other"])
    }
  }

  @Test func connectionErrorNamesService() async throws {
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    let client = try HTTPClient.forObjects(name: "test", on: group)
    var configuration = Bucket.Configuration(
      try BucketAddress("b", endpoint: "http://127.0.0.1:\(freePort())", region: "r"),
      region: "r",
      key: nil)
    configuration.backoff = .milliseconds(1)
    let bucket = Bucket(configuration, client: client, on: group)
    await expectFailure("HEAD b/a at 127.0.0.1:", "cannot connect") { _ = try await bucket.summary(of: "a") }
    // Such a request is not sent.
    for key in ["", ".", "..", "../other/a", "a/../b", "a/.", "./a", "/..", "../\u{301}a"] {
      await expectFailure("\"\(key)\" is not an object key") { _ = try await bucket.summary(of: key) }
    }
    for key in ["...", "a/.b", "a..b/c", "/a", "a//b"] {
      await expectFailure("cannot connect") { _ = try await bucket.summary(of: key) }
    }
    await client.shutDown(within: .zero)
    await group.shutdown()
  }
}

/// Expects `work` to fail with an error that contains all `parts`.
func expectFailure(
  _ parts: String..., at location: SourceLocation = #_sourceLocation, _ work: () async throws -> Void
) async {
  do {
    try await work()
    Issue.record("it succeeded", sourceLocation: location)
  } catch {
    for part in parts { #expect("\(error)".contains(part), sourceLocation: location) }
  }
}
