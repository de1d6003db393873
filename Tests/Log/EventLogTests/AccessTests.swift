import EventLog
import Runtime
import TestKit
import Testing

@Suite struct AccessTests {
  private typealias Reason = AccessDenial.Reason

  private static func access(anonymous: LogAccess.Permission = .none) -> LogAccess {
    var access = LogAccess()
    access.anonymous = anonymous
    access.reserved.topics = ["files"]
    access.reserved.topicPrefixes = ["dbz."]
    access.reserved.consumerPrefixes = ["canal:"]
    access.reserved.restrictedTopics = ["public.positions"]
    func add(
      _ name: String, _ permission: LogAccess.Permission, topics: [String]? = nil, names: [String]? = nil
    ) {
      var grant = Principal(permission, name: name, token: name)
      grant.topics = topics
      grant.groups = names
      grant.transactionalIDs = names
      access.add(grant)
    }
    add("reader", .read)
    add("writer", .append)
    add("operator", .manage)
    add("root", .node)
    add("narrow", .append, topics: ["public.*"])
    add("patterns", .manage, topics: ["*", "files*"])
    add("auditor", .manage, topics: ["files", "dbz.shop.*"])
    add("shop", .read, topics: ["public.*"], names: ["shop-*"])
    add("bridge", .append, topics: ["*", "public.positions"])
    add("monitor", .read, names: ["*"])
    return access
  }

  @Test func namesOfIssuersDifferByTheirBytes() {
    var access = LogAccess()
    var principal = Principal(.read, name: "kate")
    principal.subject = "Kate"
    principal.certificate = "CN=Kate"
    access.add(principal)
    #expect(access.rights(ofSubject: "Kate") != nil && access.rights(ofCertificate: ["CN=Kate"]) != nil)
    #expect(access.rights(ofSubject: "\u{212a}ate") == nil)
    #expect(access.rights(ofCertificate: ["CN=\u{212a}ate"]) == nil)
  }

  private func rights(_ user: String, _ access: LogAccess) throws -> LogAccess.Rights {
    user.isEmpty ? access.anonymousRights : try #require(access.rights(ofToken: user))
  }

  private func check(
    _ access: LogAccess, _ rows: [(String, LogOperation, LogResource, Reason?)], topics: Set<String> = []
  ) throws {
    for (user, operation, resource, expected) in rows {
      let denial = try rights(user, access).denial(of: operation, on: resource) { topics }
      #expect(denial?.reason == expected, "\(user): \(operation) \(resource)")
    }
  }

  @Test func aGrantIsLimitedByItsPermissionAndItsTopics() throws {
    try check(
      Self.access(),
      [
        ("", .describe, .cluster, .lacks(.observe)),
        ("reader", .read, .topic("orders"), nil),
        ("reader", .append, .topic("orders"), .lacks(.append)),
        ("reader", .append, .transactionalID("t"), .lacks(.append)),
        ("writer", .manage, .topic("orders"), .lacks(.manage)),
        ("narrow", .append, .topic("public.a"), nil),
        ("narrow", .describe, .topic("public"), .notListed),
        ("narrow", .append, .position(consumer: "c", topic: "public.a"), nil),
        ("narrow", .describe, .position(consumer: "c", topic: "orders"), .otherTopics),
      ])
  }

  @Test func reservedTopicsAreClosedUnlessAGrantNamesThem() throws {
    try check(
      Self.access(anonymous: .manage),
      [
        ("", .read, .topic("files"), .closedTopic),
        ("", .read, .topic("dbz.shop.members"), .closedTopic),
        ("reader", .read, .topic("files"), .closedTopic),
        ("narrow", .read, .topic("files"), .closedTopic),
        ("operator", .describe, .topic("files"), nil),
        ("operator", .read, .topic("files"), .closedTopic),
        ("patterns", .read, .topic("files"), .closedTopic),
        ("patterns", .read, .topic("dbz.shop.members"), .closedTopic),
        ("auditor", .read, .topic("files"), nil),
        ("auditor", .read, .topic("dbz.shop.members"), nil),
        ("auditor", .read, .topic("dbz.bank.members"), .closedTopic),
        ("root", .read, .topic("files"), nil),
      ])
  }

  @Test func anonymousClientsReadTheReservedTopicsThatAreNamedForThem() throws {
    var access = Self.access(anonymous: .manage)
    access.anonymousTopics = ["dbz.*"]
    try check(
      access,
      [
        ("", .read, .topic("dbz.shop.members"), nil),
        ("", .append, .topic("dbz.shop.members"), .reserved),
        ("", .read, .topic("orders"), .notListed),
        ("narrow", .read, .topic("dbz.shop.members"), nil),
        // The permission of anonymous clients does not extend to the topics of a grant.
        ("narrow", .manage, .topic("public.a"), .lacks(.manage)),
      ])
  }

  @Test func noClientChangesReservedTopicsAndPositions() throws {
    let access = Self.access()
    let position = LogResource.position(consumer: "canal:messages", topic: "timeline")
    try check(
      access,
      [
        ("operator", .manage, .topic("files"), .reserved),
        ("auditor", .append, .topic("dbz.shop.members"), .reserved),
        ("operator", .append, position, .reserved),
        ("reader", .describe, position, nil),
        ("writer", .append, .topic("public.positions"), .lacks(.manage)),
        ("narrow", .append, .topic("public.positions"), .lacks(.manage)),
        ("bridge", .append, .topic("public.positions"), nil),
        ("operator", .append, .topic("public.positions"), nil),
        ("root", .append, .topic("files"), .reserved),
        ("root", .append, position, .reserved),
        ("root", .append, .topic("__varve"), .reserved),
        ("writer", .append, .position(consumer: "c", topic: "__varve"), .lacks(.manage)),
        ("operator", .append, .position(consumer: "c", topic: "__varve"), nil),
      ])
  }

