public import Configuration
public import HTTP
public import HTTPServer
public import Runtime

extension ValueFormat where Value == Int {
  /// A size that is stored as a number of bytes.
  package static func bytes(_ range: ClosedRange<Int>) -> ValueFormat {
    let sizes = ValueFormat<ByteSize>.byteSize(.bytes(range.lowerBound) ... .bytes(range.upperBound))
    let (read, write) = (sizes.read, sizes.write)
    return ValueFormat(
      name: sizes.name, accepted: sizes.accepted, placeholder: sizes.placeholder, role: sizes.role,
      read: { text throws(ValueFormatError) in try read(text).bytes },
      write: { write(ByteSize(bytes: $0)) })
  }
}

extension HTTP1Limits: ConfigurationSection {
  public static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "line_bytes_maximum", \.lineBytesMaximum, .bytes(64...1 << 20),
      "Maximum length of an HTTP/1.1 request line.")
    section.key(
      "field_bytes_maximum", \.fieldBytesMaximum, .bytes(256...16 << 20),
      "Maximum total size of the header fields of an HTTP/1.1 request.")
    section.key(
      "fields_maximum", \.fieldsMaximum, .integer(1...10_000),
      "Maximum number of header fields of an HTTP/1.1 request.")
    section.key(
      "body_bytes_maximum", \.bodyBytesMaximum, .bytes(0...1 << 60),
      "Maximum size of a request body, in HTTP/1.1 and HTTP/2.")
    section.key(
      "chunk_line_bytes_maximum", \.chunkLineBytesMaximum, .bytes(16...64 << 10),
      "Maximum length of a chunk's size line.")
    section.key(
      "chunk_extension_bytes_maximum", \.chunkExtensionBytesMaximum, .bytes(0...1 << 20),
      "Maximum total size of the chunk extensions of a body.")
    section.key(
      "trailer_bytes_maximum", \.trailerBytesMaximum, .bytes(0...1 << 20),
      "Maximum total size of the trailer fields of a chunked body.")
    section.key(
      "trailers_maximum", \.trailersMaximum, .integer(0...10_000),
      "Maximum number of trailer fields of a chunked body.")
  }
}

extension HTTPTimeouts: ConfigurationSection {
  public static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "idle", \.idle, .duration(.milliseconds(100) ... .seconds(86_400)),
      "Close a connection that is idle for this time between two requests, or before the first.")
    section.key(
      "head", \.head, .duration(.milliseconds(100) ... .seconds(3600)),
      "Timeout for receiving the head of a request, from its first byte.")
    section.key(
      "body", \.body, .duration(.milliseconds(100) ... .seconds(3600)),
      "Timeout for receiving a body, in addition to the time for its bytes at bytes_per_second_minimum.")
    section.key(
      "response", \.response, .duration(.milliseconds(100) ... .seconds(3600)),
      "Timeout for sending a response, in addition to the time for its bytes at bytes_per_second_minimum.")
    section.key(
      "linger", \.linger, .duration(.zero ... .seconds(60)),
      "Time for the client to close the connection after the last response (lingering close).")
    section.key(
      "keepalive_interval", \.keepaliveInterval, .duration(.milliseconds(100) ... .seconds(86_400)),
      "Send a keepalive PING after this time without a frame from an HTTP/2 client with open streams."
    )
    section.key(
      "keepalive_timeout", \.keepaliveTimeout, .duration(.milliseconds(100) ... .seconds(3600)),
      "Close the connection if a keepalive PING is not acknowledged within this time.")
    section.key(
      "bytes_per_second_minimum", \.bytesPerSecondMinimum, .bytes(1...1 << 30),
      "Minimum transfer rate of bodies, per second.")
  }
}

extension SocketServer.Limits: ConfigurationSection {
  public static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "maximum", \.connectionsMaximum, .integer(1...1_000_000),
      "Maximum number of connections. Further ones wait until another is closed.")
    section.key(
      "per_address_maximum", \.connectionsPerAddressMaximum, .integer(1...1_000_000),
      "Maximum number of connections from one address, which may be a proxy's. Further ones are closed.")
  }
}

