import CBOR
import CBORTestKit
import Core
import Testing

// Limits against malicious input, and the stricter options.

@Suite("CBOR: limits and strictness") struct CBORLimitTests {
  /// The error of decoding `hex`.
  private func error(_ hex: String, _ options: CBORReadingOptions) -> CBORError? {
    do throws(CBORError) {
      _ = try CBORValue(decoding: bytes(cbor: hex), options: options)
      return nil
    } catch {
      return error
    }
  }

  private func limited(_ change: (inout CBORLimits) -> Void) -> CBORReadingOptions {
    var options = CBORReadingOptions()
    change(&options.limits)
    return options
  }

  @Test(
    "a declared length beyond the message is refused before allocation",
    arguments: [
      "9b7fffffffffffffff", "9bffffffffffffffff", "bb7fffffffffffffff", "bbffffffffffffffff",
      "bb8000000000000000", "5b7fffffffffffffff", "7bffffffffffffffff", "9a000fffff", "ba000fffff",
      "5a00ffffff",
      "9a7fffffff00", "bb400000000000000000",
    ])
  func hugeClaims(_ hex: String) {
    // Also without limits, since the message's length is the bound.
    var limits = CBORLimits()
    limits.stringBytesMaximum = .max
    limits.containerCountMaximum = .max
    limits.itemsMaximum = .max
    for options in [CBORReadingOptions(), CBORReadingOptions(limits: limits)] {
      switch error(hex, options) {
      case .truncated, .stringTooLong, .containerTooLarge: break
      case let other: Issue.record("\(hex): \(String(describing: other))")
      }
    }
  }

  @Test("depth counts containers and tags")
  func depth() {
    let options = limited { $0.depthMaximum = 3 }
    #expect(error("81818100", options) == nil)
    #expect(error("8181818100", options) == .depthExceeded(maximum: 3, at: 3))
    #expect(error("c1c1c100", options) == nil)
    #expect(error("c1c1c1c100", options) == .depthExceeded(maximum: 3, at: 3))
    #expect(error("81c181c100", options) == .depthExceeded(maximum: 3, at: 3))
    #expect(error("a100a100a100a10000", options) == .depthExceeded(maximum: 3, at: 6))
    // Closed containers no longer count.
    #expect(error("84818100c1c100c18100818100", options) == nil)
    #expect(error("9f9f9fffc1009fffffff", options) == nil)
    #expect(error("00", limited { $0.depthMaximum = 0 }) == nil)
    #expect(error("80", limited { $0.depthMaximum = 0 }) == .depthExceeded(maximum: 0, at: 0))
  }

  @Test(
    "every reader refuses deep nesting",
    arguments: [
      "81", "9f", "c1", "a1", "bf", "a100", "d81f",
    ])
  func deepNesting(_ level: String) {
    var message = ByteBuffer()
    for _ in 0..<100_000 { message.append(bytes(cbor: level)) }
    func isDepth(_ error: (any Error)?) -> Bool {
      if case .depthExceeded? = error as? CBORError { true } else { false }
    }
    var options = CBORReadingOptions()
    options.limits.depthMaximum = CBORLimits.deepest
    #expect { try CBORValue(decoding: message, options: options) } throws: { isDepth($0) }
    #expect {
      var reader = try CBORReader(message, options: options)
      try reader.skip()
    } throws: { isDepth($0) }
    #expect(throws: DecodingError.self) {
      try CBORDecoder(options: options).decode(AnyItem.self, from: message)
    }
  }

  @Test("strings, containers, items and messages have limits")
  func sizes() {
    #expect(error("43010203", limited { $0.stringBytesMaximum = 3 }) == nil)
    #expect(
      error("4401020304", limited { $0.stringBytesMaximum = 3 })
        == .stringTooLong(count: 4, maximum: 3, at: 0))
    #expect(
      error("7f 62 6161 62 6161 ff", limited { $0.stringBytesMaximum = 3 })
        == .stringTooLong(count: 4, maximum: 3, at: 0))
    #expect(error("820102", limited { $0.containerCountMaximum = 2 }) == nil)
    #expect(
      error("83010203", limited { $0.containerCountMaximum = 2 })
        == .containerTooLarge(count: 3, maximum: 2, at: 0))
    #expect(
      error("a201020304", limited { $0.containerCountMaximum = 1 })
        == .containerTooLarge(count: 2, maximum: 1, at: 0))
    #expect(error("820102", limited { $0.itemsMaximum = 3 }) == nil)
    #expect(error("83010203", limited { $0.itemsMaximum = 3 }) == .tooManyItems(maximum: 3, at: 0))
    #expect(error("9f010203ff", limited { $0.itemsMaximum = 3 }) == .tooManyItems(maximum: 3, at: 3))
    #expect(error("5f404040ff", limited { $0.itemsMaximum = 3 }) == .tooManyItems(maximum: 3, at: 3))
    #expect(error("c1c1c100", limited { $0.itemsMaximum = 3 }) == .tooManyItems(maximum: 3, at: 3))
    #expect(error("820102", limited { $0.messageBytesMaximum = 2 }) == .messageTooLarge(count: 3, maximum: 2))
  }

  @Test("an indefinite-length container has the same limit as a definite one")
  func indefiniteContainers() {
    #expect(
      error("9f010203ff", limited { $0.containerCountMaximum = 2 })
        == .containerTooLarge(count: 3, maximum: 2, at: 3))
    #expect(error("9f0102ff", limited { $0.containerCountMaximum = 2 }) == nil)
    #expect(
      error("bf01020304ff", limited { $0.containerCountMaximum = 1 })
        == .containerTooLarge(count: 2, maximum: 1, at: 3))
    #expect(error("bf0102ff", limited { $0.containerCountMaximum = 1 }) == nil)
  }

}
