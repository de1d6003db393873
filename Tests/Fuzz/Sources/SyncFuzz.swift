// The sync protocol: frames and credentials. Only credentials that the target itself has issued may be accepted.

import Core
import Crypto
import HTTP
import Identity
import Protobuf
import Sync
import SyncGateway
import SyncProtocol

/// Frames: a message that is read is written as one that reads as the same.
let syncFrameFuzz = FuzzTarget(name: "sync-frame") { bytes in
  let message = ByteBuffer(copying: bytes)
  _ = try? AuthenticationNotification.token(in: message)
  guard let frame = try? Frame(decoding: message) else { return }
  switch frame {
  case .request(_, let method, let parameters):
    if let call = try? ClientCall(method: method, parameters: parameters) { check(call) }
    _ = try? PeerCall(method: method, parameters: parameters)
  case .response(let response):
    if let result = try? response.result(of: SubscribeCall.self) { survives(result) }
    if let result = try? response.result(of: PushCall.self) { survives(result) }
  case .notification(let method, let parameters):
    _ = ClientNotification(method: method, parameters: parameters)
    switch PeerNotification(method: method, parameters: parameters) {
    case .records(let notice): survives(notice)
    case .files(let notice): survives(notice)
    default: break
    }
  case .chunk(_, _, let data?):
    if let begin = try? PullBegin(decoding: data) { survives(begin) }
    if let record = try? PulledRecord(decoding: data) { survives(record) }
    if let file = try? PulledFile(decoding: data) { survives(file) }
  case .keepalive, .unknown, .chunk: break
  }
}

private func check(_ call: ClientCall) {
  switch call {
  case .subscribe(let call): survives(call)
  case .push(let call):
    survives(call)
    _ = try? call.recordIDs()
  case .pull(let call): survives(call)
  case .refreshToken(let call): survives(call)
  case .createSpace(let call):
    survives(call)
    _ = try? call.checked()
  case .appendMember(let call):
    survives(call)
    _ = try? call.check()
  case .listMembers(let call): survives(call)
  case .revoke(let call): survives(call)
  case .createInvitation(let call):
    survives(call)
    _ = try? call.check()
  case .listInvitations(let call): survives(call)
  case .getInvitation(let call): survives(call)
  case .deleteInvitation(let call): survives(call)
  case .beginEpoch(let call): survives(call)
  case .completeEpoch(let call): survives(call)
  case .putKeyShares(let call): survives(call)
  case .getKeyShare(let call): survives(call)
  case .listRecordKeys(let call): survives(call)
  case .rewrapRecordKeys(let call):
    survives(call)
    _ = try? call.checkedKeys()
  case .listFileKeys(let call): survives(call)
  case .rewrapFileKeys(let call): survives(call)
  }
}

private func survives<Message: SyncMessage>(_ message: Message) {
  var item = ByteBuffer()
  message.append(to: &item)
  law((try? Message(decoding: item)) == message, "\(Message.self) changed by being written")
}

/// Access tokens: nobody gets in with one that the issuer did not sign.
let accessTokenFuzz = FuzzTarget(name: "access-token") { bytes in
  let text = String(decoding: bytes, as: UTF8.self)
  guard let token = try? AccessToken(parsing: text) else { return }
  let policy = AccessPolicy(issuers: [TrustedIssuer(url: "https://accounts.example.com")])
  _ = try? policy.issuer(of: token)
  let identity = try? policy.identity(in: token, key: .p256(stranger), now: 1_700_000_000)
  law(identity == nil, "a token was taken that nobody signed")
}

/// Trial accounts, by the query of a login and by their file: browsers are sent to this machine only, and a file that is read is
/// written as one that reads as the same.
let trialAccountsFuzz = FuzzTarget(name: "trial-accounts") { bytes in
  if let query = try? HTTPQuery(bytes, limit: 32) {
    do {
      law(LoopbackURL(try AuthorizationRequest(query).callback.url) != nil, "a code goes to another machine")
    } catch AuthorizationRequest.Refusal.redirected(let url) {
      law(LoopbackURL(url) != nil, "an error goes to another machine")
    } catch {
      // Shown on a page.
    }
  }
  if let accounts = try? TrialAccounts(parsing: bytes.bytes) {
    let copy = try? TrialAccounts(parsing: accounts.document.readable)
    law(copy?.users == accounts.users, "the users changed by being written")
  }
}

/// UCANs: the one that is known to give access does, and no other.
let ucanFuzz = FuzzTarget(name: "ucan") { bytes in
  let text = String(decoding: bytes, as: UTF8.self)
  if let found = try? UCANRevocations.identifiers(in: text) {
    law((1...2 * UCANRevocations.tokensMaximum).contains(found.count), "\(found.count) ids were found")
  }
  var memory = UCANCache()
  guard let token = try? UCAN(parsing: text, cache: &memory), let audience = token.audience else { return }
  let request = UCANRequest(
    audience: audience, space: SpaceID(.zero), permission: .read, rootKey: stranger.compressed)
  law(
    (try? request.check(text, now: 1_700_000_000, cache: &memory)) == nil,
    "a chain was taken that does not begin with the key")
}

/// A key that signed nothing.
private let stranger: P256.PublicKey = {
  guard let key = try? P256.PrivateKey() else { preconditionFailure("no key can be made") }
  return key.publicKey
}()

/// Names of keys: a key has one.
let didKeyFuzz = FuzzTarget(name: "did-key") { bytes in
  let text = String(decoding: bytes, as: UTF8.self)
  guard let key = try? DIDKey(parsing: text) else { return }
  law(key.description == text, "a key has two names")
}

/// Addresses of other servers, which clients name: each leads to the host that it is known by, and is read again as it is written.
let peerAddressFuzz = FuzzTarget(name: "peer-address") { bytes in
  guard let address = PeerAddress(String(decoding: bytes, as: UTF8.self)) else { return }
  law(PeerAddress(address.url)?.url == address.url, "an address changed by being written")
  law(address.url.utf8.allSatisfy { $0 > 0x20 && $0 < 0x7f }, "a request could be split")
}

/// HTTP signatures, the two fields on a line each: what is read says what it covers, and nothing that was made up
/// verifies. The ids of keys say whose they are, or nothing.
let httpSignatureFuzz = FuzzTarget(name: "http-signature") { bytes in
  let lines = String(decoding: bytes, as: UTF8.self).split(separator: "\n", maxSplits: 1)
  guard let first = lines.first else { return }
  if let input = try? SignatureInput(parsing: String(first)) {
    law((try? SignatureInput(parsing: input.field)) == input, "a field changed by being written")
    if let domain = input.keyID.domain { law(!domain.name.isEmpty, "a domain without a name") }
    _ = input.keyID.location
  }
  let fields = ["signature-input": String(first), "signature": String(lines.last ?? "")]
  let request = SignedRequest(method: "GET", host: "sync.example.com", path: "/", fields: fields)
  let checked = try? HTTPSignature.check(request, now: 1_700_000_000) { _ in signer }
  law(checked == nil, "a signature was taken that nobody made")
  _ = PeerDomain(canonicalizing: String(first))
}

/// A key that signed nothing.
private let signer: Ed25519.PublicKey? = (try? Ed25519.PrivateKey())?.publicKey
