import Crypto
import HTTP
import Identity
import JSON
import Runtime
import Testing

@testable import VolumeGateway

@Suite("JWT authorization") struct AccessTests {
  private let key = JWTSigningKey(secret: Array("volume-server-write-key".utf8), lifetime: .seconds(60))

  private func token(_ fileID: String, end: Int = 200) -> String {
    let claims = JSONObject([
      .init(key: "fid", value: .string(fileID)), .init(key: "exp", value: .integer(end)),
    ])
    return JSONWebToken.sign(claims, with: SecretBytes(utf8: "volume-server-write-key"))
  }

  private func allows(_ query: String = "", _ fields: HTTPFields = [:], needle: String = "01637037d6") -> Bool
  {
    AccessToken.allows(
      HTTPRequestHead(.post, "/3,\(needle)", authority: "a", fields: fields),
      Array(query.utf8).withUnsafeBytes { RequestQuery($0) }, key, volume: "3", needle: needle, now: 100)
  }

  @Test()
  func readsTokenFromQueryThenHeaderThenCookie() {
    let good = token("3,01637037d6")
    #expect(!allows())
    #expect(
      allows("jwt=\(good)") && allows("", ["Authorization": "Bearer \(good)"])
        && allows("", ["Cookie": "AT=\(good)"]))
    #expect(
      !allows("jwt=bad", ["Authorization": "Bearer \(good)"]) && !allows("jwt=bad", ["Cookie": "AT=\(good)"]))
    #expect(allows("jwt=\(good)", ["Cookie": "AT=bad"]))
    #expect(allows("", ["Authorization": "BEARER:\(good)", "Cookie": "AT=bad"]))
    #expect(!allows("", ["Authorization": "Bearer bad", "Cookie": "AT=\(good)"]))
    #expect(!allows("", ["Cookie": "jwt=\(good)"]))
    #expect(allows("", ["Authorization": "Basic abc", "Cookie": "AT=\(good)"]))
  }

  @Test func tokenIsValidForOneFileAndItsDerivedIDs() {
    let good = "jwt=" + token("3,01637037d6")
    #expect(allows(good, needle: "01637037d6_2"))
    #expect(
      !allows(good, needle: "01637037D6") && !allows(good, needle: "02637037d6")
        && !allows("jwt=" + token("")))
  }

  @Test func tokenExpires() {
    #expect(
      allows("jwt=" + token("3,01637037d6", end: 101)) && !allows("jwt=" + token("3,01637037d6", end: 100)))
  }
}

/// Server-side request forgery: callers must not make the server connect to internal addresses.
@Suite struct EndpointTests {
  @Test(
    arguments: [
      ("169.254.169.254", .metadata), ("fd00:ec2::254", .metadata), ("127.0.0.1", .loopback),
      ("127.255.0.9", .loopback),
      ("::1", .loopback), ("::ffff:127.0.0.1", .loopback), ("0.0.0.0", .unspecified),
      ("0.1.2.3", .unspecified),
      ("::", .unspecified), ("169.254.1.1", .linkLocal), ("fe80::1%2", .linkLocal), ("ff01::1", .multicast),
      ("224.0.0.1", .multicast), ("255.255.255.255", .multicast), ("10.1.2.3", .private),
      ("172.16.0.1", .private),
      ("172.31.255.255", .private), ("192.168.7.7", .private), ("100.64.0.1", .private),
      ("fd12::1", .private),
      // IPv4 addresses in IPv6 ones: compatible, NAT64, 6to4, and Teredo with its server and client.
      ("::127.0.0.1", .loopback), ("64:ff9b::10.0.0.1", .private), ("64:ff9b::169.254.169.254", .metadata),
      ("2002:7f00:1::", .loopback), ("2001:0:a00:1::", .private), ("2001:0:808:808::80ff:fffe", .loopback),
    ] as [(String, EndpointPolicy.Kind)]) func rejectsInternalAddresses(
      _ text: String, kind: EndpointPolicy.Kind
    )
    throws
  {
    #expect(EndpointPolicy.kind(of: try #require(IPAddress(text))) == kind)
  }

  @Test(arguments: [
    "8.8.8.8", "172.32.0.1", "172.15.0.1", "100.128.0.1", "169.255.0.1", "2606:4700::1111",
    "64:ff9b::8.8.8.8",
    "2002:808:808::1", "2001:0:808:808::f7f7:f7f7",
  ]) func acceptsPublicAddresses(_ text: String) throws {
    #expect(EndpointPolicy.kind(of: try #require(IPAddress(text))) == nil)
  }
}
