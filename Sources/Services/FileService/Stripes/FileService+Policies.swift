import Chunks
import Core
import Database
import Disk
import FileInterface
public import Namespace
import Observability
import Projections
import Runtime
import Topology

/// The storage policies of directories, which the `cluster` domain stores by path.
extension FileService {
  /// The limit on a stripe with its parity, since all its chunks are computed in memory at once.
  private static let encodedStripeBytesMaximum = 128 << 20

  /// Refuses a policy with which a user could fill the node's memory.
  func checkPolicy(_ coding: StripeCoding) throws(FileOperationError) {
    if coding.shardBytes * coding.chunks > Self.encodedStripeBytesMaximum {
      throw FileOperationError(.invalid, "a stripe may have up to 128 MiB with its parity")
    }
    try checkDisks(for: coding)
  }

  /// Refuses a policy whose stripes would be narrower even while all disks work.
  func checkDisks(for coding: StripeCoding) throws(FileOperationError) {
    if chunks.disks.count >= coding.chunks { return }
    throw FileOperationError(
      .invalid,
      "the policy \(coding) needs \(coding.chunks) disks, and the file system has \(chunks.disks.count): add disks, or choose fewer chunks"
    )
  }

  /// Sets a policy; nil removes it.
  func setPolicy(_ coding: ErasureCoding?, of path: ScopePath) async throws(FileOperationError) {
    guard let cluster else { throw FileOperationError(.notSupported, "there is no cluster") }
    if let coding { try checkDisks(for: try StripeCoding(coding)) }
    try await cluster.change(coding.map { .setPolicy(path, $0) } ?? .removePolicy(path))
    try await updatePolicies()
  }

  func setPolicy(_ coding: StripeCoding?, ofDirectory inode: InodeNumber) async throws(FileOperationError) {
    guard let path = try await read({ queries throws(DatabaseError) in try await queries.path(of: inode) })
    else {
      throw FileOperationError(.stale)
    }
    let scope: ScopePath
    do { scope = try ScopePath(path) } catch {
      throw FileOperationError(.invalid, "\(error)")
    }
    try await setPolicy(
      coding.map {
        ErasureCoding(dataShards: $0.dataChunks, parityShards: $0.parityChunks, stripeBytes: $0.stripeBytes)
      },
      of: scope)
  }

  /// Applies the policies of the cluster to new stripes.
  public func updatePolicies() async throws(FileOperationError) {
    guard
      let all = try await cluster?.query({ queries throws(DatabaseError) in try await queries.policies() })
    else { return }
    var policies = self.policies
    policies.scopes = [:]
    for policy in all {
      let coding: StripeCoding
      do { coding = try StripeCoding(policy.coding) } catch {
        if policyState.withLock({ $0.ignoredPolicies.insert(policy.path).inserted }) {
          logger.warning("policy ignored", ["path": .describing(policy.path), "cause": .error(error)])
        }
        continue
      }
      if policy.path == .root {
        policies.standard = coding
      } else {
        policies.scopes[policy.path.text] = coding
      }
    }
    self.policies = policies
  }
}

extension StripeCoding {
  /// Returns a coding with at least this parity, if there are enough disks. It may have fewer data chunks.
  func keeping(parityChunks parity: Int, on disks: Int) -> StripeCoding {
    guard parity > parityChunks, parity < disks else { return self }
    do {
      return try StripeCoding(
        dataChunks: min(dataChunks, min(disks, 255) - parity), parityChunks: parity, stripeBytes: stripeBytes)
    } catch {
      return self
    }
  }

  fileprivate init(_ coding: ErasureCoding) throws(FileOperationError) {
    do {
      try self.init(
        dataChunks: coding.dataShards, parityChunks: coding.parityShards, stripeBytes: coding.stripeBytes)
    } catch {
      throw FileOperationError(.invalid, "files cannot have this policy: \(error)")
    }
  }
}

extension DomainService<TopologyDomain> {
  func change(_ command: TopologyCommand) async throws(FileOperationError) {
    do throws(CommandError<TopologyError>) { try await submit(command) } catch .refused(let error) {
      throw FileOperationError(.invalid, "\(error)")
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
  }

  func query<Output: Sendable>(
    _ body: @escaping @Sendable (TopologyQueries) async throws(DatabaseError) -> Output
  ) async throws(FileOperationError) -> Output {
    do {
      return try await read { tables throws(DatabaseError) in try await body(TopologyQueries(tables)) }
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
  }
}

/// The policies of a service.
struct PolicyState {
  var policies: StoragePolicies
  /// Rises whenever an open file may have got another policy.
  var policyChanges = 0
  /// The paths of the policies that are not valid for files, so that each is logged only once.
  var ignoredPolicies: Set<ScopePath> = []
}

extension FileService {
  /// Returns the coding for new stripes of a file: the file's own policy, or else its directory's policy, but
  /// with no less parity than the file has.
  func coding(of inode: StoredInode, isNew: Bool) async throws(FileOperationError) -> StripeCoding {
    let number = inode.attributes.inode
    let policies = policyState.withLock { $0.policies }
    var coding = policies.standard
    if !policies.scopes.isEmpty || !isNew {
      let found = try await read { queries throws(DatabaseError) in
        (
          isNew ? nil : try await queries.extendedAttribute(StripeCoding.attribute, of: number),
          policies.scopes.isEmpty ? nil : try await queries.path(of: number)
        )
      }
      coding =
        found.0.flatMap { StripeCoding(parsing: $0) } ?? found.1.map { policies.coding(of: $0) } ?? coding
    }
    if inode.attributes.storedBytes == 0 { return coding }
    let first = try await read { queries throws(DatabaseError) in
      try await queries.stripes(of: number, maximum: 1).first
    }
    return coding.keeping(parityChunks: first?.parityChunks ?? 0, on: chunks.disks.count)
      .with(stripeBytes: inode.stripeBytes)
  }

  /// Gives a file that has stayed open the policy that its path has now. Its stripes keep their size.
  func refreshPolicy(of file: OpenFile) async throws(FileOperationError) {
    let changes = policyState.withLock { $0.policyChanges }
    if file.state.withLock({ $0.policyChanges == changes || $0.buffer.request.creation != nil }) { return }
    let policy = try await coding(of: try await inode(file.inode), isNew: false)
    file.state.withLock { file in
      file.buffer.adopt(policy.with(stripeBytes: file.buffer.coding.stripeBytes))
      file.policyChanges = changes
    }
  }

  /// The policies for new stripes.
  public var policies: StoragePolicies {
    get { policyState.withLock { $0.policies } }
    set {
      policyState.withLock { if exchange(&$0.policies, with: newValue) != newValue { $0.policyChanges += 1 } }
      logCopies?.follow(newValue)
    }
  }
}
