import Core
import Disk
import Etcd
import LogReplication
import Runtime

/// The state of etcd according to one of its members.
///
/// etcd has no checksums in its database, and each member evaluates a compare-and-swap on its own copy. A
/// damaged member may therefore return a wrong value, or confirm a swap that the other members have refused.
/// A member whose write-ahead log has lost its end may even take itself for the only voter. So a new value is
/// trusted only once two members agree on it.
struct EtcdView: Equatable, Sendable {
  var value: [UInt8]?
  var members: [EtcdMember]
  /// True if the member is the only voter, according to both its write-ahead log and its database.
  var isAlone = false

  /// Returns the view on which two members agree, or the view of a sole voter.
  static func agreed(among views: [EtcdView], isComplete: Bool) -> EtcdView? {
    if isComplete, views.count == 1, views[0].isAlone { return views[0] }
    return views.first { view in views.count { $0 == view } > 1 }
  }
}

/// A state machine that decides whether a node's own member of etcd has to be replaced, from checks that are
/// made while etcd works. It does no I/O.
struct EtcdDiagnosis {
  enum Finding {
    case agrees, differs, hasEnded, isSilent, hasLostEntries
  }

  private static let strikesMaximum = 15
  private static let restingTurns = 4
  private var strikes = 0
  private var turnsToSkip = 0

  var isDamaged: Bool { strikes >= Self.strikesMaximum }

  /// Returns true if the member should be checked in this turn. Call it once per turn. A check costs two
  /// requests to every member, so a member that has agreed is left alone for some turns.
  mutating func isCheckDue() -> Bool {
    defer { turnsToSkip = max(0, turnsToSkip - 1) }
    return turnsToSkip == 0
  }

  /// Records the result of a check. Apart from lost entries, a single finding proves nothing: the value may
  /// have changed between two requests, and a process may be killed or stall.
  mutating func note(_ finding: Finding) {
    turnsToSkip = finding == .agrees ? Self.restingTurns : 0
    switch finding {
    case .agrees: strikes = 0
    case .differs, .hasEnded: strikes += Self.strikesMaximum / 3
    case .isSilent: strikes += 1
    case .hasLostEntries: strikes = Self.strikesMaximum
    }
  }
}

/// The part of a member's write-ahead log that is known to be durable. All calls block.
///
/// etcd takes a log that has lost its end for a complete log. Such a member must not start: it would vote for
/// a member that lacks committed entries, and the two would overwrite those entries on the third.
struct EtcdLogMark: Equatable, Sendable {
  private static let blockBytes = 16 << 10
  private static let unusedBlock = ByteBuffer([UInt8](repeating: 0, count: blockBytes))

  let member: EtcdMember.ID
  private var file = ""
  private var bytes = 0
  private var checksum = CRC32C()

  init(member: EtcdMember.ID) { self.member = member }

  var text: String { "\(member) \(file) \(bytes) \(checksum.value)\n" }

  init?(_ text: String) {
    let words = text.split(whereSeparator: \.isWhitespace)
    guard words.count == 4, let member = EtcdMember.ID(words[0]), let bytes = Int(words[2]),
      let checksum = UInt32(words[3])
    else { return nil }
    self.member = member
    file = String(words[1])
    self.bytes = bytes
    self.checksum.value = checksum
  }

  /// Moves the mark to the end of the newest file, before its preallocated zeros.
  mutating func advance(in directory: FilePath, upTo limit: Int = .max) throws {
    let files = LocalFileSystem()
    let folder = directory / "member" / "wal"
    guard let newest = try files.list(folder).map(\.name).filter({ $0.hasSuffix(".wal") }).max() else {
      return
    }
    if newest > file {
      file = newest
      bytes = 0
      checksum = CRC32C()
    }
    let opened = try files.open(folder / file, .read)
    let before = bytes
    while bytes < limit {
      var block = ByteBuffer()
      try opened.read(into: &block, count: min(Self.blockBytes, limit - bytes), at: bytes)
      guard block != Self.unusedBlock, let last = block.withReadableBytes({ $0.lastIndex { $0 != 0 } })
      else { break }
      let used = block.split(last + 1)
      checksum.update(used.readable)
      bytes += used.count
    }
    if bytes > before { try opened.syncData() }
  }

