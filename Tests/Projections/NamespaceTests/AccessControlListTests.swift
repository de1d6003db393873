import Core
import Database
import Disk
import Namespace
import Testing

/// The value of an extended attribute for an ACL in the short form of setfacl, such as `u::rw-,u:2:r--,g::---,m::r--,o::---`.
private func value(_ text: String, version: UInt32 = 2) -> ByteBuffer {
  var value = ByteBuffer()
  value.append(littleEndian: version)
  for entry in text.split(separator: ",") {
    let parts = entry.split(separator: ":", omittingEmptySubsequences: false)
    let id = UInt32(parts[1])
    let tags: [Substring: UInt16] = ["u": id == nil ? 1 : 2, "g": id == nil ? 4 : 8, "m": 16, "o": 32]
    value.append(littleEndian: tags[parts[0]] ?? 64)
    value.append(littleEndian: parts[2].reduce(UInt16(0)) { $0 << 1 | ($1 == "-" ? 0 : 1) })
    value.append(littleEndian: id ?? .max)
  }
  return value
}

extension NamespaceFixture {
  /// Returns the error of setting an ACL.
  @discardableResult
  fileprivate func set(
    _ kind: AccessControlList.Kind, of path: String, to text: String, as caller: Caller = .root
  ) async throws -> ErrorNumber? {
    let inode = try await inode(path)
    return try await refusal(
      of: .command(.setExtendedAttribute(name: kind.attribute, value: value(text), .any, inode, caller)))
  }

  fileprivate func isReachable(_ inode: InodeNumber, by caller: Caller) async throws -> Bool {
    try await read { queries throws(DatabaseError) in try await queries.isReachable(inode, by: caller) }
  }

  fileprivate func expect(
    _ path: String, _ mode: UInt32, access: String? = nil, default inherited: String? = nil,
    at location: SourceLocation = #_sourceLocation
  ) async throws {
    let attributes = try await attributes(path)
    #expect(attributes.mode == mode, sourceLocation: location)
    #expect(attributes.acl(.access)?.encoded == access.map { value($0) }, sourceLocation: location)
    #expect(attributes.acl(.default)?.encoded == inherited.map { value($0) }, sourceLocation: location)
  }
}

@Suite struct AccessControlListTests {
  @Test func refusesInvalidValues() {
    func users(_ count: Int) -> ByteBuffer {
      value("u::rwx," + (1...count).map { "u:\($0):r--," }.joined() + "g::---,m::r--,o::---")
    }
    let table: [(ByteBuffer, ErrorNumber?)] = [
      (ByteBuffer(), nil),
      (value(""), nil),
      (value("u::rw-,g::r--,o::---"), nil),
      (value("u::rw-,g::r--,m::r--,o::---"), nil),
      (users(NamespaceLimits.aclEntriesMaximum - 4), nil),
      (users(NamespaceLimits.aclEntriesMaximum - 3), .noSpace),
      (value("u::rw-,g::r--,o::---", version: 1), .notSupported),
      (value("u::rw-,g::r--,o::---").slice(from: 0, count: 27), .invalid),
      (ByteBuffer([2, 0]), .invalid),
      (value("u::rw-,g::r--"), .invalid),
      (value("u::rw-,m::r--,o::---"), .invalid),
      (value("g::r--,u::rw-,o::---"), .invalid),
      (value("u::rw-,u::rw-,g::r--,m::r--,o::---"), .invalid),
      (value("u::rw-,u:2:r--,g::r--,o::---"), .invalid),
      (value("u::rw-,u:4294967295:r--,g::r--,m::r--,o::---"), .invalid),
      (value("u::trwx,g::r--,o::---"), .invalid),
      (value("u::rw-,g::r--,o::---,x::---"), .invalid),
    ]
    for (row, (value, expected)) in table.enumerated() {
      var number: ErrorNumber?
      do throws(FileOperationError) { _ = try AccessControlList.parse(value) } catch { number = error.number }
      #expect(number == expected, "row \(row)")
    }
  }

