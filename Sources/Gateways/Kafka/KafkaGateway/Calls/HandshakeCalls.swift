import Core
import EventLog
import KafkaProtocol
import Observability
import Runtime

/// The calls with which a client begins a connection.
extension KafkaBroker {
  func apiVersions(_ request: ApiVersionsRequest, _ context: CallContext) -> ApiVersionsResponse {
    guard context.version < 3 || request.hasValidSoftware else {
      return ApiVersionsResponse { $0.errorCode = .invalidRequest }
    }
    if !request.clientSoftwareName.isEmpty {
      context.session.software = "\(request.clientSoftwareName) \(request.clientSoftwareVersion)"
    }
    return ApiVersionsResponse {
      $0.calls = OfferedCalls.all.ranges
      // Clients use version 2 of the transaction protocol only if it is a finalized feature.
      let name = "transaction.version"
      $0.supportedFeatures = [
        ApiVersionsResponse.SupportedFeature {
          $0.name = name
          $0.minVersion = 1
          $0.maxVersion = 2
        }
      ]
      $0.finalizedFeatures = [
        ApiVersionsResponse.FinalizedFeature {
          $0.name = name
          $0.minVersionLevel = 2
          $0.maxVersionLevel = 2
        }
      ]
      $0.finalizedFeaturesEpoch = 1
    }
  }

  func saslHandshake(_ request: SaslHandshakeRequest, _ context: CallContext) -> SaslHandshakeResponse {
    let offered = context.session.authentication.mechanisms
    let mechanism = offered.first { $0.rawValue == request.mechanism }
    context.session.authentication.exchange = mechanism.map { .begins($0) }
    return SaslHandshakeResponse {
      $0.errorCode = mechanism == nil ? .unsupportedSASLMechanism : .none
      $0.mechanisms = offered.map(\.rawValue)
    }
  }

  func saslAuthenticate(
    _ request: SaslAuthenticateRequest, _ context: CallContext
  ) async -> SaslAuthenticateResponse {
    let session = context.session
    guard let exchange = session.authentication.exchange else {
      return SaslAuthenticateResponse {
        $0.errorCode = .illegalSASLState
        $0.errorMessage = "SaslHandshake must come first"
      }
    }
    session.authentication.exchange = nil
    guard let (next, reply) = await authenticator.step(exchange, request.authBytes), session.accepts(next)
    else {
      session.authentication.hasFailed = true
      logger.info(
        "Kafka client refused", ["address": .string(session.host), "client": .string(session.clientID)])
      return SaslAuthenticateResponse {
        $0.errorCode = .saslAuthenticationFailed
        $0.errorMessage = "authentication failed: unknown user, wrong password or invalid token"
      }
    }
    var lifetime: Int64 = 0
    if case .succeeded(let rights, let expires) = next {
      session.authentication.expires = expires
      if let expires {
        lifetime = max(1, Int64(clamping: Int128(expires) * 1000 - Int128(time.wall.milliseconds)))
      }
      session.authentication.rights = rights
      session.authentication.user = rights.name
      session.authentication.isComplete = rights.allows(.describe, on: .cluster)
    } else {
      session.authentication.exchange = next
    }
    return SaslAuthenticateResponse {
      $0.authBytes = ByteBuffer(reply)
      $0.sessionLifetimeMs = lifetime
    }
  }

  func describeCluster(
    _ request: DescribeClusterRequest, _ context: CallContext
  ) async -> DescribeClusterResponse {
    let brokers = await confirmedBrokers(context)
    return DescribeClusterResponse {
      $0.clusterID = clusterID ?? ""
      $0.controllerID = brokers.leader?.id ?? -1
      $0.brokers = brokers.endpoints.map { id, address in
        DescribeClusterResponse.Broker {
          $0.brokerID = id
          $0.host = address.host
          $0.port = Int32(address.port)
        }
      }
      if request.includeClusterAuthorizedOperations {
        $0.clusterAuthorizedOperations = ACLOperation.bits(ofCluster: context.rights)
      }
    }
  }

  /// Consoles for Kafka call this once and then show no access control. Principals are managed on the node.
  func describeACLs(_ request: DescribeAclsRequest, _ context: CallContext) -> DescribeAclsResponse {
    DescribeAclsResponse {
      $0.errorCode = .securityDisabled
      $0.errorMessage = "access is managed on the node, with `varve access` and under access.tokens"
    }
  }

  /// Every node has every partition, so there is nothing to reassign.
  func listPartitionReassignments(
    _ request: ListPartitionReassignmentsRequest, _ context: CallContext
  ) -> ListPartitionReassignmentsResponse {
    ListPartitionReassignmentsResponse()
  }
}

extension ApiVersionsRequest {
  /// Names and versions of client libraries consist of letters, digits, dots and dashes.
  fileprivate var hasValidSoftware: Bool {
    [clientSoftwareName, clientSoftwareVersion].allSatisfy { text in
      let bytes = text.utf8
      let areAllowed = bytes.allSatisfy {
        $0.isLetterOrDigit || $0 == UInt8(ascii: ".") || $0 == UInt8(ascii: "-")
      }
      return areAllowed && (bytes.first?.isLetterOrDigit ?? false) && (bytes.last?.isLetterOrDigit ?? false)
    }
  }
}

extension UInt8 {
  fileprivate var isLetterOrDigit: Bool {
    switch self {
    case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
      UInt8(ascii: "0")...UInt8(ascii: "9"):
      true
    default: false
    }
  }
}

extension ClientSession {
  /// A connection that authenticates again must stay with its user.
  fileprivate func accepts(_ next: SASLExchange) -> Bool {
    guard case .succeeded(let rights, _) = next, let user = authentication.user else { return true }
    return rights.name == user
  }
}
