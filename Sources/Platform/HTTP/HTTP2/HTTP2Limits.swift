public import Runtime

/// The limits on what a peer may send on one HTTP/2 connection.
///
/// Sizes are announced in SETTINGS. A peer that exceeds a rate gets GOAWAY with ENHANCE_YOUR_CALM.
public struct HTTP2Limits: Hashable, Sendable {
  /// Concurrent streams opened by the peer.
  public var concurrentStreamsMaximum = 100
  /// Header list size of a message: names, values and 32 bytes per field (RFC 9113 section 6.5.2).
  public var headerListBytesMaximum = 32 << 10
  /// Header fields per message.
  public var headerFieldsMaximum = 100
  /// Header list size of the trailers.
  public var trailerBytesMaximum = 8 << 10
  /// Trailer fields per message.
  public var trailersMaximum = 32
  /// 1xx responses before the final response. Clients only.
  public var informationalMaximum = 32
  /// Frame payload, from 16 KiB to 16 MiB - 1.
  public var frameBytesMaximum = 16 << 10
  /// Flow-control window per stream: unread bytes that the peer may send.
  public var streamWindowBytes = 256 << 10
  /// Flow-control window of the connection, which limits the memory that it can occupy.
  public var connectionWindowBytes = 1 << 20
  /// The HPACK dynamic table of the peer's encoder.
  public var headerTableBytes = 4 << 10
  /// CONTINUATION frames per HEADERS frame.
  public var continuationsMaximum = 8
  /// Entries per SETTINGS frame.
  public var settingsEntriesMaximum = 32
  /// Unsent acknowledgements of PING and SETTINGS.
  public var waitingAcknowledgementsMaximum = 200
  /// Streams that the peer resets, or that are reset because of its errors (CVE-2023-44487).
  public var resets = RateLimit(burst: 200, perSecond: 20)
  /// PING frames, in addition to one per HEADERS or DATA frame sent.
  public var pings = RateLimit(burst: 100, perSecond: 10)
  public var settings = RateLimit(burst: 32, perSecond: 1)
  /// Empty DATA frames.
  public var emptyData = RateLimit(burst: 100, perSecond: 10)
  /// WINDOW_UPDATE frames, in addition to `windowUpdatesEarned` per frame sent.
  public var windowUpdates = RateLimit(burst: 1000, perSecond: 100)
  /// PRIORITY frames and frames of unknown types.
  public var ignoredFrames = RateLimit(burst: 1000, perSecond: 100)

  /// A header list over this multiple of its limit ends the connection; a smaller one gets 431.
  static let headerListExcess = 4
  /// WINDOW_UPDATE frames that each HEADERS or DATA frame sent entitles the peer to. Clients need at most two
  /// per DATA frame, but some send one for each piece that they read.
  static let windowUpdatesEarned = 10
  /// A shorter DATA frame that leaves data behind was limited by the peer's window. It earns no frames, or a
  /// peer could request a body byte by byte.
  static let earningBytesMinimum = 256

  public init() {}
}
