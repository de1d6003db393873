import Chunks
import Cluster
import Database
import Files
import FilesProtocol
public import Namespace
import Projections

/// The storage policies of directories, which the cluster has by their paths.
extension FileService {
  /// Sets a policy; nil removes it.
  func setPolicy(_ coding: ErasureCoding?, of path: ScopePath) async throws(FileOperationError) {
    guard let cluster else { throw FileOperationError(.notSupported, "there is no cluster") }
    try await cluster.change(coding.map { .setPolicy(path, $0) } ?? .removePolicy(path))
    try await updatePolicies()
  }

  func setPolicy(_ coding: StripeCoding?, ofDirectory inode: InodeNumber) async throws(FileOperationError) {
    guard let path = try await read({ queries throws(DatabaseError) in try await queries.path(of: inode) })
    else {
      throw FileOperationError(.stale)
    }
    let scope: ScopePath
    do throws(InvalidValue) { scope = try ScopePath(path) } catch {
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
      do throws(InvalidStripeCoding) {
        coding = try StripeCoding(
          dataChunks: policy.coding.dataShards, parityChunks: policy.coding.parityShards,
          stripeBytes: policy.coding.stripeBytes)
      } catch {
        throw FileOperationError(.invalid, "the policy of \(policy.path) cannot be used: \(error)")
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

extension DomainService<ClusterDomain> {
  func change(_ command: ClusterCommand) async throws(FileOperationError) {
    do throws(CommandError<ClusterError>) { try await submit(command) } catch .refused(let error) {
      throw FileOperationError(.invalid, "\(error)")
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
  }

  func query<Output: Sendable>(
    _ body: @escaping @Sendable (ClusterQueries) async throws(DatabaseError) -> Output
  ) async throws(FileOperationError) -> Output {
    do throws(QueryError) {
      return try await read { tables throws(DatabaseError) in try await body(ClusterQueries(tables)) }
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
  }
}