  /// True if the log still has the marked part, or has gone on to a later file.
  func isReached(in directory: FilePath) throws -> Bool {
    var found = EtcdLogMark(member: member)
    try found.advance(in: directory, upTo: bytes)
    return found == self || found.file > file
  }
}

extension EtcdLeadershipStore {
  /// The etcd key whose value is `severalVoters` while etcd has at least three voters and none is about to be
  /// removed.
  var membersKey: String { "\(key)-members" }
  static let severalVoters: [UInt8] = [1]

  func view(of endpoint: HostPort, timeout: Duration) async throws -> EtcdView {
    // The first read brings the member up to date for the serializable reads that follow.
    let value = try await client.get(key, serializable: false, from: endpoint, timeout: timeout)
    var view = EtcdView(value: value, members: try await client.members(of: endpoint, timeout: timeout))
    if view.members.count(where: { !$0.isLearner }) == 1 {
      let mark = try await client.get(membersKey, serializable: true, from: endpoint, timeout: timeout)
      view.isAlone = mark != Self.severalVoters
    }
    return view
  }

  /// Returns the present state of etcd.
  func agreedView(timeout: Duration) async throws -> EtcdView {
    // Retry, because even intact members differ if a change happens between their responses.
    for _ in 0..<3 {
      guard let view = try await collectViews(timeout: timeout) else { continue }
      lastAgreed.withLock { $0 = view }
      noteNodes(of: view)
      return view
    }
    throw ReplicationError("no two members of etcd agree")
  }

  /// Checks a part of the response that the client has just received against other members, and returns the
  /// agreed value. A part that equals the last agreed value is at worst stale, and costs no further request.
  func confirm<Part: Equatable>(_ response: Part, as part: (EtcdView) -> Part, timeout: Duration) async throws
    -> Part
  {
    if !isSupervised { return response }
    if let last = lastAgreed.withLock({ $0 }), part(last) == response { return response }
    let source = client.endpoints.first
    let agreed = part(try await agreedView(timeout: timeout))
    if agreed != response, let source { client.demote(source) }
    return agreed
  }

  private func noteNodes(of view: EtcdView) {
    // A value that cannot be decoded is ignored here, because the replicator reports it.
    guard let bytes = view.value, let value = try? Leadership(encoded: ByteBuffer(bytes)) else { return }
    newest.withLock { if value.version >= $0?.version ?? 0 { $0 = value } }
  }

  private func collectViews(timeout: Duration) async throws -> EtcdView? {
    try await withThrowingTaskGroup(of: EtcdView.self) { group in
      defer { group.cancelAll() }
      var asked = Set(client.endpoints)
      var views = [EtcdView]()
      var failure: (any Error)?
      for endpoint in asked { group.addTask { try await view(of: endpoint, timeout: timeout) } }
      while let result = await group.nextResult() {
        do { views.append(try result.get()) } catch { failure = error }
        // In a cluster of two nodes, only one node runs an etcd member, so no second response is awaited.
        if let agreed = EtcdView.agreed(among: views, isComplete: asked.count < 3 || group.isEmpty) {
          return agreed
        }
        // Query the members that this view lists too, because a node that was down may not know them.
        for endpoint in views.last?.members.compactMap(\.endpoint) ?? [] where asked.insert(endpoint).inserted
        {
          group.addTask { try await view(of: endpoint, timeout: timeout) }
        }
      }
      // A node that was down may trust only one of the present members, and needs the keys of the other
      // members to get a second view.
      if views.count == 1 { noteNodes(of: views[0]) }
      if views.count < 2, let failure { throw failure }
      return nil
    }
  }
}
