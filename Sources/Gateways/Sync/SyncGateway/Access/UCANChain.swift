public import Crypto
import Identity
public import Sync

/// A request for access to a space, to be granted by a chain of UCANs from the space's root key to the
/// caller.
public struct UCANRequest: Sendable {
  /// The maximum length of the chain.
  public static let depthMaximum = 8

  /// The caller's `did:key`, which has to be the audience of the last UCAN.
  public var audience: String
  public var space: SpaceID
  public var permission: SpacePermission
  /// The root key of the space, compressed.
  public var rootKey: FixedBytes<33>

  public init(audience: String, space: SpaceID, permission: SpacePermission, rootKey: FixedBytes<33>) {
    self.audience = audience
    self.space = space
    self.permission = permission
    self.rootKey = rootKey
  }

  /// Checks that `token` and its proofs grant the request.
  ///
  /// The checks go from `token` towards the root in a fixed order, so that a token always has the same error.
  ///
  /// - Parameters:
  ///   - now: seconds since 1970.
  ///   - isRevoked: looks up a revocation; nil when the caller has checked `UCANRevocations`.
  /// - Returns: the decoded token.
  @discardableResult
  public func check(
    _ token: String, now: Int64, cache: inout UCANCache,
    isRevoked: ((UCANIdentifier) throws -> Bool)? = nil
  ) throws(UCANError) -> UCAN {
    let leaf = try UCAN(parsing: token, cache: &cache)
    guard !audience.isEmpty, leaf.audience == audience else { throw .identityMismatch }
    let resource = "space:\(space)"
    var link = leaf
    // A token contains its proof, so the chain has no cycles and each proof is shorter than its token.
    for _ in 0..<Self.depthMaximum {
      let granted = try check(link, resource, now)
      try Self.checkRevocation(of: link, isRevoked)
      guard link.claims.proofs.count <= 1 else { throw .invalid }
      guard let text = link.claims.proofs.first else {
        guard link.issuerKey == rootKey else { throw .rootMismatch }
        return leaf
      }
      let proof = try UCAN(parsing: text, cache: &cache)
      try Self.check(link, granted, against: proof)
      link = proof
    }
    throw .chainTooDeep
  }

  /// Checks the claims of one token, and returns its permission.
  private func check(_ token: UCAN, _ resource: String, _ now: Int64) throws(UCANError) -> SpacePermission {
    let claims = token.claims
    guard claims.resource == resource else { throw .resourceMismatch }
    guard let granted = SpacePermission(command: claims.command) else { throw .invalid }
    guard granted >= permission else { throw .attenuationViolation }
    guard let expires = claims.expires else { throw .invalid }
    if now > expires { throw .expired }
    if let start = claims.notBefore, now < start { throw .invalid }
    guard !claims.nonce.isEmpty else { throw .invalid }
    return granted
  }

  /// Checks that `proof` allowed the issuer of `token` to delegate the permission.
  private static func check(
    _ token: UCAN, _ granted: SpacePermission, against proof: UCAN
  ) throws(UCANError) {
    guard proof.audience == token.claims.issuer else { throw .identityMismatch }
    // An invalid permission of the proof is reported when the proof itself is checked.
    if let proven = SpacePermission(command: proof.claims.command), proven < granted {
      throw .attenuationViolation
    }
    if let end = token.expires, let proofEnd = proof.expires, end > proofEnd { throw .attenuationViolation }
  }

  private static func checkRevocation(
    of token: UCAN, _ isRevoked: ((UCANIdentifier) throws -> Bool)?
  ) throws(UCANError) {
    guard let isRevoked else { return }
    let found: Bool
    do {
      found = try isRevoked(token.identifier) || token.compact.twinIdentifier.map(isRevoked) == true
    } catch {
      throw .revocationCheckFailed
    }
    if found { throw .revoked }
  }
}

/// A permission in a space. Each includes the lower ones.
public enum SpacePermission: UInt8, Comparable, CaseIterable, Sendable {
  /// Read the space, and set presence.
  case read = 1
  /// Change the contents.
  case write = 2
  /// Manage access.
  case admin = 3

  /// Parses the `cmd` claim of a UCAN.
  public init?(command: String) {
    switch command {
    case "/space/read": self = .read
    case "/space/write": self = .write
    case "/space/admin": self = .admin
    default: return nil
    }
  }

  public static func < (left: SpacePermission, right: SpacePermission) -> Bool {
    left.rawValue < right.rawValue
  }
}

/// The ids of all UCANs that a UCAN depends on: itself, its proofs, their proofs. Revoking one of them
/// revokes it.
public enum UCANRevocations {
  /// The maximum number of tokens in the tree of proofs.
  public static let tokensMaximum = 32

  /// Returns the ids of all tokens that `token` depends on, itself first, each once and followed by the id
  /// of its twin. Signatures are not verified here, but by `UCANRequest.check`.
  public static func identifiers(in token: String) throws(UCANError) -> [UCANIdentifier] {
    var found: [UCANIdentifier] = []
    try walk(token) { identifier throws(UCANError) in found.append(identifier) }
    return found
  }

  /// Checks the tokens one by one with `isRevoked`.
  public static func check(
    _ token: String, isRevoked: (UCANIdentifier) throws -> Bool
  ) throws(UCANError) {
    try walk(token) { identifier throws(UCANError) in
      let found: Bool
      do {
        found = try isRevoked(identifier)
      } catch {
        throw .revocationCheckFailed
      }
      if found { throw .revoked }
    }
  }

  /// Walks the tree of proofs depth first.
  private static func walk(
    _ token: String, _ body: (UCANIdentifier) throws(UCANError) -> Void
  ) throws(UCANError) {
    var seen: Set<UCANIdentifier> = []
    var waiting = [(text: token, depth: 0)]
    while let (text, depth) = waiting.popLast() {
      guard depth < UCANRequest.depthMaximum else { throw .chainTooDeep }
      let identifier = UCANIdentifier(of: text)
      guard seen.insert(identifier).inserted else { continue }
      guard seen.count <= tokensMaximum else { throw .invalid }
      try body(identifier)
      let compact = try UCAN.compact(text)
      if let twin = compact.twinIdentifier { try body(twin) }
      let claims = try UCAN.Claims(compact)
      for proof in claims.proofs.reversed() where !proof.isEmpty { waiting.append((proof, depth + 1)) }
    }
  }
}
