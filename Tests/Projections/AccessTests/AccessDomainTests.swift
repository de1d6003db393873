import Access
import Core
import Crypto
import Database
import DomainTestKit
import EventLog
import Projections
import Testing

extension Principal {
  init(
    _ permission: LogAccess.Permission, _ name: String = "new", _ change: (inout Principal) -> Void = { _ in }
  ) {
    self.init(permission, name: name)
    change(&self)
  }
}

@Suite struct AccessDomainTests {
  private typealias Service = DomainService<AccessDomain>

  private let key = AccessKey(SecretBytes(randomCount: AccessKey.byteCount))
  private let owner = Grantor(owner: "root")

  /// The error of a command; nil if it is accepted.
  private func refusal(_ command: AccessCommand, _ service: Service) async throws -> AccessError? {
    do {
      try await service.submit(command)
      return nil
    } catch .refused(let error) {
      return error
    }
  }

  private func stored(_ service: Service) async throws -> [StoredPrincipal] {
    try await service.read { tables throws(DatabaseError) in try await StoredPrincipal.all(in: tables) }
  }

  @Test(arguments: StoreKind.tested) func principalsAreStoredAndReplayed(kind: StoreKind) async throws {
    let fixture = try DomainFixture(try AccessDomain(), kind)
    let full = Principal(.append, "anna") {
      $0.topics = ["shop.*", "a\"b"]
      $0.groups = ["gruppe-ä"]
      $0.transactionalIDs = ["t"]
      $0.files = Principal.Files(.read, user: .max - 1, group: 100, groups: [4, .max - 1])
      $0.certificate = "CN=anna,O=Varve"
      $0.subject = "anna@example.com"
    }
    try await fixture.withDomain { service, _ in
      let (secret, command) = key.issue(full, by: owner)
      try await service.submit(key.issue(Principal(.node, "ben"), by: owner).command)
      try await service.submit(command)
      try await service.submit(key.issue(Principal(.read, "gone"), by: owner).command)
      try await service.submit(.revoke(name: "gone", by: owner))
      let rows = try await stored(service)
      #expect(rows.map(\.principal.name) == ["anna", "ben"] && rows.allSatisfy { $0.addedBy == "root" })
      var expected = full
      expected.source = .log
      expected.digest = Principal.digest(ofToken: secret)
      #expect(rows[0].principal == expected)
      #expect(rows[1].principal.topics == nil && rows[1].principal.files == nil)
    }
    let verification = try await fixture.verify()
    #expect(verification.holds, "\(verification.tables.compactMap(\.difference))")
  }

  @Test func onlyTheKeyThatMadeASecretFindsItAgain() async throws {
    try await DomainFixture(try AccessDomain()).withDomain { service, _ in
      let anna = Principal(.read, "anna") { $0.files = Principal.Files(.read, user: 1, group: 1) }
      let (secret, command) = key.issue(anna, by: owner)
      #expect(secret.utf8.count == 64 && secret != key.issue(anna, by: owner).secret)
      try await service.submit(command)
      let row = try #require(try await stored(service).first)
      #expect(row.principal.token == nil && row.principal.files?.key == nil)
      let unlocked = try #require(key.unlock(row))
      let bytes = try Hex.decode(secret)
      let preSharedKey = SecretBytes(copying: bytes.readable)
      #expect(unlocked.token == SecretBytes(utf8: secret) && unlocked.files?.key == preSharedKey)
      #expect(AccessKey(SecretBytes(randomCount: AccessKey.byteCount)).unlock(row) == nil)
    }
  }

