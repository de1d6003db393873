import Core
public import HTTP
public import HTTPClient
import XML

/// An error of an object storage operation.
public enum ObjectStorageError: Error, Sendable {
  /// The service returned an error.
  case refused(String, ServiceErrorResponse)
  /// The request failed without a complete response. The text describes the request.
  case requestFailed(String, HTTPClientError)
  /// The response is malformed. The text describes the request.
  case malformedResponse(String, reason: String)
  /// The stored object differs from what was sent or expected.
  case corrupted(key: String, reason: String)
  case malformedEndpoint(String)
  case malformedName(String)
  /// The key would be the path of another object or bucket.
  case malformedKey(String)
  case tooLarge(bytes: Int, bytesMaximum: Int)
  /// The source or destination of the object's data failed.
  case sourceFailed(any Error)
  /// A source of the `CredentialChain` failed.
  case keyUnavailable(any Error)
  case cancelled

  /// The object or bucket does not exist.
  public var isNotFound: Bool {
    if case .refused(_, let response) = self { return response.status == 404 }
    return false
  }

  /// A conditional request failed because the object exists.
  public var alreadyExists: Bool {
    if case .refused(_, let response) = self {
      return response.status == 412 || response.code == "PreconditionFailed"
    }
    return false
  }
}

extension ObjectStorageError {
  /// True if a retry may succeed.
  var isTransient: Bool {
    switch self {
    case .refused(_, let response): response.isTransient
    case .keyUnavailable: true
    case .requestFailed(_, let error):
      switch error {
      case .cannotConnect, .timedOut, .connectionLost, .connectionClosing, .tooManyStreams, .reset: true
      default: false
      }
    default: false
    }
  }
}

/// The error that a service returned.
public struct ServiceErrorResponse: Hashable, Sendable {
  public var status: HTTPStatus
  /// The S3 error code, such as `NoSuchKey`; empty if missing.
  public var code = ""
  public var message = ""
  /// The request id of the service.
  public var requestID = ""

  public init(status: HTTPStatus) { self.status = status }

  /// Parses an error response. The body may have another format if it comes from a proxy.
  init(_ head: HTTPResponseHead, _ body: ByteBuffer) {
    self.init(status: head.status)
    requestID = head.fields["x-amz-request-id"] ?? ""
    do throws(XMLError) {
      if !body.isEmpty { read(try XMLElement(parsing: body)) }
    } catch {
      // The status is sufficient.
    }
  }

  /// Reads code and message from an XML document.
  mutating func read(_ document: XMLElement) {
    // Some services wrap the error element.
    guard let error = document.name == "Error" ? document : document.all("Error").first else { return }
    code = error["Code"]
    message = error["Message"]
    if requestID.isEmpty { requestID = error["RequestId"] }
  }

  /// True if a retry may succeed.
  var isTransient: Bool {
    switch status.code {
    case 429, 500, 502, 503, 504: true
    default:
      ["RequestTimeout", "SlowDown", "InternalError", "OperationAborted", "ConditionalRequestConflict"]
        .contains(code)
    }
  }

  /// Advice for operators.
  var advice: String? {
    switch code {
    case "SignatureDoesNotMatch": "check the secret key and whether a proxy modifies requests"
    case "InvalidAccessKeyId": "check the access key"
    case "AccessDenied": "check the permissions of the access key"
    case "RequestTimeTooSkewed": "synchronize the system clock"
    case "NoSuchBucket": "create the bucket or check its name"
    case "AuthorizationHeaderMalformed", "PermanentRedirect", "IllegalLocationConstraintException":
      "check the region and the endpoint"
    case "InvalidStorageClass": "check the storage class"
    case "": status.category == 3 ? "check the region and the endpoint" : nil
    default: nil
    }
  }
}

extension ServiceErrorResponse: CustomStringConvertible {
  /// For example `403 Forbidden, AccessDenied: Access Denied (request 17; check the permissions of the access
  /// key)`.
  public var description: String {
    let reason = [code, message].filter { !$0.isEmpty }.joined(separator: ": ")
    let details = [requestID.isEmpty ? nil : "request \(requestID)", advice].compactMap { $0 }
    return "\(status)" + (reason.isEmpty ? "" : ", \(reason)")
      + (details.isEmpty ? "" : " (\(details.joined(separator: "; ")))")
  }
}

extension ObjectStorageError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .refused(let request, let response): "\(request): \(response)"
    case .requestFailed(let request, let cause): "\(request): \(cause)"
    case .malformedResponse(let request, let reason): "\(request): malformed response: \(reason)"
    case .corrupted(let key, let reason): "object \(key) is corrupted: \(reason)"
    case .malformedEndpoint(let text): "\"\(text)\" is not an endpoint URL"
    case .malformedName(let name): "\"\(name)\" is not a bucket name"
    case .malformedKey(let key): "\"\(key)\" is not an object key: it is empty, or has a part . or .."
    case .tooLarge(let bytes, let maximum): "an object of \(bytes) bytes exceeds the limit of \(maximum)"
    case .sourceFailed(let cause): "\(cause)"
    case .keyUnavailable(let cause): "getting an access key failed: \(cause)"
    case .cancelled: "cancelled"
    }
  }
}
