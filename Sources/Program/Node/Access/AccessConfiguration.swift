import CommandLine
package import Configuration
import Crypto
package import EventLog
package import Identity

/// The principals that the configuration defines, and the rights of clients without a token.
package struct AccessConfiguration: ConfigurationSection {
  package static let tokensMaximum = 1000

  package struct Grant: ConfigurationSection {
    package var token: Secret?
    package var permission: LogAccess.Permission?
    package var projections: [String: ProjectionRight] = [:]
    package var topics: [String] = []
    package var groups: [String] = []
    package var transactionalIDs: [String] = []
    package var certificate: String?
    package var subject: String?

    package init() {}

    package static func declare(_ section: inout SectionDeclaration<Self>) {
      section.key(
        "token", \.token, .secret(bytes: 16...4096),
        "Token, sent by clients as `authorization: Bearer …`. Use token_file to keep it out of the configuration."
      )
      section.key(
        "right", \.permission, .choice,
        "Permission. report: only report the volumes of the volume server whose ID is the name of this entry; observe: see names and numbers; read: read records; append: read, append and commit positions; manage: also create, change and delete topics; node: also read the reserved topics, and administer private data. Not set: read, or none if projections is set and topics is not."
      )
      section.map(
        "projections", \.projections, of: .choice, count: 0...ProjectionGrants.countMaximum,
        "Rights on projections, as in `{orders: queries, files.files: tables}`; `*` stands for all. queries: call declared queries; tables: also read rows and their changes; sql: also run any select; append: call declared queries, and append events."
      )
      section.list(
        "topics", \.topics, of: .string(bytes: 1...250), count: 0...1000,
        "Topics to which the permission is limited; by default, all topics. `shop.*` stands for all topics that begin with `shop.`. Reserved topics, such as `canal`, can be read only if they are named here."
      )
      section.list(
        "groups", \.groups, of: .string(bytes: 1...1000), count: 0...1000,
        "Consumer groups, and consumers with positions, that the client may use, with `*` as in topics. Not set: all that do not belong to another client."
      )
      section.list(
        "transactional_ids", \.transactionalIDs, of: .string(bytes: 1...1000), count: 0...1000,
        "Transactional IDs that the client may use, with `*` as in topics. Not set: all that do not belong to another client."
      )
      section.key(
        "certificate", \.certificate, .string(bytes: 1...1000),
        "Client certificate that has this permission on the Kafka port: its subject, as in `CN=alice,O=Varve`, or one of its host names or URIs."
      )
      section.key(
        "subject", \.subject,
        .string(bytes: 1...1000, accepted: ProviderUser.subjectForm) {
          ProviderUser.issuer(ofSubject: $0) != nil
        },
        "User of one of access.issuers who has this permission. `ISSUER#*` admits all its users to the projections that this entry names."
      )
    }
  }

  package var anonymous = LogAccess.Permission.none
  package var anonymousTopics: [String] = []
  package var anonymousProjections: [String: ProjectionRight] = [:]
  package var tokens: [EntryName: Grant] = [:]
  package var issuers: [TrustedIssuer] = []
  package var audiences = ["varve"]

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "anonymous", \.anonymous, .choice, "Permission of clients without a token, for trusted networks.")
    section.list(
      "anonymous_topics", \.anonymousTopics, of: .string(bytes: 1...250), count: 0...1000,
      "Topics to which the permission of clients without a token is limited, on the gRPC and Kafka ports. The list has the form of `tokens.<name>.topics`, and can name reserved topics."
    )
    section.map(
      "anonymous_projections", \.anonymousProjections, of: .choice, count: 0...ProjectionGrants.countMaximum,
      "Rights on projections of clients without a token, in the form of `tokens.<name>.projections`.")
    section.list(
      "issuers", \.issuers, of: .trustedIssuer({ TrustedIssuer(discovering: $0) }), count: 0...64,
      "OpenID providers whose users can be principals for the tables, gRPC, Kafka, the admin API and the console. For a provider without discovery, add = and the URL of its JWKS."
    )
    section.list(
      "audiences", \.audiences, of: .string(bytes: 1...256), count: 1...64,
      "Accepted audiences. A provider's bearer token must name one of them, so that tokens for other services are refused."
    )
    section.sections(
      "tokens", \.tokens, by: .entryName, placeholder: "<name>", count: 0...tokensMaximum,
      "Tokens by name; the name appears in error messages.")
  }

  /// The access rules for the gateway.
  package func access() throws -> LogAccess {
    var access = LogAccess()
    access.anonymous = anonymous
    if !anonymousTopics.isEmpty { access.anonymousTopics = anonymousTopics }
    access.anonymousProjections = try Self.grants(anonymousProjections, key: "anonymous_projections")
    var principals: [Principal] = []
    for (name, grant) in tokens {
      guard grant.token != nil || grant.certificate != nil || grant.subject != nil else {
        throw CommandFailure(
          .configuration, "access.tokens.\(name.text).token is not set",
          hint: "`openssl rand -hex 32` generates one")
      }
      let permission =
        grant.permission
        ?? (grant.projections.isEmpty || !grant.topics.isEmpty ? .read : LogAccess.Permission.none)
      var rule = Principal(permission, name: name.text, token: grant.token?.reveal())
      if !grant.topics.isEmpty { rule.topics = grant.topics }
      if !grant.groups.isEmpty { rule.groups = grant.groups }
      if !grant.transactionalIDs.isEmpty { rule.transactionalIDs = grant.transactionalIDs }
      rule.projections = try Self.grants(grant.projections, key: "tokens.\(name.text).projections")
      rule.certificate = grant.certificate
      rule.subject = grant.subject
      if let reason = rule.excessForEveryUser {
        throw CommandFailure(.configuration, "access.tokens.\(name.text): \(reason)")
      }
      principals.append(rule)
    }
    // Of principals with the same credential the weakest counts. The table takes the first for a certificate or subject, and the last for a token.
    func rank(_ principal: Principal) -> (LogAccess.Permission, Int, String) {
      (principal.permission, principal.topics?.count ?? .max, principal.name)
    }
    principals.sort { rank($0) < rank($1) }
    let holders = Dictionary(grouping: principals.indices) { principals[$0].digest }
    for (digest, places) in holders where digest != nil {
      principals.swapAt(places[0], places[places.count - 1])
    }
    access.principals.replace(.configuration, with: principals)
    return access
  }

  private static func grants(_ rights: [String: ProjectionRight], key: String) throws -> ProjectionGrants {
    let grants = ProjectionGrants(rights)
    if let reason = grants.invalidity { throw CommandFailure(.configuration, "access.\(key): \(reason)") }
    return grants
  }
}