  @Test func grantsByFirstClassThatMatches() async throws {
    let both = Caller(user: 4, group: 40, groups: [10, 20])
    let table: [(acl: String, Caller, Permissions, isGranted: Bool)] = [
      // The owner has its own entry only, without the mask.
      ("u::rw-,g::---,m::--x,o::---", .alice, [.read, .write], true),
      ("u::---,u:1:rwx,g::rwx,m::rwx,o::rwx", .alice, .read, false),
      // A named user has that entry only, within the mask.
      ("u::---,u:2:rw-,g::---,m::r--,o::---", .bob, .read, true),
      ("u::---,u:2:rw-,g::---,m::r--,o::rw-", .bob, .write, false),
      ("u::---,u:2:---,g::---,g:20:rwx,m::rwx,o::rwx", .bob, .read, false),
      // The owning group has its entry, not the mask that the mode shows.
      ("u::---,g::r--,m::rw-,o::---", .carol, .read, true),
      ("u::---,g::r--,m::rw-,o::rw-", .carol, .write, false),
      ("u::---,g::---,g:20:rw-,m::r--,o::---", .bob, .read, true),
      ("u::---,g::---,g:20:rw-,m::r--,o::rw-", .bob, .write, false),
      // One of several groups has to grant everything.
      ("u::---,g::r--,g:20:-w-,m::rw-,o::---", both, .write, true),
      ("u::---,g::r--,g:20:-w-,m::rw-,o::rw-", both, [.read, .write], false),
      // Others are not limited by the mask.
      ("u::---,u:3:---,g::---,m::--x,o::rw-", .bob, .write, true),
      ("u::---,u:3:rwx,g::rwx,m::rwx,o::---", .bob, .read, false),
      // With an empty mask only the mode counts.
      ("u::---,u:2:---,g::---,m::---,o::r--", .bob, .read, true),
      ("u::---,u:0:---,g::---,m::r--,o::---", .root, .write, true),
    ]
    try await NamespaceFixture.with { files in
      try await files.run(.create("f"), as: .alice)
      for (acl, caller, permissions, isGranted) in table {
        try await files.set(.access, of: "f", to: acl)
        let result: Void? = try? Permissions.check(
          permissions, of: try await files.attributes("f"), for: caller)
        #expect((result != nil) == isGranted, "\(acl) for user \(caller.user)")
      }
    }
  }

  @Test func modeAndListFollowEachOther() async throws {
    try await NamespaceFixture.with { files in
      try await files.run(.create("f", mode: 0o4600), as: .alice)
      try await files.set(.access, of: "f", to: "u::rwx,u:2:rw-,g::r--,m::rw-,o::---")
      try await files.expect("f", 0o4760, access: "u::rwx,u:2:rw-,g::r--,m::rw-,o::---")
      try await files.run(.set("f", AttributeChange(mode: 0o414)))
      try await files.expect("f", 0o414, access: "u::r--,u:2:rw-,g::r--,m::--x,o::r--")
      #expect(try await files.attributes("f").permissionsWithoutACL == 0o404)
      try await files.run(.removeAttribute("f", name: "system.posix_acl_access"))
      try await files.expect("f", 0o414)
      try await files.run(.removeAttribute("f", name: "system.posix_acl_access"))
      try await files.set(.access, of: "f", to: "u::rwx,g::r--,m::rw-,o::---")
      try await files.set(.access, of: "f", to: "u::rw-,g::r--,o::---")
      try await files.expect("f", 0o640)
    }
  }

  @Test func onlyOwnerAndRootSetLists() async throws {
    let acl = "u::rwx,u:2:rwx,g::rwx,m::rwx,o::rwx"
    let table: [(AccessControlList.Kind, path: String, acl: String, Caller, ErrorNumber?)] = [
      (.access, "f", acl, .alice, nil), (.access, "f", acl, .root, nil),
      (.access, "f", acl, .bob, .notPermitted),
      (.access, "f", "", .bob, .notPermitted), (.default, "d", acl, .alice, nil),
      (.default, "d", acl, .bob, .notPermitted), (.default, "f", acl, .alice, .accessDenied),
      (.default, "f", "", .alice, nil), (.access, "s", acl, .alice, .notSupported),
    ]
    try await NamespaceFixture.with { files in
      try await files.run(.create("f"), .mkdir("d"), .symlink("s", to: "f"), as: .alice)
      for (row, (kind, path, acl, caller, expected)) in table.enumerated() {
        #expect(try await files.set(kind, of: path, to: acl, as: caller) == expected, "row \(row)")
      }
    }
  }

