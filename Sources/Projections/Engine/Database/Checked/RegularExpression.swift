/// A regular expression in a subset of PostgreSQL's syntax, which is matched in one pass over a string.
///
/// This is Glushkov's automaton: each character, class or anchor of the pattern is a position, and the state
/// is the set of positions at which a match may continue.
public final class RegularExpression {
  private typealias Positions = UInt128
  private typealias Ranges = [ClosedRange<UInt32>]

  /// A part of the pattern, with the positions at which its matches begin and end.
  private struct Part {
    var first: Positions = 0
    var last: Positions = 0
    var matchesEmpty = true
  }

  private static let bytesMaximum = 300
  /// Limits on anchors and on the nesting of groups. PostgreSQL's work to compile a pattern grows
  /// exponentially with both.
  private static let anchorsMaximum = 6
  private static let depthMaximum = 3

  private var unparsed: ArraySlice<Unicode.Scalar>
  private var positions: [(ranges: Ranges, isNegated: Bool, next: Positions)] = []
  /// The positions of `^` and of `$`.
  private var anchors: (start: Positions, end: Positions) = (0, 0)
  private var depth = 0
  private var whole = Part()

  public init(_ pattern: String) throws(SourceError) {
    unparsed = ArraySlice(pattern.unicodeScalars)
    guard pattern.utf8.count <= Self.bytesMaximum else {
      throw error("has more than \(Self.bytesMaximum) bytes")
    }
    whole = try alternatives()
    guard unparsed.isEmpty else { throw error("lacks a (") }
    guard (anchors.start | anchors.end).nonzeroBitCount <= Self.anchorsMaximum else {
      throw error("has more than \(Self.anchorsMaximum) anchors")
    }
  }

  // MARK: Matching

  /// Returns true if any part of a UTF-8 string matches, and nil once `mayContinue` has returned false.
  public func matches(_ text: UnsafeRawBufferPointer, while mayContinue: () -> Bool) -> Bool? {
    var bytes = text.makeIterator()
    var decoder = UTF8()
    var count = 0
    var expected = whole.first
    var isFound = whole.matchesEmpty
    func advance(from candidates: Positions, over character: UInt32?) -> Positions {
      var remaining = candidates
      var next = whole.first
      while remaining != 0 {
        let index = remaining.trailingZeroBitCount
        remaining &= remaining - 1
        let position = positions[index]
        if let character, position.ranges.contains(where: { $0.contains(character) }) == position.isNegated {
          continue
        }
        next |= position.next
        if whole.last >> index & 1 == 1 { isFound = true }
      }
      return next
    }
    func pass(_ anchors: Positions) {
      for _ in 0..<anchors.nonzeroBitCount { expected |= advance(from: expected & anchors, over: nil) }
    }
    pass(text.isEmpty ? anchors.start | anchors.end : anchors.start)
    while !isFound, case .scalarValue(let character) = decoder.decode(&bytes) {
      if count % 4096 == 0, !mayContinue() { return nil }
      count += 1
      expected = advance(from: expected, over: character.value)
    }
    pass(anchors.end)
    return isFound
  }

  // MARK: Parsing

  private func error(_ problem: String) -> SourceError { SourceError(at: 0, "the pattern \(problem)") }

  private func take(_ text: String) -> Bool {
    guard unparsed.starts(with: text.unicodeScalars) else { return false }
    unparsed.removeFirst(text.utf8.count)
    return true
  }

  private func link(_ sources: Positions, to targets: Positions) {
    for index in positions.indices where sources >> index & 1 == 1 { positions[index].next |= targets }
  }

  private func joined(_ left: Part, _ right: Part) -> Part {
    link(left.last, to: right.first)
    return Part(
      first: left.matchesEmpty ? left.first | right.first : left.first,
      last: right.matchesEmpty ? left.last | right.last : right.last,
      matchesEmpty: left.matchesEmpty && right.matchesEmpty)
  }

