/// The `Signature-Input` field (RFC 9421, section 4.1) in the only form that servers of this protocol write:
/// one signature, named `sig`.
public struct SignatureInput: Equatable, Sendable {
  /// The components that every signature has to cover, in the order in which this server signs them.
  static let components = ["@method", "@target-uri", "host"]

  public let components: [String]
  public let keyID: PeerKeyID
  public let algorithm: String
  /// Seconds since 1970.
  public let created: Int64
  /// The field after `sig=`, which is itself signed.
  let parameters: String

  /// The field for a signature by this server.
  init(keyID: PeerKeyID, created: Int64) {
    components = Self.components
    self.keyID = keyID
    algorithm = "ed25519"
    self.created = created
    let names = components.map { "\"\($0)\"" }.joined(separator: " ")
    parameters = "(\(names));keyid=\"\(keyID)\";alg=\"\(algorithm)\";created=\(created)"
  }

  /// Parses the field. Unknown parameters are ignored, but signed like the others.
  public init(parsing field: String) throws(SignatureError) {
    guard field.utf8.count <= HTTPSignature.fieldBytesMaximum else { throw .malformedInput("it is too long") }
    let trimmed = field.drop { $0 == " " }
    guard trimmed.hasPrefix("sig=") else { throw .malformedInput("it does not begin with sig=") }
    var scanner = Scanner(remaining: trimmed.dropFirst(4))
    parameters = String(scanner.remaining)
    components = try scanner.list()
    var (keyID, algorithm, created): (String?, String?, Int64?)
    while let (name, value) = try scanner.parameter() {
      switch name {
      case "keyid": keyID = value
      case "alg": algorithm = value
      case "created":
        guard let seconds = Int64(value), seconds >= 0 else {
          throw .malformedInput("created is not a valid time")
        }
        created = seconds
      default: continue
      }
    }
    guard let keyID else { throw .malformedInput("keyid is missing") }
    guard let algorithm else { throw .malformedInput("alg is missing") }
    guard let created else { throw .malformedInput("created is missing") }
    self.keyID = PeerKeyID(keyID)
    self.algorithm = algorithm
    self.created = created
  }

  public var field: String { "sig=\(parameters)" }

  /// A parser that consumes the field from its start.
  private struct Scanner {
    var remaining: Substring

    /// `("a" "b")`
    mutating func list() throws(SignatureError) -> [String] {
      guard take("(") else { throw .malformedInput("no list of components") }
      var items: [String] = []
      while true {
        while take(" ") {}
        if take(")") { return items }
        guard take("\"") else { throw .malformedInput("the list of components does not end") }
        let item = try quoted()
        guard !items.contains(item) else { throw .malformedInput("a component is there twice") }
        items.append(item)
      }
    }

    /// `;name="value"` or `;name=value`; nil at the end.
    mutating func parameter() throws(SignatureError) -> (name: String, value: String)? {
      while take(" ") {}
      if remaining.isEmpty { return nil }
      guard take(";") else { throw .malformedInput("more than one signature, or no parameters") }
      while take(" ") {}
      let name = String(remaining.prefix { $0 != "=" && $0 != ";" })
      remaining = remaining.dropFirst(name.count)
      guard take("=") else { return (name, "") }
      if take("\"") { return (name, try quoted()) }
      let value = String(remaining.prefix { $0 != ";" && $0 != " " && $0 != "," })
      remaining = remaining.dropFirst(value.count)
      return (name, value)
    }

    /// Reads up to the closing quote. Escapes are not supported: no known parameter has any.
    private mutating func quoted() throws(SignatureError) -> String {
      let text = remaining.prefix { $0 != "\"" && $0 != "\\" }
      remaining = remaining.dropFirst(text.count)
      guard take("\"") else { throw .malformedInput("a text does not end") }
      return String(text)
    }

    private mutating func take(_ character: Character) -> Bool {
      guard remaining.first == character else { return false }
      remaining = remaining.dropFirst()
      return true
    }
  }
}
