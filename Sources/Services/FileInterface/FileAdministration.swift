public import Core
public import Namespace
public import Runtime
public import Topology

/// The operations of the API beyond `FileOperations`: files as a whole, storage policies, and the state of the cluster.
public protocol FileAdministration: Sendable {
  func inode(of fileID: UUID) async throws(FileOperationError) -> InodeNumber
  /// Returns files whose paths begin with `prefix`, in the order of their paths, without regard to
  /// permissions.
  ///
  /// - Parameter path: the last path of the previous page, or nil for the first page.
  func files(withPrefix prefix: String, after path: ByteBuffer?, maximum: Int)
    async throws(FileOperationError) -> [FileSummary]
  /// Removes all names of a file.
  func remove(_ inode: InodeNumber, as caller: Caller) async throws(FileOperationError)
  /// Removes a closed file so that it cannot be restored.
  func discard(_ inode: InodeNumber) async throws(FileOperationError)
  /// Returns the files whose upload has not ended.
  func uploads() async throws(FileOperationError) -> [InodeNumber]
  /// True if the caller may search all directories on a path to an inode.
  func isReachable(_ inode: InodeNumber, by caller: Caller) async throws(FileOperationError) -> Bool

  // MARK: Durability

  /// A mark that covers all committed changes, or nil if there is no log.
  var mark: LogMark? { get }
  /// True if all changes before the mark of an earlier run are in the log, and have been synced since.
  func isDurable(_ mark: LogMark) async throws(FileOperationError) -> Bool
  /// True if no failure takes back a change that has returned. Only then is it of use to `record` requests.
  var keepsEveryCommit: Bool { get }
  /// Runs a client's request. Its first change of names or attributes is committed together with `id`.
  func record<Output>(
    request id: UUID, _ body: () async throws(FileOperationError) -> Output
  ) async throws(FileOperationError) -> Output
  /// Returns the outcome of a request that was passed to `record` on any node. Waits if the request is still
  /// running.
  func outcome(ofRequest id: UUID, sentAfter time: Timestamp) async throws(FileOperationError)
    -> RequestOutcome

  // MARK: Locks

  /// Throws if another node of a cluster may have taken over the sessions and locks.
  func confirmLeadership() async throws(FileOperationError)
  /// Records that a client is about to hold locks, so that it can reclaim them after a restart of the node.
  func addLockHolder(_ client: UUID) async throws(FileOperationError)
  func update(_ change: LockHolderChange, ofLockHolder client: UUID) async

  // MARK: Stripes

  func stripe(_ index: UInt64, of fileID: UUID) async throws(FileOperationError) -> FileStripeContent
  /// Replaces the content of a stripe. The last stripe of a file may grow up to the full stripe size.
  ///
  /// - Parameter generation: the generation that the file must have, or the call fails with EAGAIN. Nil
  ///   accepts any generation.
  func writeStripe(_ index: UInt64, of fileID: UUID, _ content: ByteBuffer, expecting generation: UInt64?)
    async throws(FileOperationError) -> FileStripeContent

  // MARK: Cluster

  /// The policy that applies to a directory.
  func policy(of path: ScopePath) async throws(FileOperationError) -> EffectivePolicy
  /// Sets the policy of a directory; nil removes it.
  func setPolicy(_ coding: ErasureCoding?, of path: ScopePath) async throws(FileOperationError)
  func clusterStatus() async throws(FileOperationError) -> FileClusterStatus
  /// Returns the reasons why files are less safe than their policies demand, or cannot be stored.
  func problems() async -> [String]
  /// Nodes that serve the API, with host and port.
  func nodes() async throws(FileOperationError) -> [FileServiceNode]
}

/// The reason why the node need no longer wait for a client to reclaim its locks.
public enum LockHolderChange: Sendable {
  case reclaimed
  /// The client has replaced its session. It loses its locks, unless its grace period is still running.
  case replaced
  case gone
}

/// The content of a stripe, without parity.
public struct FileStripeContent: Hashable, Sendable {
  /// The generation of the file.
  public var generation: UInt64
  /// Empty in the result of a write.
  public var content: ByteBuffer
  /// The size of the file's full stripes.
  public var stripeBytes: Int

  public init(generation: UInt64, content: ByteBuffer, stripeBytes: Int) {
    self.generation = generation
    self.content = content
    self.stripeBytes = stripeBytes
  }
}

public struct FileClusterStatus: Sendable {
  public struct Node: Sendable {
    public var node: ClusterNode
    public var disks: [ClusterDisk]
    /// The node's identity in connections between nodes, or an empty string if it has none.
    public var peerID = ""
    public var lastSeen: Timestamp
    public var roundTrip = Duration.zero
    /// The offset up to which the node has applied events.
    public var applied: UInt64

    public init(_ node: ClusterNode, disks: [ClusterDisk], lastSeen: Timestamp, applied: UInt64) {
      self.node = node
      self.disks = disks
      self.lastSeen = lastSeen
      self.applied = applied
    }
  }

  public var term: UInt64
  public var leader: NodeID?
  public var nodes: [Node]
  public var redundancy: FileRedundancy
  public var progress: RepairProgress?
  /// Stripes in which reads have found damage, and that wait for repair.
  public var repairBacklog: UInt64

  public init(
    term: UInt64, leader: NodeID?, nodes: [Node], redundancy: FileRedundancy, progress: RepairProgress? = nil,
    repairBacklog: UInt64
  ) {
    self.term = term
    self.leader = leader
    self.nodes = nodes
    self.redundancy = redundancy
    self.progress = progress
    self.repairBacklog = repairBacklog
  }
}

/// A node to which clients can connect.
public struct FileServiceNode: Hashable, Sendable {
  public var id: NodeID
  /// Host and port, in order of preference.
  public var addresses: [String]

  public init(id: NodeID, addresses: [String]) {
    self.id = id
    self.addresses = addresses
  }
}

/// The outcome of a request whose response was lost.
public enum RequestOutcome: Equatable, Sendable {
  /// The request was executed. The value is the inode whose attributes were in the response, if any.
  case executed(InodeNumber)
  case notExecuted
  case unknown
}