  private func alternatives() throws(SourceError) -> Part {
    var any = Part(matchesEmpty: false)
    repeat {
      var branch = Part()
      while let next = unparsed.first, next != "|", next != ")" { branch = joined(branch, try repetition()) }
      any = Part(
        first: any.first | branch.first, last: any.last | branch.last,
        matchesEmpty: any.matchesEmpty || branch.matchesEmpty)
    } while take("|")
    return any
  }

  private func repetition() throws(SourceError) -> Part {
    let source = unparsed
    let anchorsBefore = anchors
    var copy = try atom()
    guard let (least, most) = try counts() else { return copy }
    // PostgreSQL can take exponential time to compile such loops.
    guard !copy.matchesEmpty, anchors == anchorsBefore else {
      throw error("repeats an anchor, or a part that may be empty")
    }
    let rest = unparsed
    var result = Part()
    for index in 0..<(most ?? max(1, least)) {
      unparsed = source
      if index > 0 { copy = try atom() }
      copy.matchesEmpty = index >= least
      result = joined(result, copy)
    }
    if most == nil { link(copy.last, to: copy.first) }
    unparsed = rest
    return result
  }

  private func counts() throws(SourceError) -> (least: Int, most: Int?)? {
    if take("*") { return (0, nil) }
    if take("+") { return (1, nil) }
    if take("?") { return (0, 1) }
    guard take("{") else { return nil }
    func number() -> Int? {
      let digits = unparsed.prefix(3).prefix { (0x30...0x39).contains($0.value) }
      unparsed.removeFirst(digits.count)
      return Int(String(String.UnicodeScalarView(digits)))
    }
    let least = number()
    let most = take(",") ? number() : least
    guard let least, take("}"), most ?? .max >= max(1, least) else { throw error("has an invalid count") }
    return (least, most)
  }

  private func atom() throws(SourceError) -> Part {
    if take("(?:") || take("(") {
      depth += 1
      defer { depth -= 1 }
      guard depth <= Self.depthMaximum else {
        throw error("has more than \(Self.depthMaximum) levels of groups")
      }
      let group = try alternatives()
      guard take(")") else { throw error("lacks a )") }
      return group
    }
    guard positions.count < Positions.bitWidth else {
      throw error("has more than \(Positions.bitWidth) characters and classes once its counts are expanded")
    }
    let position = Positions(1) << positions.count
    var ranges = Ranges()
    var isNegated = false
    if take("^") {
      anchors.start |= position
    } else if take("$") {
      anchors.end |= position
    } else if take(".") {
      isNegated = true
    } else if take("[") {
      isNegated = take("^")
      repeat { ranges += try classMember() } while !take("]")
    } else if let named = namedClass() {
      ranges = named
    } else {
      let only = try character(except: "*+?{")
      ranges = [only...only]
    }
    positions.append((ranges, isNegated, 0))
    return Part(first: position, last: position, matchesEmpty: false)
  }

  private func namedClass() -> Ranges? {
    if take("\\d") { return [0x30...0x39] }
    if take("\\s") { return [0x09...0x0d, 0x20...0x20] }
    return take("\\w") ? [0x30...0x39, 0x41...0x5a, 0x5f...0x5f, 0x61...0x7a] : nil
  }

  private func classMember() throws(SourceError) -> Ranges {
    if let named = namedClass() { return named }
    var isAtFinalHyphen: Bool { unparsed.starts(with: "-]".unicodeScalars) }
    let low = try character(except: isAtFinalHyphen ? "" : "[]-")
    let high = !isAtFinalHyphen && take("-") ? try character(except: "[]-") : low
    guard low <= high else { throw error("has a class whose ends are in the wrong order") }
    return [low...high]
  }

  private func character(except special: String) throws(SourceError) -> UInt32 {
    let isEscaped = take("\\")
    guard let next = unparsed.popFirst() else { throw error("is incomplete") }
    if isEscaped, !next.isASCII || Character(next).isLetter || Character(next).isNumber {
      throw error("has the unsupported escape \\\(next)")
    }
    guard isEscaped || !special.unicodeScalars.contains(next) else {
      throw error("needs a backslash before \(next)")
    }
    return next.value
  }
}
