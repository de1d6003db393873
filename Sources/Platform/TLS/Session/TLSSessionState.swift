import COpenSSL
import Core
import Crypto
import Glibc
import Runtime

/// The part of a session that OpenSSL's callbacks read and write. It lives outside the session, at an address
/// that does not change.
struct TLSSessionState {
  /// Received ciphertext that OpenSSL has not read yet.
  var incoming = ByteBuffer()
  /// Ciphertext that is to be sent.
  var outgoing = ByteBuffer()
  /// The last alert that was sent or received.
  var alert: TLSAlert?
  /// The refused certificate's subject, and the reason.
  var refusedCertificate: (subject: String, reason: String)?
  /// The identity of the pre-shared key in use.
  var identity: String?
  var keyDigest: Digest<SHA256>?
  /// An identity without a known key.
  var unknownIdentity: String?
  /// The host under which a client caches the session for resumption; nil when it does not.
  var resumptionName: String?

  /// The state of an OpenSSL session.
  static func of(_ ssl: OpaquePointer?) -> UnsafeMutablePointer<TLSSessionState> {
    guard let pointer = SSL_get_ex_data(ssl, 0) else { preconditionFailure("a session without its state") }
    return pointer.assumingMemoryBound(to: TLSSessionState.self)
  }

  fileprivate static func of(bio: OpaquePointer?) -> UnsafeMutablePointer<TLSSessionState> {
    guard let pointer = BIO_get_data(bio) else { preconditionFailure("a BIO without its state") }
    return pointer.assumingMemoryBound(to: TLSSessionState.self)
  }
}

/// The BIO through which OpenSSL reads and writes ciphertext: a session's buffers.
///
/// `@unchecked Sendable`: created once, never changed.
final class TLSMemoryBIO: @unchecked Sendable {
  private static let shared = TLSMemoryBIO()
  private let method: OpaquePointer

  private init() {
    guard let method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "varve buffers") else {
      preconditionFailure("out of memory for OpenSSL")
    }
    self.method = method
    let isSet =
      BIO_meth_set_create(method, createBIO) & BIO_meth_set_ctrl(method, controlBIO)
      & BIO_meth_set_read_ex(method, readCiphertext) & BIO_meth_set_write_ex(method, writeCiphertext)
    precondition(isSet == 1, "OpenSSL takes its callbacks")
  }

  static func make(_ state: UnsafeMutablePointer<TLSSessionState>) -> OpaquePointer {
    guard let bio = BIO_new(shared.method) else { preconditionFailure("out of memory for OpenSSL") }
    BIO_set_data(bio, state)
    return bio
  }
}

private func createBIO(_ bio: OpaquePointer?) -> Int32 {
  BIO_set_init(bio, 1)
  return 1
}

private func controlBIO(
  _ bio: OpaquePointer?, _ command: Int32, _ number: Int, _ pointer: UnsafeMutableRawPointer?
) -> Int {
  // Writes go to the buffer, so there is nothing to flush. Other commands are not supported.
  command == BIO_CTRL_FLUSH ? 1 : 0
}

private func readCiphertext(
  _ bio: OpaquePointer?, _ target: UnsafeMutablePointer<CChar>?, _ capacity: Int,
  _ count: UnsafeMutablePointer<Int>?
) -> Int32 {
  let state = TLSSessionState.of(bio: bio)
  BIO_clear_flags(bio, BIO_FLAGS_READ | BIO_FLAGS_SHOULD_RETRY)
  let length = min(capacity, state.pointee.incoming.count)
  guard length > 0, let target else {
    BIO_set_flags(bio, BIO_FLAGS_READ | BIO_FLAGS_SHOULD_RETRY)
    return 0
  }
  state.pointee.incoming.withReadableBytes { bytes in
    if let source = bytes.baseAddress { memcpy(target, source, length) }
  }
  state.pointee.incoming.consume(length)
  count?.pointee = length
  return 1
}

private func writeCiphertext(
  _ bio: OpaquePointer?, _ source: UnsafePointer<CChar>?, _ capacity: Int, _ count: UnsafeMutablePointer<Int>?
) -> Int32 {
  TLSSessionState.of(bio: bio).pointee.outgoing.append(UnsafeRawBufferPointer(start: source, count: capacity))
  count?.pointee = capacity
  return 1
}

/// Records alerts that are sent and received.
func recordAlert(_ ssl: OpaquePointer?, _ event: Int32, _ value: Int32) {
  guard event & SSL_CB_ALERT != 0 else { return }
  let code = UInt8(truncatingIfNeeded: value)
  // close_notify and user_canceled are no errors.
  if code == SSL_AD_CLOSE_NOTIFY || code == SSL_AD_USER_CANCELLED { return }
  TLSSessionState.of(ssl).pointee.alert = TLSAlert(code: code, isFromPeer: event & SSL_CB_READ != 0)
}

/// Records the refused certificate, which the OpenSSL session does not keep.
func recordRefusal(_ accepted: Int32, _ store: OpaquePointer?) -> Int32 {
  if accepted == 1 { return 1 }
  guard let ssl = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx()) else { return 0 }
  let state = TLSSessionState.of(OpaquePointer(ssl))
  if state.pointee.refusedCertificate == nil {
    let reason = String(cString: X509_verify_cert_error_string(Int(X509_STORE_CTX_get_error(store))))
    let subject = X509_STORE_CTX_get_current_cert(store).map { TLSCertificate.subject(of: $0) }
    state.pointee.refusedCertificate = (subject ?? "", reason)
  }
  return 0
}