/// HTTP/2 and its limits.
package struct HTTP2Configuration: ConfigurationSection {
  package var isEnabled = true
  package var limits = HTTP2Limits()

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "enabled", \.isEnabled, .bool,
      "Accept HTTP/2 besides HTTP/1.1: negotiated by ALPN over TLS, by prior knowledge without.")
    sizes(&section)
    rate(
      "resets", \.limits.resets.burst, \.limits.resets.perSecond, "stream resets (RST_STREAM)",
      &section)
    rate("pings", \.limits.pings.burst, \.limits.pings.perSecond, "PING frames", &section)
    rate("settings", \.limits.settings.burst, \.limits.settings.perSecond, "SETTINGS frames", &section)
    rate(
      "empty_data", \.limits.emptyData.burst, \.limits.emptyData.perSecond,
      "empty DATA frames",
      &section)
    rate(
      "window_updates", \.limits.windowUpdates.burst, \.limits.windowUpdates.perSecond,
      "WINDOW_UPDATE frames beyond ten per HEADERS or DATA frame sent", &section)
    rate(
      "ignored_frames", \.limits.ignoredFrames.burst, \.limits.ignoredFrames.perSecond,
      "PRIORITY frames and frames of unknown types", &section)
  }

  private static func sizes(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "concurrent_streams_maximum", \.limits.concurrentStreamsMaximum, .integer(1...10_000),
      "Maximum number of concurrent streams.")
    section.key(
      "header_list_bytes_maximum", \.limits.headerListBytesMaximum, .bytes(1 << 10...16 << 20),
      "Maximum size of a request's header list, counting 32 bytes of overhead per field.")
    section.key(
      "header_fields_maximum", \.limits.headerFieldsMaximum, .integer(1...10_000),
      "Maximum number of header fields of a request.")
    section.key(
      "trailer_bytes_maximum", \.limits.trailerBytesMaximum, .bytes(0...1 << 20),
      "Maximum size of a request's trailer list, counting 32 bytes of overhead per field.")
    section.key(
      "trailers_maximum", \.limits.trailersMaximum, .integer(0...10_000),
      "Maximum number of trailer fields of a request.")
    section.key(
      "frame_bytes_maximum", \.limits.frameBytesMaximum, .bytes(16 << 10...(16 << 20) - 1),
      "Maximum frame size.")
    section.key(
      "stream_window_bytes", \.limits.streamWindowBytes, .bytes(16 << 10...1 << 30),
      "Flow-control window of a stream.")
    section.key(
      "connection_window_bytes", \.limits.connectionWindowBytes, .bytes(64 << 10...1 << 30),
      "Flow-control window of a connection, which limits its buffered bodies.")
    section.key(
      "header_table_bytes", \.limits.headerTableBytes, .bytes(0...1 << 20),
      "Size of the HPACK dynamic table for requests.")
    section.key(
      "continuations_maximum", \.limits.continuationsMaximum, .integer(0...1000),
      "Maximum number of CONTINUATION frames after a HEADERS frame.")
    section.key(
      "settings_entries_maximum", \.limits.settingsEntriesMaximum, .integer(8...1000),
      "Maximum number of entries in a SETTINGS frame.")
    section.key(
      "waiting_acknowledgements_maximum", \.limits.waitingAcknowledgementsMaximum, .integer(1...10_000),
      "Maximum number of queued acknowledgements for a client that does not read.")
  }

  /// Declares the two keys of a token bucket.
  private static func rate(
    _ name: String, _ burst: FieldPath<Self, Int>, _ perSecond: FieldPath<Self, Int>, _ frames: String,
    _ section: inout SectionDeclaration<Self>
  ) {
    section.key(
      "\(name)_burst", burst, .integer(1...1_000_000), "Burst limit for \(frames).")
    section.key(
      "\(name)_per_second", perSecond, .integer(1...1_000_000), "Sustained limit for \(frames), per second.")
  }
}
