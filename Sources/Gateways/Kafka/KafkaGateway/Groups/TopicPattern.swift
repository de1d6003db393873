import CPcre2
import KafkaProtocol

/// A regular expression for names of topics, in the syntax of RE2. It matches whole names.
///
/// PCRE2 understands more than RE2, whose expressions need linear time: what RE2 lacks is refused, and the effort is limited.
final class TopicPattern: Sendable {
  /// Every name may take this many steps, which is enough for ordinary patterns.
  private static let stepsPerName = 256
  /// Limit of the further steps for all names together.
  private static let stepsMaximum = 20_000_000
  /// Limit of the memory for backtracking.
  private static let heapKibibytes: UInt32 = 4096

  let text: String
  /// Immutable after `init`, and safe between threads.
  nonisolated(unsafe) private let code: OpaquePointer

  init(_ text: String) throws(CallFailure) {
    self.text = text
    if let construct = Self.unsupportedConstruct(in: text) {
      throw CallFailure(.invalidRegularExpression, "RE2 has no \(construct): \(text)")
    }
    var number: Int32 = 0
    var position: Int = 0
    let pattern = Array(text.utf8)
    let options =
      PCRE2_UTF | PCRE2_ANCHORED | PCRE2_ENDANCHORED | PCRE2_DOLLAR_ENDONLY | PCRE2_NEVER_BACKSLASH_C
      | PCRE2_NO_AUTO_CAPTURE
    guard let code = pcre2_compile_8(pattern, pattern.count, options, &number, &position, nil) else {
      throw CallFailure(.invalidRegularExpression, "invalid at character \(position): \(text)")
    }
    self.code = code
  }

  /// The memory of the text and of the compiled expression, which repetitions make much larger.
  var byteCount: Int {
    var size = 0
    pcre2_pattern_info_8(code, UInt32(PCRE2_INFO_SIZE), &size)
    return text.utf8.count + size
  }

  deinit { pcre2_code_free_8(code) }

  /// The names that match. Throws if that takes too long, rather than leaving out topics in silence.
  func matches(in names: some Sequence<String>) throws(CallFailure) -> Set<String> {
    guard let data = pcre2_match_data_create_8(1, nil), let context = pcre2_match_context_create_8(nil) else {
      preconditionFailure("out of memory")
    }
    defer {
      pcre2_match_data_free_8(data)
      pcre2_match_context_free_8(context)
    }
    pcre2_set_heap_limit_8(context, Self.heapKibibytes)
    var matching: Set<String> = []
    var stepsLeft = Self.stepsMaximum
    for name in names {
      let bytes = Array(name.utf8)
      func match(steps: Int) -> Int32 {
        pcre2_set_match_limit_8(context, UInt32(steps))
        return pcre2_match_8(code, bytes, bytes.count, 0, 0, data, context)
      }
      // PCRE2 does not report the steps that it took, so a name gets more of them until they suffice.
      var steps = Self.stepsPerName
      var result = match(steps: steps)
      while result == PCRE2_ERROR_MATCHLIMIT && steps * 2 <= stepsLeft {
        steps *= 2
        stepsLeft -= steps
        result = match(steps: steps)
      }
      if result == PCRE2_ERROR_NOMATCH { continue }
      if result < 0 {
        throw CallFailure(
          .invalidRegularExpression, "matching takes too long; avoid nested repetitions: \(text)")
      }
      matching.insert(name)
    }
    return matching
  }

  /// A construct of PCRE2 that RE2 does not have.
  private static func unsupportedConstruct(in text: String) -> String? {
    var rest = Array(text.utf8)[...]
    while let next = rest.popFirst() {
      switch (next, rest.first) {
      case (UInt8(ascii: "\\"), let escaped?):
        rest.removeFirst()
        if (UInt8(ascii: "1")...UInt8(ascii: "9")).contains(escaped) || "gkKR".utf8.contains(escaped) {
          return "\\\(Character(UnicodeScalar(escaped)))"
        }
      case (UInt8(ascii: "("), UInt8(ascii: "*")?): return "(*"
      case (UInt8(ascii: "("), UInt8(ascii: "?")?):
        // Groups with flags, and those with names.
        let group = String(decoding: rest.dropFirst().prefix(2), as: UTF8.self)
        let isSupported =
          group.first.map { "imsU-:P<".contains($0) } ?? false
          && !["<=", "<!", "P=", "P>"].contains(group)
        if !isSupported { return "(?\(group)" }
      case (UInt8(ascii: "*"), UInt8(ascii: "+")?), (UInt8(ascii: "+"), UInt8(ascii: "+")?),
        (UInt8(ascii: "?"), UInt8(ascii: "+")?):
        return "possessive quantifiers"
      default: continue
      }
    }
    return nil
  }
}
