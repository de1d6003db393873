package import ClusterCalls
package import GRPC

/// The leader of the cluster, as the gRPC port of a follower reaches it.
package struct ClusterLeader: LogLeader {
  let calls: PeerMethod<ForwardedCall, ForwardedCall.Outcome>
  /// Passes the read barrier, and brings the principals up to date.
  let confirm: @Sendable () async throws -> Void

  package init(
    calls: PeerMethod<ForwardedCall, ForwardedCall.Outcome>,
    confirm: @escaping @Sendable () async throws -> Void
  ) {
    self.calls = calls
    self.confirm = confirm
  }

  package var isThisNode: Bool { calls.isLeading }

  package func catchUp() async throws(GRPCStatus) {
    do { try await confirm() } catch {
      throw GRPCStatus(.unavailable, "\(error)")
    }
  }

  package func send(_ call: ForwardedCall, isRepeatable: Bool) async throws(GRPCStatus)
    -> ForwardedCall.Outcome
  {
    do throws(CallError) {
      return try await calls.callLeader(call, isRepeatable: isRepeatable).response
    } catch {
      throw GRPCStatus(
        .unavailable,
        "\(error.reason); the call \(error.isCertain ? "was not executed" : "may have been executed")")
    }
  }
}
