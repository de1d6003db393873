import EventLog
import Runtime
import Testing

@Suite struct PrincipalTableTests {
  private let access: LogAccess = {
    var access = LogAccess()
    access.anonymous = .read
    return access
  }()

  private func token(_ name: String, _ token: String, _ permission: LogAccess.Permission = .append)
    -> Principal
  {
    Principal(permission, name: name, token: token)
  }

  @Test func rightsEndWithTheirPrincipal() throws {
    let anonymous = access.anonymousRights
    #expect(anonymous.account == nil)
    access.principals.replace(.log, with: [token("anna", "1"), token("ben", "2")])
    #expect(anonymous.account == "")
    let anna = try #require(access.rights(ofToken: "1"))
    let ben = try #require(access.rights(ofToken: "2"))
    // The name comes back with another token in the same change.
    access.principals.replace(.log, with: [token("anna", "3"), token("ben", "2")])
    #expect(anna.isRevoked && !ben.isRevoked && access.rights(ofToken: "1") == nil)
    #expect(anna.denial(of: .read, on: .topic("a"))?.reason == .revoked)
    #expect(ben.allows(.append, on: .topic("a")) && access.rights(ofToken: "3")?.isRevoked == false)
  }

  @Test func theConfigurationAndKeyFilesComeBeforeTheLog() throws {
    var keyFile = Principal(.none, name: "anna")
    keyFile.files = Principal.Files(.manage, user: 1, group: 1)
    var added = token("anna", "log", .manage)
    added.files = Principal.Files(.read, user: 2, group: 2)
    access.principals.replace(.log, with: [added])
    access.principals.replace(.keyFile, with: [keyFile])
    #expect(access.principals.fileUser(named: "anna")?.principal.source == .keyFile)
    #expect(access.rights(ofToken: "log")?.principal?.source == .log)
    access.principals.replace(.configuration, with: [token("anna", "configured")])
    #expect(access.rights(ofToken: "log") == nil)
    #expect(access.rights(ofToken: "configured")?.principal?.files == nil)
    #expect(access.principals.all.map(\.source) == [.configuration, .keyFile, .log])
  }

  @Test func aUserOfFilesAloneIsNotAClientOfTheLog() {
    var user = token("anna", "1", .none)
    user.files = Principal.Files(.manage, user: 0, group: 0)
    access.principals.replace(.log, with: [user])
    #expect(access.rights(ofToken: "1") == nil && access.anonymousRights.account == nil)
  }

  @Test func observersSeeEachChangeOnce() {
    let counts = LockedValue<[Int]>([])
    access.principals.observe { table in counts.withLock { $0.append(table.all.count) } }
    for principals in [[token("anna", "1")], [token("anna", "1")], []] {
      access.principals.replace(.log, with: principals)
    }
    #expect(counts.withLock { $0 } == [0, 1, 0])
  }

  @Test func denialsNameThePlaceOfThePrincipal() throws {
    var limited = token("anna", "1")
    limited.topics = ["a"]
    for (source, place) in [
      (Principal.Source.log, "the topics of the principal anna"),
      (.configuration, "access.tokens.anna.topics"),
    ] {
      access.principals.replace(source, with: [limited])
      let denial = try #require(access.rights(ofToken: "1")).denial(of: .append, on: .topic("b"))
      #expect(denial?.description == "topic b is not listed in \(place)")
    }
  }
}
