import Runtime
import S3
import Testing

/// Signatures published by AWS: its test suite, and the examples in the documentation of S3.
@Suite struct SignatureTests {
  private struct Example: Sendable, CustomTestStringConvertible {
    let name: String
    let request: CanonicalRequest
    let signature: String
    var testDescription: String { name }

    init(
      _ name: String, _ method: String, _ path: String, _ query: [(String, String)],
      _ fields: [(String, String)], body: String? = nil, _ signature: String
    ) {
      var request = CanonicalRequest(method: method, path: path, bodyDigest: body)
      request.query = query.map { (name: $0.0, value: $0.1) }
      request.fields = fields.map { (name: $0.0, value: $0.1) }
      self.name = name
      self.request = request
      self.signature = signature
    }
  }

  private static func signature(_ request: CanonicalRequest, _ signer: RequestSigner, at text: String) throws
    -> String
  {
    let moment = try #require(Timestamp(rfc3339: text))
    let authorization = signer.authorization(of: request, at: SigningTime(moment))
    return String(try #require(authorization.split(separator: "=").last))
  }

  // MARK: AWS test suite

  private static let suiteFields = [("Host", "example.amazonaws.com"), ("X-Amz-Date", "20150830T123600Z")]

  private static let suite = [
    Example(
      "get-vanilla", "GET", "/", [], suiteFields,
      "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31"),
    Example(
      "post-vanilla", "POST", "/", [], suiteFields,
      "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b"),
    Example(
      "get-vanilla-query-order-key-case", "GET", "/", [("Param2", "value2"), ("Param1", "value1")],
      suiteFields,
      "b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500"),
    Example(
      "get-vanilla-empty-query-key", "GET", "/", [("Param1", "value1")], suiteFields,
      "a67d582fa61cc504c4bae71f336f98b97f1ea3c7a6bfe1b6e45aec72011b9aeb"),
    Example(
      "get-header-value-trim", "GET", "/", [],
      suiteFields + [("My-Header1", " value1"), ("My-Header2", " \"a   b   c\"")],
      "acc3ed3afb60bb290fc8d2dd0098b9911fcaa05412b367055dee359757a9c736"),
    Example(
      "get-header-key-duplicate", "GET", "/", [],
      suiteFields + [("My-Header1", "value2"), ("My-Header1", "value2"), ("My-Header1", "value1")],
      "c9d5ea9f3f72853aea855b47ea873832890dbdd183b4468f858259531a5138ea"),
  ]

  @Test(arguments: suite) private func matchesTestSuite(_ example: Example) throws {
    let signer = RequestSigner(
      AccessKey(id: "AKIDEXAMPLE", secret: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"), region: "us-east-1",
      service: "service")
    #expect(
      try Self.signature(example.request, signer, at: "2015-08-30T12:36:00Z") == example.signature)
  }

  // MARK: S3 documentation

  private static let emptyDigest = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

  private static func documented(
    _ name: String, _ method: String, _ path: String, _ query: [(String, String)],
    _ fields: [(String, String)], body: String = emptyDigest, _ signature: String
  ) -> Example {
    Example(
      name, method, path, query,
      fields + [
        ("Host", "examplebucket.s3.amazonaws.com"), ("x-amz-content-sha256", body),
        ("x-amz-date", "20130524T000000Z"),
      ], body: body, signature)
  }

  private static let documentation = [
    documented(
      "GET Object", "GET", "/test.txt", [], [("Range", "bytes=0-9")],
      "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"),
    documented(
      "PUT Object", "PUT", "/test%24file.text", [],
      [("Date", "Fri, 24 May 2013 00:00:00 GMT"), ("x-amz-storage-class", "REDUCED_REDUNDANCY")],
      body: "44ce7dd67c959e0d3524ffac1771dfbba87d2b6b4b4e99e42034a8b803f8b072",
      "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd"),
    documented(
      "GET Bucket Lifecycle", "GET", "/", [("lifecycle", "")], [],
      "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"),
    documented(
      "List Objects", "GET", "/", [("max-keys", "2"), ("prefix", "J")], [],
      "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"),
  ]

  @Test(arguments: documentation) private func matchesS3Examples(_ example: Example) throws {
    let signer = RequestSigner(
      AccessKey(id: "AKIAIOSFODNN7EXAMPLE", secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"),
      region: "us-east-1")
    #expect(
      try Self.signature(example.request, signer, at: "2013-05-24T00:00:00.123Z") == example.signature)
  }

  @Test func authorizationNamesTheKeyAndTheFields() throws {
    var request = CanonicalRequest(method: "GET", path: "/")
    request.fields = [("x-b", "2"), ("Host", "a"), ("X-A", "1")]
    let signer = RequestSigner(AccessKey(id: "me", secret: "s"), region: "r")
    let moment = try #require(Timestamp(rfc3339: "2026-01-02T03:04:05Z"))
    let authorization = signer.authorization(of: request, at: SigningTime(moment))
    #expect(
      authorization.hasPrefix(
        "AWS4-HMAC-SHA256 Credential=me/20260102/r/s3/aws4_request, SignedHeaders=host;x-a;x-b, Signature="))
  }
}
