// The variables of betterbase-sync as a server of ours takes them.

import CommandLine
import Configuration
import Identity
import Node
import Sync
import SyncGateway
import Testing

@Suite("The variables of the original") struct BetterbaseEnvironmentTests {
  private static let issuer = ["TRUSTED_ISSUERS": "https://accounts.example.com/"]
  private static let bucket = [
    "FILE_STORAGE_BACKEND": "s3", "FILE_S3_ENDPOINT": "minio:9000", "FILE_S3_ACCESS_KEY": "id",
    "FILE_S3_SECRET_KEY": "secret", "FILE_S3_BUCKET": "files",
  ]

  private func load(_ variables: [String: String] = [:]) throws -> NodeConfiguration {
    var options = ConfigurationOptions()
    options.defaults = try BetterbaseEnvironment(variables.merging(Self.issuer) { given, _ in given })
      .serverFlags()
    return try options.load([:]).value
  }

  private func complaint(_ variables: [String: String]) throws -> String {
    let failure = #expect(throws: CommandFailure.self) { try load(variables) }
    return failure?.messages.joined(separator: "\n") ?? ""
  }

  @Test("An issuer is enough, and tables are in files without a database") func standard() throws {
    let node = try load()
    #expect(node.sync.http.addresses.map(\.description) == ["0.0.0.0:5379"])
    #expect(node.sync.issuers.map(\.keysURL) == ["https://accounts.example.com/.well-known/jwks.json"])
    #expect(
      node.sync.blobs.store == .some(.none) && node.sync.audiences.isEmpty
        && node.projections.store == .sqlite)
    let other = try load(["DATABASE_URL": "postgres://db/sync"])
    #expect(other.projections.store == .postgres)
    #expect(other.projections.postgres.connection?.reveal() == "postgres://db/sync")
    #expect(try complaint(["DATABASE_URL": " "]).contains("DATABASE_URL"))
  }

  @Test("Addresses, issuers and audiences") func access() throws {
    #expect(try complaint(["LISTEN_ADDR": "nowhere"]).contains("LISTEN_ADDR"))
    #expect(try complaint(["TRUSTED_ISSUERS": " "]).contains("TRUSTED_ISSUERS"))
    #expect(try complaint(["TRUSTED_ISSUERS": "accounts.example.com"]).contains("TRUSTED_ISSUERS"))
    let node = try load([
      "TRUSTED_ISSUERS": "https://a.example.com=https://keys.example.com/set?a=b\n http://b",
      "AUDIENCES": " one ,, two",
    ])
    #expect(
      node.sync.issuers.map(\.keysURL) == [
        "https://keys.example.com/set?a=b", "http://b/.well-known/jwks.json",
      ])
    #expect(node.sync.audiences == ["one", "two"])
  }

  @Test("Files on a disk") func disk() throws {
    for variables in [["FILE_STORAGE_BACKEND": "local"], ["FILE_STORAGE": "fs"]] {
      let files = try load(variables).sync.blobs
      #expect(files.store == .disk && files.path == "./data/files")
    }
    #expect(
      try load(["FILE_STORAGE": "fs", "FILE_STORAGE_PATH": "/srv/files"]).sync.blobs.path == "/srv/files")
    #expect(try load(["FILE_STORAGE": "fs", "FILE_FS_PATH": "/srv/old"]).sync.blobs.path == "/srv/old")
    #expect(try complaint(["FILE_STORAGE_BACKEND": "gcs"]).contains("FILE_STORAGE_BACKEND is \"gcs\""))
  }

  @Test("Files in a bucket") func bucket() throws {
    let files = try load(Self.bucket).sync.blobs
    #expect(files.store == .s3 && files.endpoint == "https://minio:9000" && files.region == "us-east-1")
    #expect(
      files.bucket == "files" && files.accessKey?.reveal() == "id" && files.secretKey?.reveal() == "secret")
    func endpoint(_ changes: [String: String]) throws -> String? {
      try load(Self.bucket.merging(changes) { $1 }).sync.blobs.endpoint
    }
    #expect(try endpoint(["FILE_S3_USE_SSL": "false"]) == "http://minio:9000")
    #expect(try endpoint(["FILE_S3_USE_SSL": "no"]) == "https://minio:9000")
    #expect(try endpoint(["FILE_S3_ENDPOINT": "http://minio", "FILE_S3_USE_SSL": "true"]) == "http://minio")
    #expect(try load(Self.bucket.merging(["FILE_S3_REGION": "eu"]) { $1 }).sync.blobs.region == "eu")
    for name in Self.bucket.keys where name.hasPrefix("FILE_S3") {
      #expect(try complaint(Self.bucket.merging([name: " "]) { $1 }).contains(name))
    }
  }

  @Test("The key that users are counted by") func identityKey() throws {
    let key = String(repeating: "0a", count: 32)
    #expect(try load(["IDENTITY_HASH_KEY": " \(key)\n"]).sync.options().actors != nil)
    #expect(try load(["IDENTITY_HASH_KEY": ""]).sync.options().actors == nil)
    #expect(try load().sync.options().actors == nil)
    #expect(try complaint(["IDENTITY_HASH_KEY": "0a"]).contains("IDENTITY_HASH_KEY"))
    let wrong = try load(["IDENTITY_HASH_KEY": String(repeating: "zz", count: 32)])
    #expect(throws: CommandFailure.self) { try wrong.sync.options() }
  }

  @Test("Other servers") func federation() throws {
    let key = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"
    let entry = "https://Peer.example.com/.well-known/jwks.json#fed-1=\(key)"
    let unset = try load().sync.federation
    #expect(unset.trusted.isEmpty && unset.keys.isEmpty && unset.quota.records == 10_000)
    let full = try load([
      "FEDERATION_TRUSTED_DOMAINS": "z.example.com, PEER.example.com:443", "FEDERATION_TRUSTED_KEYS": entry,
      "FEDERATION_MAX_CONNECTIONS": "11", "FEDERATION_MAX_SPACES": "12",
      "FEDERATION_MAX_RECORDS_PER_HOUR": "13",
      "FEDERATION_MAX_BYTES_PER_HOUR": "14", "FEDERATION_MAX_INVITATIONS_PER_HOUR": "15",
      "FEDERATION_FST_SECRET": "s",
    ]).sync.federation
    #expect(full.trusted.map(\.domain.name).sorted() == ["peer.example.com", "z.example.com"])
    #expect(full.limits.connections == 11 && full.limits.spaces == 12 && full.quota.records == 13)
    #expect(full.quota.bytes == 14 && full.quota.invitations == 15)
    #expect(
      try load(["FEDERATION_TRUSTED_KEYS": entry]).sync.federation.trusted.map(\.domain.name) == [
        "peer.example.com"
      ])
    let outside = ["FEDERATION_TRUSTED_DOMAINS": "z.example.com", "FEDERATION_TRUSTED_KEYS": entry]
    #expect(try complaint(outside).contains("keys must belong to trusted servers"))
    for name in ["CONNECTIONS", "SPACES", "RECORDS_PER_HOUR", "BYTES_PER_HOUR", "INVITATIONS_PER_HOUR"] {
      #expect(try complaint(["FEDERATION_MAX_\(name)": "0"]).contains("FEDERATION_MAX_\(name)"))
    }
  }

  @Test("What is said by a flag is stronger") func flags() throws {
    var options = ConfigurationOptions()
    options.defaults = try BetterbaseEnvironment(Self.issuer).serverFlags()
    options.settings = ["sync.http.listen=127.0.0.1:1"]
    #expect(try options.load([:]).value.sync.http.addresses.map(\.description) == ["127.0.0.1:1"])
  }
}
