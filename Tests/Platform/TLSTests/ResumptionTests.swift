import COpenSSL
import Core
import Runtime
import TestKit
import Testing

@testable import TLS

@Suite("TLS session resumption") struct ResumptionTests {
  /// True if the client's next session is resumed; both ends must agree.
  private func resumes(
    _ client: TLSClientContext, _ server: TLSServerContext, _ version: TLSVersion = .v1_3,
    host: String = "localhost"
  ) throws -> Bool {
    var pair = try SessionPair(client, server, host: host)
    if version == .v1_2 {
      #expect(SSL_ctrl(pair.client.ssl, SSL_CTRL_SET_MAX_PROTO_VERSION, Int(version.rawValue), nil) == 1)
    }
    pair.handshake()
    #expect(pair.failure == nil)
    // Tickets are sent with the first data.
    #expect(try pair.sendFromServer("hello") == "hello")
    let atClient = pair.client.info
    let atServer = pair.server.info
    #expect(atClient?.version == version)
    #expect(atClient?.isResumed == atServer?.isResumed)
    #expect(atClient?.peerCertificate?.commonName == "localhost")
    return try #require(atServer).isResumed
  }

  @Test(arguments: [TLSVersion.v1_2, .v1_3]) func resumesSessions(_ version: TLSVersion) throws {
    let client = try clientContext()
    let server = try serverContext()
    #expect(try !resumes(client, server, version))
    for _ in 0..<5 { #expect(try resumes(client, server, version)) }
    // Sessions belong to a client and a host.
    #expect(try !resumes(clientContext(), server, version))
    #expect(try !resumes(client, server, version, host: "127.0.0.1"))
  }

  @Test func resumptionCanBeDisabled() throws {
    let server = try serverContext()
    let forgetful = try clientContext { $0.resumesSessions = false }
    for _ in 0..<2 { #expect(try !resumes(forgetful, server)) }
    let strict = try serverContext { $0.resumesSessions = false }
    let client = try clientContext()
    for version in [TLSVersion.v1_2, .v1_3] {
      for _ in 0..<2 { #expect(try !resumes(client, strict, version)) }
    }
    #expect(client.resumption.count == 0)
  }

  @Test func ticketKeysExpireAfterTwoLifetimes() throws {
    let time = ManualTime()
    var configuration = TLSServerConfiguration(identities: [try authority().identity("server")])
    configuration.sessionLifetime = .seconds(100)
    let server = try TLSServerContext(configuration, time: time)
    // A TLS 1.2 client reuses its first ticket.
    let client = try clientContext()
    #expect(try !resumes(client, server, .v1_2))
    time.advance(by: .seconds(99))
    #expect(try resumes(client, server, .v1_2))
    // The ticket's key was rotated but is still accepted.
    time.advance(by: .seconds(2))
    #expect(try resumes(client, server, .v1_2))
    time.advance(by: .seconds(99))
    #expect(try resumes(client, server, .v1_2))
    time.advance(by: .seconds(2))
    #expect(try !resumes(client, server, .v1_2))
    #expect(try resumes(client, server, .v1_2))
    // After two idle lifetimes the latest key has expired.
    time.advance(by: .seconds(201))
    #expect(try !resumes(client, server, .v1_2))
    // Another process has other keys.
    #expect(try !resumes(client, TLSServerContext(configuration, time: time), .v1_2))
  }

  @Test func ticketsSurviveReload() throws {
    let client = try clientContext()
    let server = try serverContext()
    #expect(try !resumes(client, server))
    try server.reload()
    #expect(try resumes(client, server))
  }

  @Test func resumedSessionKeepsClientCertificate() throws {
    let authority = try authority()
    let server = try serverContext {
      $0.clientCertificates = .required(authoritiesFile: authority.path("authority.pem"))
    }
    let client = try clientContext { $0.identity = authority.identity("client") }
    for isResumed in [false, true] {
      var pair = try SessionPair(client, server)
      pair.handshake()
      #expect(try pair.sendFromServer("hello") == "hello")
      let info = pair.server.info
      #expect(info?.isResumed == isResumed)
      #expect(info?.peerCertificate?.commonName == "alice")
    }
  }

  @Test func clientCertificatePolicyChangePreventsResumption() throws {
    let authority = try authority()
    // The same ticket keys, as after a change of the authorities file.
    let keys = TLSTicketKeys(lifetime: .seconds(3600), time: SystemTime())
    var configuration = TLSServerConfiguration(identities: [authority.identity("server")])
    let client = try clientContext { $0.identity = authority.identity("client") }
    var resumed: [Bool] = []
    for rule in [
      TLSServerConfiguration.ClientCertificates.none, .none,
      .optional(authoritiesFile: authority.path("authority.pem")),
      .required(authoritiesFile: authority.path("authority.pem")),
    ] {
      configuration.clientCertificates = rule
      let credentials = try TLSServerCredentials(configuration, tickets: keys)
      var ours = try client.makeSession(host: "localhost")
      var theirs = credentials.makeSession()
      var isDone = false
      while !isDone {
        let one = try ours.handshake()
        theirs.incoming.append(ours.outgoing)
        ours.outgoing.clear()
        let other = try theirs.handshake()
        ours.incoming.append(theirs.outgoing)
        theirs.outgoing.clear()
        isDone = one && other
      }
      var buffer = ByteBuffer()
      _ = try ours.read(into: &buffer, maximum: 1)
      let info = theirs.info
      resumed.append(info?.isResumed ?? false)
    }
    #expect(resumed == [false, true, false, false])
  }

  @Test func sessionCacheIsBounded() throws {
    let resumption = TLSSessionCache()
    let session = try #require(SSL_SESSION_new())
    defer { SSL_SESSION_free(session) }
    #expect(SSL_SESSION_set_protocol_version(session, TLSVersion.v1_3.rawValue) == 1)
    // Sessions without a ticket are not cached.
    resumption.keep(session, name: "a")
    #expect(resumption.count == 0)
    #expect(SSL_SESSION_set1_id(session, [1, 2, 3], 3) == 1)
    for _ in 0..<10 { resumption.keep(session, name: "a") }
    #expect(resumption.count == TLSSessionCache.perHostMaximum)
    for number in 0..<1000 { resumption.keep(session, name: "host\(number)") }
    #expect(resumption.count <= TLSSessionCache.hostsMaximum + TLSSessionCache.perHostMaximum - 1)
    #expect(resumption.count >= TLSSessionCache.hostsMaximum)
  }
}
