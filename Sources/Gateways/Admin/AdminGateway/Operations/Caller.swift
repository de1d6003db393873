import CommandLine
import Crypto
public import EventLog

/// The right that an operation needs.
public enum OperationRight: String, Sendable {
  /// See names, settings and numbers. The permission `observe` grants it.
  case describe
  /// Read records.
  case read
  case append
  /// Report the volumes of a volume server.
  case report
  case manage
  /// Read or replace the private data of a domain, as the reserved topics have it.
  case node
  /// Only through the socket in the data directory, because the operation reveals secrets or takes paths of the node's machine.
  case owner

  /// Nil if no permission is enough.
  var permission: LogAccess.Permission? {
    logOperation?.permission ?? LogAccess.Permission(rawValue: rawValue)
  }

  fileprivate var logOperation: LogOperation? {
    switch self {
    case .describe: .describe
    case .read: .read
    case .append: .append
    case .manage: .manage
    case .report, .node, .owner: nil
    }
  }
}

/// A sign-in to the console, which may end while its principal still exists.
public protocol CallerSession: Sendable {
  var hasEnded: Bool { get }
  /// The principal or the user whom limits apply to. The guests of a principal count for it. Nil for the owner.
  var account: String? { get }
}

/// The client of an operation.
public struct Caller: Sendable {
  /// Nil for the owner of the data directory, who may do everything.
  public let rights: LogAccess.Rights?
  /// An IP address, `socket`, or `command` for a command that has found no running node.
  public let address: String
  /// Nil unless the caller uses the console.
  public let session: (any CallerSession)?

  public init(_ rights: LogAccess.Rights?, address: String, session: (any CallerSession)? = nil) {
    self.session = session
    self.rights = rights
    self.address = address
  }

  public static func owner(at address: String) -> Caller { Caller(nil, address: address) }

  public var name: String { rights.map { $0.name ?? "" } ?? OperationRight.owner.rawValue }

  public var isRevoked: Bool { rights?.isRevoked == true || session?.hasEnded == true }

  /// Distinguishes principals. The name is not enough, since another principal can have it after a revocation.
  var identity: [String] {
    guard let principal = rights?.principal else { return [name] }
    return [name, principal.digest?.description ?? "", principal.subject ?? "", permissionName]
      + (principal.topics ?? ["*"])
  }

  var account: String? { if let session { session.account } else { rights == nil ? nil : name } }

  /// True if the caller may take one more of `maximum` places. A principal may only while it holds fewer than are free, so that it
  /// cannot lock the others out.
  public func hasShare(of maximum: Int, heldBy holders: [Caller]) -> Bool {
    let held = account.map { account in holders.count { $0.account == account } } ?? 0
    return held < maximum - holders.count
  }

  /// The caller's permission, for the audit.
  public var permissionName: String {
    rights.map { ($0.principal?.permission ?? .none).rawValue } ?? OperationRight.owner.rawValue
  }

  public func allows(_ operation: LogOperation, on resource: LogResource) -> Bool {
    rights?.allows(operation, on: resource) ?? true
  }

  /// True if the caller may see the private data of domains.
  public var seesPrivateData: Bool {
    guard let rights else { return true }
    return rights.principal.map { $0.permission == .node && $0.isOperator } ?? false
  }

  /// Throws the reason if the caller may not do this.
  public func require(_ operation: LogOperation, on resource: LogResource) throws {
    if let denial = rights?.denial(of: operation, on: resource) {
      throw CommandFailure(denial.reason == .ownersUnknown ? .temporary : .permission, "\(denial)")
    }
  }

  public func allows(_ route: OperationRoute, topic: String?) -> Bool {
    // The error is only the reason for the refusal.
    (try? requireRight(to: route, topic: topic)) != nil
  }

  /// Throws the reason if the caller may not use a route.
  ///
  /// - Parameter topic: the request's member `topic`.
  func requireRight(to route: OperationRoute, topic: String?) throws {
    guard let rights else { return }
    // A request can outlast its session, if its body arrives slowly.
    if session?.hasEnded == true {
      throw CommandFailure(
        .permission, "the session has ended", hint: "sign in again", reason: "unauthenticated")
    }
    guard let needed = route.right.permission else {
      throw CommandFailure(
        .permission, "\(route.name) is not available over the network",
        hint: "run it on the node's machine, with --data instead of --node")
    }
    if route.scope == .topic, let topic, let operation = route.right.logOperation {
      // No client may change a reserved topic, but those who may check the whole log may also check this part of it.
      let isCheck = route.right == .manage && route.audit == .never
      guard isCheck, rights.denial(of: operation, on: .topic(topic))?.reason == .reserved else {
        return try require(operation, on: .topic(topic))
      }
    }
    guard let principal = rights.principal?.onLog, !rights.isRevoked, principal.permission.includes(needed)
    else {
      throw CommandFailure(.permission, "\(name) lacks the permission \(needed.rawValue) for \(route.name)")
    }
    guard route.scope == .checkedByWork || principal.topics?.contains("*") ?? true else {
      throw CommandFailure(
        .permission, "\(name) is limited to some topics, and \(route.name) concerns the whole node")
    }
  }
}
