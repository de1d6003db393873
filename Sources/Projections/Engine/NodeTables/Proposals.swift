import ClusterCalls
package import Core
import EventLog
package import Features
import LibP2P
import Observability
package import Projections
import Protobuf

/// The forwarding of a domain's commands to the node that decides them: the leader of the cluster, or the
/// leader of their partition.
package struct Proposals<Decider: Domain>: Sendable
where Decider.Command: Codable, Decider.DomainError: Codable {
  private typealias Outcome = ProposalOutcome<Decider.DomainError>
  private typealias Failure = CommandError<Decider.DomainError>
  private typealias Accepted = AcceptedCommand<Decider.Reply>

  private let forwarding: PeerMethod<Proposal<Decider.Command>, Outcome>

  /// Registers the method between nodes. Call it in the `init` of the feature that opens the domain.
  package init(of domain: String, _ context: NodeContext) {
    forwarding = PeerMethod("propose/\(domain)", context.calls)
  }

  /// Lets clients use the domain on this node, whether or not it leads.
  ///
  /// - Parameter lacksDatabase: returns true while this node could not decide the commands of a partition that it leads.
  package func connect(
    _ service: DomainService<Decider>, _ scope: FeatureScope,
    lacksDatabase: @escaping @Sendable () -> Bool = { false }
  ) async throws {
    let isSpread = service.isSpread
    try await forwarding.start(scope, onFollowers: isSpread) { proposal, _ in
      // Declining lets the leader of the cluster take the command at once, instead of after a timeout.
      if !forwarding.isLeading && lacksDatabase() { return nil }
      let provenance = Provenance.current.by(proposal.provenance.actor)
      return try await provenance.bind { try await execute(proposal, in: service) }
    }
    let domain = service.domain
    let count = service.positions.count
    service.serveOnFollowers { command, id in
      let partition = domain.partition(of: command, among: count)
      let follower = isSpread ? forwarding.follower(owning: partition, in: domain.name.text) : nil
      if follower == nil && forwarding.isLeading { return nil }
      let provenance = ProposalProvenance(actor: Provenance.current.actor)
      return await send(Proposal(command: command, id: id, provenance: provenance), preferring: follower)
    }
  }

  private func execute(_ proposal: Proposal<Decider.Command>, in service: DomainService<Decider>)
    async throws -> Outcome?
  {
    let accepted: Accepted
    do throws(Failure) {
      accepted = try await service.execute(proposal.command, id: proposal.id)
    } catch {
      switch error {
      case .refused(let refusal): return .refused(refusal)
      case .overloaded(let ofKey, let maximum): return .overloaded(ofKey: ofKey, maximum: maximum)
      case .tooLarge(let bytes, let maximum): return .tooLarge(bytes: bytes, maximum: maximum)
      case .badIdentifier(let bytes, let maximum): return .badIdentifier(bytes: bytes, maximum: maximum)
      case .unavailable(.closed, isCertain: true), .unavailable(.log(.notLeader), isCertain: true): return nil
      // Declining lets the leader of the cluster take the command in place of the partition's leader.
      case .unavailable(_, isCertain: true) where !forwarding.isLeading: return nil
      // Throwing makes the caller retry with the next leader, which knows whether a command with this id was
      // executed.
      case .unavailable(_, isCertain: false) where proposal.id != nil: throw error
      case .unavailable(let cause, let isCertain):
        return .unavailable(reason: "\(cause)", isCertain: isCertain)
      }
    }
    return .accepted(
      reply: try accepted.reply.serializedBytes(), position: accepted.position.description,
      isRepeated: accepted.isRepeated)
  }

  private func send(_ proposal: Proposal<Decider.Command>, preferring follower: PeerID?) async -> Result<
    Accepted, Failure
  > {
    func unavailable(_ reason: String, isCertain: Bool) -> Result<Accepted, Failure> {
      .failure(.unavailable(.log(.remote(reason)), isCertain: isCertain))
    }
    let sent: PeerMethod<Proposal<Decider.Command>, Outcome>.Outcome
    do throws(CallError) {
      sent = try await forwarding.callLeader(proposal, isRepeatable: proposal.id != nil, preferring: follower)
    } catch {
      return unavailable(error.reason, isCertain: error.isCertain)
    }
    switch sent.response {
    case .accepted(let reply, let position, let isRepeated):
      guard let reply = try? Decider.Reply(serializedBytes: reply), let position = ConsistencyToken(position)
      else { return unavailable("the reply of the cluster's leader is malformed", isCertain: false) }
      return .success(AcceptedCommand(reply: reply, position: position, isRepeated: isRepeated))
    case .refused(let refusal): return .failure(.refused(refusal))
    // The leader has not looked for the id, so it cannot tell what became of the earlier attempt.
    case .overloaded where sent.isRepetition:
      return unavailable("the leader of the cluster is overloaded", isCertain: false)
    case .overloaded(let ofKey, let maximum): return .failure(.overloaded(ofKey: ofKey, maximum: maximum))
    case .tooLarge(let bytes, let maximum): return .failure(.tooLarge(bytes: bytes, maximum: maximum))
    case .badIdentifier(let bytes, let maximum):
      return .failure(.badIdentifier(bytes: bytes, maximum: maximum))
    case .unavailable(let reason, let isCertain):
      return unavailable(
        "on the leader of the cluster: \(reason)", isCertain: isCertain && !sent.isRepetition)
    }
  }
}

package struct Proposal<Command: Codable & Sendable>: Codable, Sendable {
  let command: Command
  let id: ByteBuffer?
  let provenance: ProposalProvenance
}

/// The part of a command's provenance that the envelope of a call lacks.
struct ProposalProvenance: Codable, Sendable {
  let actor: String?
}

/// The wire form of an `AcceptedCommand` or a `CommandError`. Failures of the leader's engine become text,
/// since only an operator can act on them.
package enum ProposalOutcome<Refusal: Codable & Sendable>: Codable, Sendable {
  case accepted(reply: ByteBuffer, position: String, isRepeated: Bool)
  case refused(Refusal)
  case overloaded(ofKey: Bool, maximum: Int)
  case tooLarge(bytes: Int, maximum: Int)
  case badIdentifier(bytes: Int, maximum: Int)
  case unavailable(reason: String, isCertain: Bool)
}
