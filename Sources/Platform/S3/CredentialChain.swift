import Core
import Disk
import Glibc
import HTTP
import HTTPClient
import JSON
import Runtime
import XML

/// Finds the key for buckets that are configured without one, in the sources of AWS's tools, and renews it before it expires.
public final class CredentialChain: Sendable {
  public static let process = CredentialChain()

  /// AWS replaces the key of a role at least five minutes before it expires.
  private static let renewalSeconds: Int64 = 240
  /// The pause after a search that has failed or found nothing.
  private static let retrySeconds: Int64 = 30

  private let searching = AsyncMutex()
  private let known = LockedValue<(found: FoundKey?, at: Int64)?>(nil)

  /// Returns nil if no source has a key.
  func key(for bucket: Bucket, at time: Timestamp) async throws -> AccessKey? {
    await searching.lock()
    defer { searching.unlock() }
    let last = known.withLock { $0 }
    let now = time.seconds
    let valid = last?.found.flatMap { $0.expiry > now ? $0 : nil }
    if let valid, valid.expiry - now > Self.renewalSeconds { return valid.key }
    if let last, last.found == nil || valid != nil, abs(now - last.at) < Self.retrySeconds {
      return valid?.key
    }
    var found = valid
    do { found = try await KeySources(bucket: bucket).search() ?? valid } catch {
      // A short outage of the source does no harm while the key lasts.
      if valid == nil { throw error }
    }
    known.withLock { $0 = (found, now) }
    return found?.key
  }
}

private struct FoundKey {
  let key: AccessKey
  /// In seconds since 1970.
  var expiry = Int64.max
}

private struct KeySources {
  private struct Failure: Error, CustomStringConvertible {
    let description: String
  }

  private static let bytesMaximum = 1 << 20

  let bucket: Bucket

  func search() async throws -> FoundKey? {
    if let id = variable("ACCESS_KEY_ID"), let secret = variable("SECRET_ACCESS_KEY") {
      return FoundKey(key: AccessKey(id: id, secret: secret, sessionToken: variable("SESSION_TOKEN")))
    }
    if let found = try await webIdentity() { return found }
    if let found = try await sharedFile() { return found }
    if let found = try await container() { return found }
    return try await instance()
  }

  private func webIdentity() async throws -> FoundKey? {
    guard let file = variable("WEB_IDENTITY_TOKEN_FILE"), let role = variable("ROLE_ARN") else { return nil }
    let form = [
      "Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15", "RoleArn": role,
      "RoleSessionName": variable("ROLE_SESSION_NAME") ?? "varve",
      "WebIdentityToken": try token(await read(file)),
    ]
    let body = form.map { "\($0.key)=\(PercentEncoding.encode($0.value))" }.joined(separator: "&")
    let url =
      variable("ENDPOINT_URL_STS")
      ?? "https://sts.\(variable("REGION") ?? bucket.configuration.region).amazonaws.com"
    var request = try HTTPClientRequest(.post, url, body: .bytes(ByteBuffer(body)))
    request.fields.append("Content-Type", "application/x-www-form-urlencoded")
    let result = try XMLElement(parsing: await send(request)).all("AssumeRoleWithWebIdentityResult").first
    return try temporaryKey(tokenName: "SessionToken") { result?.all("Credentials").first?[$0] }
  }

  private func sharedFile() async throws -> FoundKey? {
    let usual = getenv("HOME").map { String(cString: $0) + "/.aws/credentials" }
    // The home directory may be that of another user, and closed to this one.
    guard let file = variable("SHARED_CREDENTIALS_FILE") ?? usual,
      try await bucket.onPool({ (try? LocalFileSystem().exists(FilePath(file))) == true })
    else { return nil }
    return try await SharedCredentials(parsing: read(file)).key(of: variable("PROFILE") ?? "default").map {
      FoundKey(key: $0)
    }
  }

