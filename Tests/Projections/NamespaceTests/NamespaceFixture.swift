import Core
import Database
import Disk
import DomainTestKit
import EventLog
import Namespace
import Projections
import Runtime
import TestKit
import Testing

extension Caller {
  static let alice = Caller(user: 1, group: 10)
  static let bob = Caller(user: 2, group: 20)
  /// A member of the group of `alice`.
  static let carol = Caller(user: 3, group: 30, groups: [10])
}

/// A command that names files by their paths.
enum Step {
  case create(String, InodeKind = .file, mode: UInt32 = 0o644)
  case mkdir(String, mode: UInt32 = 0o755)
  case symlink(String, to: String)
  case link(String, as: String)
  case unlink(String)
  case rmdir(String)
  case rename(String, to: String, Rename.Mode = .replace)
  case set(String, AttributeChange)
  case setAttribute(String, name: String, value: String = "value", ExistenceRule = .any)
  case removeAttribute(String, name: String)
  case command(NamespaceCommand)
}

/// A row of a table of rules: the caller's step fails with the error, or succeeds if there is none.
struct Rule {
  let caller: Caller
  let step: Step
  let error: ErrorNumber?
  let location: SourceLocation

  init(
    _ caller: Caller, _ step: Step, _ error: ErrorNumber? = nil,
    at location: SourceLocation = #_sourceLocation
  ) {
    self.caller = caller
    self.step = step
    self.error = error
    self.location = location
  }
}

/// A namespace on a real log and real tables. Its root belongs to root, and has the mode 0777.
struct NamespaceFixture {
  let service: DomainService<NamespaceDomain>
  let time: ManualTime

  /// Runs `body`, and then compares the tables with those of a replay.
  static func with(_ kind: StoreKind = .sqlite, _ body: (NamespaceFixture) async throws -> Void) async throws
  {
    let time = ManualTime()
    let fixture = try DomainFixture(try NamespaceDomain(time: time), kind, time: time)
    try await fixture.withDomain { service, _ in
      try await service.submit(.createRoot(mode: 0o777, user: 0, group: 0))
      try await body(NamespaceFixture(service: service, time: time))
    }
    let verification = try await fixture.verify()
    #expect(verification.holds, "\(verification)")
  }

  /// Moves only the wall clock, since the timeouts of the database's connections would expire with the monotonic one.
  func advanceClock(by duration: Duration) {
    time.setWall(Timestamp(nanoseconds: time.wall.nanoseconds + Int64(duration.wholeNanoseconds)))
  }

  // MARK: Commands

  /// Runs the rules in order, so that each finds the effects of those before it.
  func check(_ rules: Rule...) async throws {
    for rule in rules {
      let error = try await refusal(of: rule.step, as: rule.caller)
      #expect(error == rule.error, sourceLocation: rule.location)
    }
  }

  /// Runs steps that must succeed.
  func run(_ steps: Step..., as caller: Caller = .root, at location: SourceLocation = #_sourceLocation)
    async throws
  {
    for step in steps {
      let error = try await refusal(of: step, as: caller)
      try #require(error == nil, "\(step)", sourceLocation: location)
    }
  }

  /// Returns the error of a step. If there is none, the attributes in the reply must be those in the tables.
  func refusal(of step: Step, as caller: Caller = .root) async throws -> ErrorNumber? {
    let command = try await command(for: step, as: caller)
    let reply: NamespaceDomain.Reply
    do throws(CommandError<FileOperationError>) {
      reply = try await service.submit(command).reply
    } catch .refused(let refusal) {
      return refusal.number
    }
    if let replied = FileAttributes(reply.attributes) {
      let stored = try await attributes(of: replied.inode)
      #expect(replied == stored, "\(step)")
    }
    return nil
  }

  private func command(for step: Step, as caller: Caller) async throws -> NamespaceCommand {
    func create(_ node: NewInode, _ path: String) async throws -> NamespaceCommand {
      let (directory, name) = try await entry(path)
      return .create(node, name: name, in: directory, caller)
    }
    switch step {
    case .create(let path, let kind, let mode): return try await create(NewInode(kind, mode: mode), path)
    case .mkdir(let path, let mode): return try await create(NewInode(.directory, mode: mode), path)
    case .symlink(let path, let target):
      return try await create(NewInode(.symbolicLink, mode: 0o777, target: ByteBuffer(target)), path)
    case .link(let path, let newPath):
      let (directory, name) = try await entry(newPath)
      return .link(try await inode(path), name: name, in: directory, caller)
    case .unlink(let path):
      let (directory, name) = try await entry(path)
      return .unlink(name: name, in: directory, caller)
    case .rmdir(let path):
      let (directory, name) = try await entry(path)
      return .removeDirectory(name: name, in: directory, caller)
    case .rename(let path, let newPath, let mode):
      let old = try await entry(path)
      let new = try await entry(newPath)
      return .rename(Rename(old.name, in: old.directory, to: new.name, in: new.directory, mode), caller)
    case .set(let path, let change): return .setAttributes(change, try await inode(path), caller)
    case .setAttribute(let path, let name, let value, let rule):
      return .setExtendedAttribute(
        name: ByteBuffer(name), value: ByteBuffer(value), rule, try await inode(path), caller)
    case .removeAttribute(let path, let name):
      return .removeExtendedAttribute(name: ByteBuffer(name), try await inode(path), caller)
    case .command(let command): return command
    }
  }

  // MARK: Queries

  func read<Output: Sendable>(
    _ query: @escaping @Sendable (NamespaceQueries) async throws(DatabaseError) -> Output
  ) async throws -> Output {
    try await service.read { tables throws(DatabaseError) in try await query(NamespaceQueries(tables)) }
  }

  /// Returns the directory and the last name of a path.
  func entry(_ path: String) async throws -> (directory: InodeNumber, name: ByteBuffer) {
    let names = path.split(separator: "/", omittingEmptySubsequences: false)
    return (
      try await inode(names.dropLast().joined(separator: "/")), ByteBuffer(String(names[names.count - 1]))
    )
  }

  func inode(_ path: String) async throws -> InodeNumber {
    var inode = InodeNumber.root
    for name in path.split(separator: "/").map({ ByteBuffer(String($0)) }) {
      let directory = inode
      let found = try await read { queries throws(DatabaseError) in
        try await queries.lookUp(name, in: directory)
      }
      inode = try #require(found, "\(path)").attributes.inode
    }
    return inode
  }

  func attributes(of inode: InodeNumber) async throws -> FileAttributes? {
    try await read { queries throws(DatabaseError) in try await queries.inode(inode) }?.attributes
  }

  func attributes(_ path: String) async throws -> FileAttributes {
    let attributes = try await attributes(of: try await inode(path))
    return try #require(attributes)
  }

  /// Returns the names in a directory, in the order in which programs see them.
  func names(in path: String) async throws -> [String] {
    let directory = try await inode(path)
    let entries = try await read { queries throws(DatabaseError) in
      try await queries.entries(of: directory, after: 0, maximum: 10_000)
    }
    return entries.map { String(decoding: [UInt8]($0.name), as: UTF8.self) }
  }
}