  @Test func namesAreUniqueAndLimited() async throws {
    try await DomainFixture(try AccessDomain(principalsMaximum: 2)).withDomain { service, _ in
      func add(_ name: String, subject: String? = nil) -> AccessCommand {
        key.issue(Principal(.read, name) { $0.subject = subject }, by: owner).command
      }
      let steps: [(AccessCommand, AccessError?)] = [
        (add("a", subject: "s"), nil), (add("a"), .exists("a")),
        (add("b", subject: "s"), .signInTaken(by: "a")),
        (add("b"), nil), (add("c"), .full(maximum: 2)), (.revoke(name: "c", by: owner), .unknown("c")),
        (.revoke(name: "a", by: owner), nil), (.revoke(name: "a", by: owner), .unknown("a")),
        (add("a", subject: "s"), nil),
      ]
      for (step, (command, expected)) in steps.enumerated() {
        let error = try await refusal(command, service)
        #expect(error == expected, "step \(step)")
      }
    }
  }

  @Test func aChangeStaysWithinTheRightsOfItsGrantor() async throws {
    let shop = Grantor(Principal(.manage, "shop") { $0.topics = ["shop.*"] }, reserved: ReservedNames())
    let beyond = AccessError.exceedsGrantor("a right on all topics")
    let (secret, rotation) = key.rotate("till", by: owner)
    let steps: [(AccessCommand, AccessError?)] = [
      (key.issue(Principal(.read, "all") { $0.subject = "s" }, by: owner).command, nil),
      (key.issue(Principal(.read, "till") { $0.topics = ["shop.a"] }, by: shop).command, nil),
      (key.rotate("all", by: shop).command, beyond),
      (.change(name: "all", by: shop, edit: { $0.topics = ["shop.a"] }), beyond),
      (.change(name: "till", by: shop, edit: { $0.topics = nil }), beyond),
      (.change(name: "till", by: shop, edit: { $0.subject = "s" }), .signInTaken(by: "all")),
      (key.rotate("none", by: owner).command, .unknown("none")), (key.rotate("all", by: owner).command, nil),
      (rotation, nil), (.change(name: "till", by: shop, edit: { $0.permission = .append }), nil),
    ]
    try await DomainFixture(try AccessDomain(principalsMaximum: 2)).withDomain { service, _ in
      for (step, (command, expected)) in steps.enumerated() {
        let error = try await refusal(command, service)
        #expect(error == expected, "step \(step)")
      }
      let row = try #require(try await stored(service).last)
      #expect(row.principal.permission == .append && row.principal.topics == ["shop.a"])
      #expect(key.unlock(row)?.token == SecretBytes(utf8: secret))
    }
  }

  @Test func invalidPrincipalsAreRefused() async throws {
    let files = Principal.Files(.read, user: 1, group: 1)
    let longest = Principal(.read, String(repeating: "n", count: 64)) {
      let list = [String](repeating: String(repeating: "x", count: 250), count: 256)
      $0.topics = list
      $0.groups = list
      $0.transactionalIDs = list
      $0.files = Principal.Files(.manage, user: 0, group: 0, groups: Array(0..<256))
    }
    let rows: [(Principal, String)] = [
      (Principal(.read, ""), "1 to 64 letters"), (Principal(.read, longest.name + "n"), "1 to 64 letters"),
      (Principal(.read, "a:b"), "1 to 64 letters"), (Principal(.read, "ä"), "1 to 64 letters"),
      (Principal(.none), "a right on the log or on files"),
      (
        Principal(.none) {
          $0.files = files
          $0.topics = ["a"]
        }, "need a right on the log"
      ),
      (Principal(.read) { $0.topics = [] }, "1 to 256 names"),
      (Principal(.read) { $0.groups = .init(repeating: "g", count: 257) }, "1 to 256 names"),
      (Principal(.read) { $0.topics = [String(repeating: "x", count: 251)] }, "1 to 250 bytes"),
      (Principal(.read) { $0.transactionalIDs = ["a\0"] }, "no control characters"),
      (Principal(.read) { $0.subject = "" }, "1 to 1000 bytes"),
      (Principal(.read) { $0.files = Principal.Files(.node, user: 1, group: 1) }, "read, append or manage"),
      (Principal(.read) { $0.files = Principal.Files(.read, user: .max, group: 1) }, "not a valid user"),
      (
        Principal(.read) { $0.files = Principal.Files(.read, user: 1, group: 1, groups: Array(0...256)) },
        "256 supplementary"
      ),
    ]
    try await DomainFixture(try AccessDomain()).withDomain { service, _ in
      for (principal, reason) in rows {
        let error = try await refusal(key.issue(principal, by: owner).command, service)
        #expect(error?.description.contains(reason) == true, "\(reason)")
      }
      #expect(try await refusal(key.issue(longest, by: owner).command, service) == nil)
    }
  }

