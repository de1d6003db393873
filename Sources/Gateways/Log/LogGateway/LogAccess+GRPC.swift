import EventLog
import GRPC

extension LogRPCService.Configuration {
  /// The rights of the caller.
  func rights(of call: GRPCCall) async throws(GRPCStatus) -> LogAccess.Rights {
    guard let field = call.metadata.text("authorization") else { return access.anonymousRights }
    // The name of the scheme is case-insensitive, the token is not.
    guard field.utf8.count > 7, field.prefix(7).lowercased() == "bearer " else {
      throw GRPCStatus(.unauthenticated, "authorization is not of the form Bearer …")
    }
    let token = String(field.dropFirst(7))
    if let rights = access.rights(ofToken: token) { return rights }
    let rights: LogAccess.Rights?
    do { rights = try await providerRights?(token) } catch { throw GRPCStatus(.unavailable, "\(error)") }
    guard let rights else { throw GRPCStatus(.unauthenticated, "unknown token") }
    return rights
  }
}

/// Refuses clients without any right before their requests take memory.
struct LogAccessInterceptor: GRPCInterceptor {
  let configuration: LogRPCService.Configuration

  func intercept(_ call: GRPCCall) async throws(GRPCStatus) {
    let rights = try await configuration.rights(of: call)
    try rights.check(.describe, on: .cluster)
    call.user = rights.account
  }
}

extension LogAccess.Rights {
  /// Throws unless the caller may perform an operation on a resource.
  func check(_ operation: LogOperation, on resource: LogResource) throws(GRPCStatus) {
    switch resource {
    case .cluster: break
    case .topic(let name), .group(let name), .transactionalID(let name): try checkLengths(of: name)
    case .position(let consumer, let topic): try checkLengths(of: consumer, topic)
    }
    guard let denial = denial(of: operation, on: resource) else { return }
    try checkNotRevoked()
    if name == nil, case .lacks = denial.reason {
      throw GRPCStatus(.unauthenticated, "the call needs a token: authorization: Bearer …")
    }
    throw GRPCStatus(denial.reason == .ownersUnknown ? .unavailable : .permissionDenied, denial.description)
  }

  /// The positions that the caller may see. Throws if that cannot be told now, because a consumer whose position is missing starts again.
  func visible(_ positions: [ConsumerPosition]) throws(GRPCStatus) -> [ConsumerPosition] {
    let denials = positions.map { denial(of: .describe, on: $0.resource) }
    for case let denial? in denials where denial.reason == .ownersUnknown {
      throw GRPCStatus(.unavailable, denial.description)
    }
    return zip(positions, denials).filter { $1 == nil }.map(\.0)
  }

  /// For streams, which outlast the check at their beginning.
  func checkNotRevoked() throws(GRPCStatus) {
    if isRevoked {
      throw GRPCStatus(.unauthenticated, "the token has been revoked or changed, or has expired")
    }
  }
}

/// Refuses names that no topic or consumer can have, before they are hashed, compared or repeated in a message.
func checkLengths(of names: String...) throws(GRPCStatus) {
  for name in names where name.utf8.count > TopicName.bytesMaximum {
    throw GRPCStatus(
      .invalidArgument, "a name has \(name.utf8.count) bytes; the limit is \(TopicName.bytesMaximum)")
  }
}
