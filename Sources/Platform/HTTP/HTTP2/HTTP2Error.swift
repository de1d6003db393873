/// The reason for which this side ended a connection.
public enum HTTP2ConnectionError: Error, Hashable, Sendable {
  /// The rate or size limit that the peer exceeded.
  public enum Flood: String, Hashable, Sendable, CaseIterable {
    /// Stream resets (CVE-2023-44487).
    case resets = "reset_flood"
    case pings = "ping_flood"
    case settings = "settings_flood"
    /// Empty DATA frames.
    case emptyData = "empty_data_flood"
    case windowUpdates = "window_update_flood"
    /// PRIORITY frames and frames of unknown types.
    case ignoredFrames = "ignored_frames_flood"
    case continuations = "continuation_flood"
    /// Acknowledgements of PING and SETTINGS that pile up because the peer does not read.
    case acknowledgements = "acknowledgement_flood"
    /// The time for a header section.
    case slowHeaders = "slow_headers"
    /// The size of a header section.
    case headers = "header_flood"
  }

  /// A protocol error, with the code sent to the peer.
  case protocolError(HTTP2ErrorCode)
  case flood(Flood)
  /// nghttp2 failed, which is not the peer's fault: it ran out of memory.
  case library(code: Int)

  /// The error code for GOAWAY.
  public var code: HTTP2ErrorCode {
    switch self {
    case .protocolError(let code): code
    case .flood: .enhanceYourCalm
    case .library: .internalError
    }
  }

  /// A low-cardinality label for metrics.
  public var label: String {
    switch self {
    case .protocolError(let code): "http2_" + code.description.lowercased()
    case .flood(let flood): "http2_" + flood.rawValue
    case .library: "http2_library"
    }
  }
}

extension HTTP2ConnectionError: CustomStringConvertible {
  public var description: String {
    if case .library(let code) = self { return "\(label) (\(code))" }
    return label
  }
}

/// An HTTP/2 error code (RFC 9113 section 7).
public struct HTTP2ErrorCode: RawRepresentable, Hashable, Sendable {
  public let rawValue: UInt32

  public init(rawValue: UInt32) { self.rawValue = rawValue }

  public static let noError = HTTP2ErrorCode(rawValue: 0)
  public static let protocolError = HTTP2ErrorCode(rawValue: 1)
  public static let internalError = HTTP2ErrorCode(rawValue: 2)
  public static let flowControlError = HTTP2ErrorCode(rawValue: 3)
  public static let settingsTimeout = HTTP2ErrorCode(rawValue: 4)
  public static let streamClosed = HTTP2ErrorCode(rawValue: 5)
  public static let frameSizeError = HTTP2ErrorCode(rawValue: 6)
  /// The stream was not processed and can be retried.
  public static let refusedStream = HTTP2ErrorCode(rawValue: 7)
  public static let cancel = HTTP2ErrorCode(rawValue: 8)
  public static let compressionError = HTTP2ErrorCode(rawValue: 9)
  public static let enhanceYourCalm = HTTP2ErrorCode(rawValue: 11)
  public static let inadequateSecurity = HTTP2ErrorCode(rawValue: 12)
}

extension HTTP2ErrorCode: CustomStringConvertible {
  public var description: String {
    let names = [
      "NO_ERROR", "PROTOCOL_ERROR", "INTERNAL_ERROR", "FLOW_CONTROL_ERROR", "SETTINGS_TIMEOUT",
      "STREAM_CLOSED", "FRAME_SIZE_ERROR", "REFUSED_STREAM", "CANCEL", "COMPRESSION_ERROR",
      "CONNECT_ERROR", "ENHANCE_YOUR_CALM", "INADEQUATE_SECURITY", "HTTP_1_1_REQUIRED",
    ]
    return rawValue < names.count ? names[Int(rawValue)] : "\(rawValue)"
  }
}
