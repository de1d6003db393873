import Core
import Disk
import FileInterface
import HTTP
import HTTPServer
import Namespace
import Runtime
import XML

/// The properties that the server computes, and that clients cannot change.
private enum LiveProperty: String, CaseIterable {
  case resourceType = "resourcetype"
  case created = "creationdate"
  case modified = "getlastmodified"
  case length = "getcontentlength"
  case contentType = "getcontenttype"
  case entityTag = "getetag"
  case supportedLocks = "supportedlock"
  case locks = "lockdiscovery"
  case availableBytes = "quota-available-bytes"
  case usedBytes = "quota-used-bytes"

  init?(_ name: XMLName) {
    guard name.namespace == XMLName.davNamespace else { return nil }
    self.init(rawValue: name.local)
  }

  /// These are returned only by name (RFC 4331 section 2).
  var isQuota: Bool { self == .availableBytes || self == .usedBytes }
}

/// The body of PROPFIND.
private struct PropertyQuery {
  var includesAll = true
  var omitsValues = false
  var names: [XMLName] = []

  init(_ body: XMLNode?) throws(HTTPError) {
    guard let body else { return }
    guard body.name == .dav("propfind"),
      ["prop", "allprop", "propname"].count(where: { body[$0] != nil }) == 1
    else { throw .badRequest(code: "invalid_propfind", "propfind needs one of prop, allprop and propname") }
    includesAll = body["prop"] == nil
    omitsValues = body["propname"] != nil
    // A repeated name would repeat its value in the response.
    var seen = Set<XMLName>()
    names = ((body["prop"] ?? body["include"])?.children ?? []).map(\.name).filter {
      seen.insert($0).inserted
    }
  }
}

/// PROPFIND.
extension ReadingRequest {
  /// All dead properties of a resource as one XML document, so that PROPPATCH is atomic.
  fileprivate static var propertiesAttribute: ByteBuffer { ByteBuffer("user.webdav.properties") }

  func findProperties(_ exchange: inout Exchange) async throws {
    let query = try PropertyQuery(try await exchange.xmlBody())
    let depth = try depth(allowing: [0, 1])
    let resource = try await resource()
    let listsMembers = resource.isDirectory && depth != 0
    if listsMembers {
      if depth == nil { throw HTTPError(403, condition: "propfind-finite-depth") }
      try Permissions.check([.read, .execute], of: resource, for: caller)
    }
    try await checkConditions(resource)
    let needsQuota = query.names.contains { LiveProperty($0)?.isQuota == true }
    let usage = needsQuota ? try await reader.statistics() : nil
    var buffer = ByteBuffer(XMLNode.declaration + "<D:multistatus xmlns:D=\"DAV:\">")
    try await properties(query, of: resource, at: path, usage).write(to: &buffer)
    try await exchange.start(HTTPResponseHead(207, fields: ["Content-Type": XMLNode.contentType]))
    if listsMembers {
      try await reader.forEachEntry(of: resource.inode, as: caller) { member in
        guard member.attributes.isServed, isListed(member.name) else { return }
        try await properties(query, of: member.attributes, at: path.appending(member.name), usage)
          .write(to: &buffer)
        if buffer.count < Batch.responseBytes { return }
        try await exchange.write(buffer)
        buffer = ByteBuffer()
      }
    }
    buffer.append("</D:multistatus>\n")
    try await exchange.write(buffer)
  }

  private func properties(
    _ query: PropertyQuery, of resource: FileAttributes, at path: ResourcePath, _ usage: FileSystemStatistics?
  ) async throws -> XMLNode {
    // Like extended attributes, dead properties are for those who may read the content.
    let mayRead = (try? Permissions.check(.read, of: resource, for: caller)) != nil
    let needsDead = query.includesAll || query.names.contains { LiveProperty($0) == nil }
    let dead = needsDead && mayRead ? try await deadProperties(of: resource) : []
    var found = [XMLNode]()
    var missing = [XMLNode]()
    if query.includesAll {
      found = LiveProperty.allCases.compactMap { value(of: $0, resource, at: path, nil) } + dead
    }
    let included = Set(found.map(\.name))
    for name in query.names where !included.contains(name) {
      let live = LiveProperty(name).flatMap { value(of: $0, resource, at: path, usage) }
      if let property = live ?? dead.first(where: { $0.name == name }) {
        found.append(property)
      } else {
        missing.append(XMLNode(name: name))
      }
    }
    if query.omitsValues { found = found.map { XMLNode(name: $0.name) } }
    var groups: [XMLNode] = found.isEmpty && !missing.isEmpty ? [] : [.propstat(found, 200)]
    if !missing.isEmpty { groups.append(.propstat(missing, 404)) }
    return .response(path.href(isDirectory: resource.isDirectory), groups)
  }