  @Test func listClearsSetGroupIDOutsideOfGroup() async throws {
    let table: [(Caller, mode: UInt32)] = [
      (.root, 0o2750), (Caller(user: 1, group: 10, groups: [20]), 0o2750), (.alice, 0o750),
      (Caller(user: 1, group: 10, needsCheck: false), 0o750),
    ]
    try await NamespaceFixture.with { files in
      try await files.run(.create("f"))
      for (caller, mode) in table {
        try await files.run(.set("f", AttributeChange(mode: 0o2777, user: 1, group: 20)))
        try await files.set(.access, of: "f", to: "u::rwx,g::r-x,o::---", as: caller)
        try await files.expect("f", mode)
      }
    }
  }

  @Test func newInodesInheritInPlaceOfUmask() async throws {
    let acl = "u::rwx,u:2:rwx,g::r-x,m::rwx,o::--x"
    try await NamespaceFixture.with { files in
      try await files.run(.mkdir("plain"), .mkdir("minimal"), .mkdir("named"))
      try await files.set(.default, of: "minimal", to: "u::rwx,g::rwx,o::---")
      try await files.set(.default, of: "named", to: acl)
      for path in ["plain", "minimal", "named"] {
        let directory = try await files.inode(path)
        let nodes = [
          "f": NewInode(.file, mode: 0o600, maskedBits: 0o066), "p": NewInode(.pipe, mode: 0o640),
          "d": NewInode(.directory, mode: 0o1700, maskedBits: 0o077),
          "s": NewInode(.symbolicLink, mode: 0o777, target: ByteBuffer("f")),
        ]
        for (name, node) in nodes {
          try await files.run(.command(.create(node, name: ByteBuffer(name), in: directory, .root)))
        }
      }
      try await files.expect("plain/f", 0o600)
      try await files.expect("minimal/f", 0o660)
      try await files.expect("minimal/d", 0o1770, default: "u::rwx,g::rwx,o::---")
      try await files.expect("named/f", 0o660, access: "u::rw-,u:2:rwx,g::r-x,m::rw-,o::---")
      try await files.expect("named/p", 0o640, access: "u::rw-,u:2:rwx,g::r-x,m::r--,o::---")
      try await files.expect("named/d", 0o1771, access: acl, default: acl)
      try await files.expect("named/s", 0o777)
    }
  }

  @Test func listsOfDirectoriesGuardNamesAndNumbers() async throws {
    let both = Caller(user: 4, group: 40, groups: [10, 20])
    try await NamespaceFixture.with { files in
      try await files.run(.mkdir("d"), .create("d/f"), .create("g"))
      try await files.set(
        .access, of: "d", to: "u::rwx,u:1:rwx,u:3:---,g::---,g:10:-w-,g:20:--x,m::rwx,o::rwx")
      try await files.check(
        Rule(.alice, .create("d/a")), Rule(.alice, .unlink("d/a")),
        Rule(.carol, .create("d/a"), .accessDenied),
        Rule(both, .create("d/a"), .accessDenied), Rule(both, .unlink("d/f"), .accessDenied),
        Rule(both, .rename("g", to: "d/g"), .accessDenied))
      let file = try await files.inode("d/f")
      for (caller, expected) in [(Caller.alice, true), (.bob, true), (.carol, false)] {
        #expect(try await files.isReachable(file, by: caller) == expected, "user \(caller.user)")
      }
    }
  }

  @Test func capabilitiesAreSetByRootAndEndWithOwner() async throws {
    let name = "security.capability"
    try await NamespaceFixture.with { files in
      try await files.run(.create("f", mode: 0o664), as: .alice)
      try await files.check(
        Rule(.alice, .setAttribute("f", name: name), .notPermitted),
        Rule(.root, .setAttribute("f", name: name)),
        Rule(.bob, .removeAttribute("f", name: name), .notPermitted),
        Rule(.carol, .removeAttribute("f", name: name)), Rule(.root, .setAttribute("f", name: name)),
        Rule(.alice, .set("f", AttributeChange(mode: 0o755))))
      #expect(try await files.attributes("f").hasCapabilities)
      try await files.check(
        Rule(.root, .set("f", AttributeChange(group: 20))),
        Rule(.root, .removeAttribute("f", name: name), .noData))
      #expect(try await !files.attributes("f").hasCapabilities)
    }
  }
}