  @Test func aNameBelongsToItsFirstUser() async throws {
    let access = Self.access()
    let resources: [LogResource] = [
      .group("billing"), .transactionalID("billing"), .position(consumer: "billing", topic: "public.a"),
    ]
    for resource in resources {
      for user in ["writer", "operator"] { try await rights(user, access).claim(resource) }
      let use: LogOperation = resource == resources[0] ? .read : .append
      try check(
        access,
        [
          ("writer", use, resource, nil), ("operator", use, resource, nil),
          ("narrow", use, resource, .otherOwner),
          ("narrow", .describe, resource, .otherOwner), ("reader", .describe, resource, nil),
        ])
    }
    try check(
      access,
      [
        ("reader", .read, .group("billing"), .otherOwner),
        ("reader", .manage, .group("billing"), .lacks(.manage)),
        ("reader", .manage, .group("unowned"), .lacks(.manage)),
        ("writer", .manage, .group("billing"), nil),
        ("monitor", .read, .group("billing"), nil),
        ("narrow", .read, .group("new"), nil),
      ])
  }

  @Test func aProducerIDBelongsToTheUserThatGotItOrUsedItFirst() async throws {
    var access = Self.access(anonymous: .append)
    let time = ManualTime()
    access.owners = ResourceOwners(time: time, accountBytesMaximum: 16 << 10)
    try await rights("writer", access).assign(producerID: 1)
    access.owners.addTransactional(2)
    let rows: [(String, Int64, String, ProducerDenial?)] = [
      ("narrow", 1, "a", .otherOwner), ("", 1, "a", .otherOwner), ("writer", 1, "a", nil),
      ("writer", 2, "a", .transactional),
      ("writer", 3, "a", nil), ("narrow", 3, "a", .otherOwner), ("narrow", 3, "b", nil),
      ("", 4, "a", nil), ("narrow", 4, "a", nil), ("", 4, "a", nil),
      ("operator", ReservedNames.producerIDs.lowerBound, "a", .otherOwner),
    ]
    for (user, id, topic, expected) in rows {
      let denial = try await rights(user, access).claim(producerID: id, in: TopicName(topic))
      #expect(denial == expected, "\(user): \(id) in \(topic)")
    }
    // A user with many IDs displaces only the oldest of its own.
    let writer = try rights("writer", access)
    let narrow = try rights("narrow", access)
    await narrow.claim(.group("old"))
    for id in Int64(100)..<300 {
      time.advance(by: .seconds(1))
      await narrow.assign(producerID: id)
    }
    #expect(access.owners.owner(of: .group("old")) == "narrow")
    let topic = try TopicName("a")
    #expect(await narrow.claim(producerID: 1, in: topic) == .otherOwner)
    #expect(await writer.claim(producerID: 250, in: topic) == .otherOwner)
    #expect(await writer.claim(producerID: 100, in: topic) == nil)
  }

  @Test func listedNamesBelongToTheGrantsThatListThem() throws {
    try check(
      Self.access(),
      [
        ("shop", .read, .group("shop-1"), nil),
        ("shop", .manage, .group("shop-1"), nil),
        ("shop", .read, .group("billing"), .notListed),
        ("writer", .read, .group("shop-1"), .otherOwner),
        ("writer", .append, .transactionalID("shop-1"), .otherOwner),
        ("operator", .manage, .group("shop-1"), nil),
      ])
  }

  @Test func aGroupWithoutAnOwnerIsProtectedByItsTopics() throws {
    try check(Self.access(), [("narrow", .read, .group("old"), nil)], topics: ["public.a"])
    try check(
      Self.access(), [("narrow", .read, .group("old"), .otherTopics)], topics: ["public.a", "invoices"])
  }

  @Test func ownersOutlastARestartUntilTheyStopUsingAName() async throws {
    let fixture = try LogFixture()
    let time = ManualTime()
    let group = LogResource.group("billing")
    func start(_ access: LogAccess = Self.access(), _ body: (LogAccess) async throws -> Void) async throws {
      var access = access
      access.owners = ResourceOwners(time: time)
      try await fixture.withLog { log in
        try await access.owners.open(in: log)
        try await body(access)
      }
    }
    try await start { try await rights("writer", $0).claim(group) }
    time.advance(by: .seconds(7 * 86_400))
    try await start { access in
      try check(access, [("narrow", .read, group, .otherOwner)])
      try await rights("writer", access).claim(group)
    }
    time.advance(by: .seconds(7 * 86_400))
    try await start { try check($0, [("narrow", .read, group, .otherOwner)]) }
    var renamed = LogAccess()
    renamed.grant(.append, to: "successor", token: "successor")
    try await start(renamed) { try check($0, [("successor", .read, group, nil)]) }
    time.advance(by: .seconds(2 * 86_400))
    try await start { try check($0, [("narrow", .read, group, nil)]) }
  }
}