  private func value(
    of property: LiveProperty, _ resource: FileAttributes, at path: ResourcePath,
    _ usage: FileSystemStatistics?
  ) -> XMLNode? {
    let name = property.rawValue
    let isFile = resource.kind == .file
    let text: String?
    switch property {
    case .resourceType: return .dav(name, isFile ? [] : [.dav("collection")])
    case .supportedLocks:
      return .dav(name, [true, false].map { .dav("lockentry", Self.lockKind(isExclusive: $0)) })
    case .locks: return discovery(locks(on: path), at: server.time.monotonic)
    case .created: text = resource.created.description.prefix { $0 != "." } + "Z"
    case .modified: text = HTTPDate.text(seconds: resource.modified.seconds)
    case .length: text = isFile ? "\(resource.size)" : nil
    case .contentType: text = isFile ? Self.contentType(of: path) : nil
    case .entityTag: text = resource.entityTag?.description
    case .availableBytes: text = isFile ? nil : usage.map { "\($0.freeBytes)" }
    case .usedBytes: text = isFile ? nil : usage.map { "\($0.totalBytes - min($0.freeBytes, $0.totalBytes))" }
    }
    return text.map { .dav(name, text: $0) }
  }

  /// A mount can write anything into the attribute; that must not break the listing of its directory.
  fileprivate func deadProperties(of resource: FileAttributes) async throws -> [XMLNode] {
    guard let stored = try await reader.findAttribute(Self.propertiesAttribute, of: resource.inode) else {
      return []
    }
    return (try? XMLNode(parsing: stored))?.children.filter { LiveProperty($0.name) == nil } ?? []
  }
}

/// PROPPATCH.
extension FileRequest {
  func patchProperties(_ body: XMLNode?) async throws -> HTTPResponse {
    let changes = try Self.changes(in: body)
    return try await server.paths.withLock(path) {
      let resource = try await resource()
      try Permissions.check(.write, of: resource, for: caller)
      try await checkConditions(resource)
      try checkLocks(path, changesName: false)
      var seen = Set<XMLName>()
      let names = changes.map(\.name).filter { seen.insert($0).inserted }.map { XMLNode(name: $0) }
      let protected = names.filter { LiveProperty($0.name) != nil }
      var groups: [XMLNode]
      if protected.isEmpty {
        groups = [.propstat(names, try await apply(changes, to: resource) ? 200 : 507)]
      } else {
        groups = [.propstat(protected, 403, condition: "cannot-modify-protected-property")]
        let others = names.filter { LiveProperty($0.name) == nil }
        if !others.isEmpty { groups.append(.propstat(others, 424)) }
      }
      let response = XMLNode.response(path.href(isDirectory: resource.isDirectory), groups)
      return HTTPResponse(207, xml: .dav("multistatus", [response]))
    }
  }

  /// The instructions in their order; a value of nil removes the property.
  private static func changes(in body: XMLNode?) throws(HTTPError) -> [(name: XMLName, value: XMLNode?)] {
    let invalid = HTTPError.badRequest(
      code: "invalid_proppatch", "propertyupdate needs set or remove with prop")
    guard let body, body.name == .dav("propertyupdate") else { throw invalid }
    var changes: [(name: XMLName, value: XMLNode?)] = []
    for instruction in body.children where [.dav("set"), .dav("remove")].contains(instruction.name) {
      guard let list = instruction["prop"] else { throw invalid }
      let language = [list, instruction, body].flatMap(\.attributes).first { $0.name == .language }
      // It is copied to every property.
      if let language, language.value.utf8.count > XMLNode.Limit.nameBytes {
        throw .badRequest(code: "invalid_proppatch", "xml:lang is too long")
      }
      for var property in list.children {
        if let language, !property.attributes.contains(where: { $0.name == .language }) {
          property.attributes.append(language)
        }
        changes.append((property.name, instruction.name == .dav("set") ? property : nil))
      }
    }
    if changes.isEmpty { throw invalid }
    return changes
  }

  /// Returns false if the properties would be too large.
  private func apply(_ changes: [(name: XMLName, value: XMLNode?)], to resource: FileAttributes) async throws
    -> Bool
  {
    let old = try await deadProperties(of: resource)
    var values = Dictionary(old.map { ($0.name, $0) }) { first, _ in first }
    for change in changes { values[change.name] = change.value }
    let new = (old.map(\.name) + changes.map(\.name)).compactMap { values.removeValue(forKey: $0) }
    if new == old { return true }
    let name = Self.propertiesAttribute
    let document = XMLNode.dav("prop", new).document
    guard document.count <= NamespaceLimits.extendedAttributeValueBytesMaximum,
      (try? XMLNode(parsing: document)) != nil
    else { return false }
    do {
      if new.isEmpty {
        try await files.removeExtendedAttribute(name, of: resource.inode, as: caller)
      } else {
        try await files.setExtendedAttribute(
          name, to: document, .createOrReplace, of: resource.inode, as: caller)
      }
    } catch {
      if error.number == .noSpace { return false }
      throw error
    }
    return true
  }
}

extension XMLNode {
  static func status(_ status: HTTPStatus) -> XMLNode { .dav("status", text: "HTTP/1.1 \(status)") }

  static func response(_ href: String, _ parts: [XMLNode]) -> XMLNode {
    .dav("response", [.dav("href", text: href)] + parts)
  }

  fileprivate static func propstat(_ properties: [XMLNode], _ status: HTTPStatus, condition: String? = nil)
    -> XMLNode
  {
    let error: [XMLNode] = condition.map { [.dav("error", [.dav($0)])] } ?? []
    return .dav("propstat", [.dav("prop", properties), .status(status)] + error)
  }
}

extension HTTPResponse {
  init(_ status: HTTPStatus, xml: XMLNode) {
    self.init(status, contentType: XMLNode.contentType, body: xml.document)
  }
}
