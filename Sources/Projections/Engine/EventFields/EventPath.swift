import Database

/// The location of a field in a record: `customer.name`, `lines[*].sku`, `_header.tenant`, `_time`.
public struct EventPath: Hashable, Sendable, CustomStringConvertible {
  /// The part of the record at which a path begins.
  enum Root: Hashable {
    case value, key, header, time, type, topic, partition, offset, id
    /// The position or the member name at a wildcard. The innermost wildcard has the distance 0.
    case index(distance: Int), name(distance: Int)
    /// The values that a guard has decided.
    case decided(DecidedShape)
    /// The name of the client, and the verified claims of its token. A guard records them in headers.
    case caller, claims

    static let all: [Root] =
      [
        .value, .key, .header, .time, .type, .topic, .partition, .offset, .id, .decided(.unknown), .caller,
        .claims,
      ]
      + (0..<EventPath.wildcardsMaximum).flatMap { [Root.index(distance: $0), .name(distance: $0)] }

    var text: String {
      switch self {
      case .value: "_value"
      case .key: "_key"
      case .header: "_header"
      case .time: "_time"
      case .type: "_type"
      case .topic: "_topic"
      case .partition: "_partition"
      case .offset: "_offset"
      case .id: "_id"
      case .decided: "_decided"
      case .caller: "_caller"
      case .claims: "_claims"
      case .index(let distance): distance == 0 ? "_index" : "_index_\(distance)"
      case .name(let distance): distance == 0 ? "_name" : "_name_\(distance)"
      }
    }
  }

  /// The form in which a decided value is stored.
  enum DecidedShape {
    case single
    /// A list with a value for each run of the handler.
    case list
    /// Another projection has decided the value. It counts as `list` if it is an array, unless the field takes JSON.
    case unknown
  }

  package enum Step: Hashable {
    case member(String)
    case element(Int)
    case eachMember, eachElement

    var isWildcard: Bool { self == .eachMember || self == .eachElement }
  }

  static let wildcardsMaximum = 8

  var root = Root.value
  var steps: [Step] = []

  /// True if the path has a wildcard, so that its handler runs once for each element or member.
  public var isRepeated: Bool { steps.contains { $0.isWildcard } }

  /// The steps within the record's value; nil if the field is not in the value.
  package var stepsInValue: [Step]? { root == .value ? steps : nil }

  /// The steps up to and including the last wildcard.
  var repeatedSteps: [Step] { steps.lastIndex { $0.isWildcard }.map { Array(steps[...$0]) } ?? [] }

  /// True for the caller's name, and for a claim of the caller's token.
  public var isOfCaller: Bool { root == .caller || root == .claims }

  /// The name of the claim, if the field is one.
  public var claim: String? { root == .claims ? memberNames.first : nil }

  /// The path by which a field is found in a record.
  var stored: EventPath {
    guard isOfCaller else { return self }
    return EventPath(
      root: .header, steps: [.member(claim.map(EventInput.header(ofClaim:)) ?? EventInput.callerHeader)])
  }

  /// True if the field is in a header that a guard adds only after its handlers have run.
  var isSetByGuard: Bool {
    if case .decided = root { return true }
    return root == .header && memberNames.contains(where: EventInput.resultHeaders.contains)
  }

  var memberNames: [String] { steps.compactMap { if case .member(let name) = $0 { name } else { nil } } }

  /// The name of a field that has no `as`.
  var defaultName: String { memberNames.last ?? root.text }

  public var description: String {
    let text = steps.map { step -> String in
      switch step {
      case .member(let name): "." + (name.isPlainName(allowing: "-") ? name : name.quoted())
      case .element(let index): "[\(index)]"
      case .eachMember: ".*"
      case .eachElement: "[*]"
      }
    }.joined()
    if root == .value, case .member? = steps.first { return String(text.dropFirst()) }
    return root.text + text
  }
}

extension DirectiveScanner {
  mutating func path() throws(SourceError) -> EventPath {
    let start = skipSpace()
    var path = try beginningOfPath()
    while let step = try step() { path.steps.append(step) }
    guard path.steps.count <= JSONIndex.depthMaximum,
      path.steps.count(where: \.isWildcard) <= EventPath.wildcardsMaximum
    else {
      throw SourceError(
        at: start,
        "a path has at most \(JSONIndex.depthMaximum) parts and \(EventPath.wildcardsMaximum) wildcards")
    }
    switch path.root {
    case .value: break
    case .key:
      if path.isRepeated { throw SourceError(at: start, "a path into the key cannot have a wildcard") }
    case .header:
      guard path.steps.count == 1, path.memberNames.count == 1 else {
        throw SourceError(
          at: start, "expected the name of one header", hint: #"write _header.tenant or _header."trace.id""#)
      }
    case .decided:
      guard path.steps.count == 1, path.memberNames.count == 1 else {
        throw SourceError(at: start, "expected the name of one decided value", hint: "write _decided.number")
      }
    case .claims:
      guard path.steps.count == 1, path.memberNames.count == 1 else {
        throw SourceError(at: start, "expected the name of one claim", hint: "write _claims.email")
      }
    default:
      if !path.steps.isEmpty { throw SourceError(at: start, "\(path.root.text) has no members or elements") }
    }
    return path
  }

  private mutating func beginningOfPath() throws(SourceError) -> EventPath {
    let start = skipSpace()
    if let name = try quoted() { return EventPath(steps: [.member(name)]) }
    guard let name = word(allowing: "-") else {
      throw error(
        "expected the path of a field", hint: #"for example id, customer.name, lines[*].sku or "odd name""#)
    }
    guard name.hasPrefix("_") else { return EventPath(steps: [.member(name)]) }
    guard let root = EventPath.Root.all.first(where: { $0.text == name }) else {
      throw SourceError(
        at: start, "\(name) is not a built-in field", hint: "write \(name.quoted()) for a member of that name"
      )
    }
    return EventPath(root: root)
  }

  private mutating func step() throws(SourceError) -> EventPath.Step? {
    if takeAdjacent(".*") { return .eachMember }
    if takeAdjacent("[*]") { return .eachElement }
    if takeAdjacent(".") {
      guard let name = try quoted() ?? word(allowing: "-") else {
        throw error("expected the name of a member, or *")
      }
      return .member(name)
    }
    guard takeAdjacent("[") else { return nil }
    let start = offset
    guard let index = word().flatMap({ Int($0) }), take("]") else {
      throw SourceError(
        at: start, "expected an index", hint: "write [0] for the first element, or [*] for each")
    }
    return .element(index)
  }
}