  private func container() async throws -> FoundKey? {
    let ofTask = variable("CONTAINER_CREDENTIALS_RELATIVE_URI").map { "http://169.254.170.2" + $0 }
    guard let url = ofTask ?? variable("CONTAINER_CREDENTIALS_FULL_URI") else { return nil }
    var request = try HTTPClientRequest(.get, url)
    var proof = variable("CONTAINER_AUTHORIZATION_TOKEN")
    if let file = variable("CONTAINER_AUTHORIZATION_TOKEN_FILE") { proof = try await read(file) }
    if let proof { request.fields.append("Authorization", try token(proof)) }
    return try temporaryKey(json: await send(request))
  }

  /// Version 2 of the instance metadata service.
  private func instance() async throws -> FoundKey? {
    if variable("EC2_METADATA_DISABLED")?.lowercased() == "true" { return nil }
    let service = try HTTPClientURL(variable("EC2_METADATA_SERVICE_ENDPOINT") ?? "http://169.254.169.254")
    let base = "\(service.scheme.rawValue)://\(service.authority)/latest"
    var opening = try HTTPClientRequest(.put, "\(base)/api/token")
    opening.fields.append("X-aws-ec2-metadata-token-ttl-seconds", "60")
    // A machine outside a cloud gets no response.
    if variable("EC2_METADATA_SERVICE_ENDPOINT") == nil { opening.timeout = .seconds(1) }
    var request = try HTTPClientRequest(.get, "\(base)/meta-data/iam/security-credentials/")
    do {
      let session = try token(String(validating: await send(opening)))
      request.fields.append("X-aws-ec2-metadata-token", session)
      let role = try token(String(validating: await send(request)))
      request.url = try HTTPClientURL("\(request.url)\(role)")
    } catch {
      // The machine has no such service, or no role.
      try Task.checkCancellation()
      return nil
    }
    return try temporaryKey(json: await send(request))
  }

  // MARK: Parts

  private func variable(_ name: String) -> String? {
    getenv("AWS_" + name).map { String(cString: $0) }.flatMap { $0.isEmpty ? nil : $0 }
  }

  private func read(_ file: String) async throws -> String {
    try await bucket.group.pool.perform(whenFull: .wait, refusal: { $0 as any Error }) {
      () throws(any Error) in
      try LocalFileSystem().contents(of: FilePath(file), bytesMaximum: Self.bytesMaximum).withReadableBytes {
        String(decoding: $0, as: UTF8.self)
      }
    }
  }

  private func send(_ request: HTTPClientRequest) async throws -> ByteBuffer {
    var request = request
    request.timeout = request.timeout ?? .seconds(30)
    let response = try await bucket.client.execute(request)
    let body = try await response.collect(limit: Self.bytesMaximum)
    if response.status.category == 2 { return body }
    throw Failure(
      description: "\(request.url.authority) responded with \(ServiceErrorResponse(response.head, body))")
  }

  /// Returns the first line of a text, if it can be the value of a header field.
  private func token(_ text: String?) throws -> String {
    guard let line = text?.split(whereSeparator: \.isNewline).first, line.first != " ", line.last != " ",
      line.utf8.allSatisfy({ $0 >= 0x20 && $0 < 0x7f })
    else { throw Failure(description: "a token or a part of the key is missing or malformed") }
    return String(line)
  }

  private func temporaryKey(json: ByteBuffer) throws -> FoundKey {
    let document = try JSONValue(parsing: json.readable)
    return try temporaryKey(tokenName: "Token") { document[$0]?.string }
  }

  private func temporaryKey(tokenName: String, _ field: (String) -> String?) throws -> FoundKey {
    let key = try AccessKey(
      id: token(field("AccessKeyId")), secret: token(field("SecretAccessKey")),
      sessionToken: token(field(tokenName)))
    guard let expiry = Timestamp(rfc3339: field("Expiration") ?? "") else {
      throw Failure(description: "the key has no valid time of expiry")
    }
    return FoundKey(key: key, expiry: expiry.seconds)
  }
}