  @Test func nobodyGrantsOrRevokesMoreThanTheyHave() async throws {
    var reserved = ReservedNames()
    reserved.topics = ["files"]
    reserved.topicPrefixes = ["dbz."]
    func topics(_ permission: LogAccess.Permission, _ names: String...) -> Principal {
      Principal(permission) { $0.topics = names }
    }
    func files(
      _ log: LogAccess.Permission, _ right: LogAccess.Permission, _ user: UInt32, _ groups: UInt32...
    )
      -> Principal
    {
      Principal(log) { $0.files = Principal.Files(right, user: user, group: 10, groups: groups) }
    }
    let manager = Principal(.manage)
    let shop = topics(.manage, "shop.*", "orders")
    let lister = Principal(.manage) { $0.groups = ["app-*"] }
    let rows: [(grantor: Principal, new: Principal, lacks: String?)] = [
      (Principal(.append), Principal(.read), "the right manage"), (manager, Principal(.manage), nil),
      (manager, Principal(.node), "the right node"), (Principal(.node), topics(.read, "files"), nil),
      (topics(.node, "a"), topics(.read, "files"), "the topic files"),
      (shop, Principal(.read), "all topics"), (shop, topics(.read, "*"), "all topics"),
      (shop, topics(.manage, "shop.eu.*", "shop.a", "orders"), nil), (shop, topics(.read, "shop*"), "shop*"),
      (shop, topics(.read, "orders*"), "orders*"), (manager, topics(.read, "*", "files*", "shop.*"), nil),
      (manager, topics(.read, "files"), "the topic files"),
      (topics(.manage, "f*"), topics(.read, "files"), "files"),
      (topics(.manage, "files"), topics(.read, "files"), nil), (manager, topics(.read, "dbz.a"), "dbz.a"),
      (manager, topics(.read, "d*"), "d*"), (topics(.manage, "*", "dbz.*"), topics(.read, "dbz.a.*"), nil),
      (manager, Principal(.read) { $0.groups = ["any"] }, nil), (lister, Principal(.read), "groups beyond"),
      (lister, Principal(.read) { $0.groups = ["app-1"] }, nil),
      (lister, Principal(.read) { $0.groups = ["other"] }, "groups beyond"),
      (
        shop,
        Principal(.read) {
          $0.topics = ["orders"]
          $0.transactionalIDs = ["t"]
        },
        "list transactional IDs"
      ),
      (manager, files(.none, .read, 1), "the right read on files"),
      (files(.manage, .read, 1), files(.none, .append, 1), "the right append on files"),
      (files(.manage, .append, 1, 11), files(.none, .read, 1, 11), nil),
      (files(.manage, .append, 1), files(.none, .read, 0), "other users and groups"),
      (files(.manage, .append, 1), files(.none, .read, 1, 11), "other users and groups"),
      (files(.manage, .manage, 1), files(.none, .manage, 0, 11), nil),
    ]
    try await DomainFixture(try AccessDomain()).withDomain { service, _ in
      for (row, (own, new, lacks)) in rows.enumerated() {
        let grantor = Grantor(own, reserved: reserved)
        let adding = try await refusal(key.issue(new, by: grantor).command, service)
        if adding != nil { try await service.submit(key.issue(new, by: owner).command) }
        let revoking = try await refusal(.revoke(name: new.name, by: grantor), service)
        if revoking != nil { try await service.submit(.revoke(name: new.name, by: owner)) }
        #expect(adding == revoking, "row \(row)")
        #expect(lacks.map { adding?.description.contains($0) == true } ?? (adding == nil), "row \(row)")
      }
    }
  }
}
