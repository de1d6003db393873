public import JSON

/// A JSON Schema (draft 2020-12, which OpenAPI 3.1 uses).
public struct OpenAPISchema: Sendable {
  public struct Property: Sendable {
    let name: String
    let schema: OpenAPISchema
    let isRequired: Bool
    let description: String?

    public static func required(
      _ name: String, _ schema: OpenAPISchema, _ description: String? = nil
    ) -> Property {
      Property(name: name, schema: schema, isRequired: true, description: description)
    }

    public static func optional(
      _ name: String, _ schema: OpenAPISchema, _ description: String? = nil
    ) -> Property {
      Property(name: name, schema: schema, isRequired: false, description: description)
    }
  }

  private(set) var json: JSONObject
  /// The named schemas that this one refers to.
  private(set) var named: [String: JSONObject] = [:]

  private init(_ json: JSONObject) { self.json = json }

  private init(type: String, _ more: [(String, JSONValue)] = []) {
    json = JSONObject([.init(key: "type", value: .string(type))])
    for (key, value) in more { json[key] = value }
  }

  // MARK: Types

  /// - Parameter format: a format of JSON Schema: `date-time`, `uuid`, `uri`.
  public static func string(format: String? = nil) -> OpenAPISchema {
    OpenAPISchema(type: "string", format.map { [("format", .string($0))] } ?? [])
  }

  public static func oneOf(_ words: [String]) -> OpenAPISchema {
    OpenAPISchema(type: "string", [("enum", .array(words.map { .string($0) }))])
  }

  /// One of the numbers, which generated clients call by their names.
  public static func oneOf(_ numbers: KeyValuePairs<String, Int64>) -> OpenAPISchema {
    OpenAPISchema(
      type: "integer",
      [
        ("enum", .array(numbers.map { .integer($0.value) })),
        ("x-enum-varnames", .array(numbers.map { .string($0.key) })),
      ])
  }

  /// - Parameter format: `int32` or `int64`; nil leaves the size to the client.
  public static func integer(
    minimum: Int64? = nil, maximum: Int64? = nil, format: String? = "int64"
  ) -> OpenAPISchema {
    var schema = OpenAPISchema(type: "integer")
    schema.json["format"] = format.map { .string($0) }
    schema.json["minimum"] = minimum.map { .integer($0) }
    schema.json["maximum"] = maximum.map { .integer($0) }
    return schema
  }

  /// Any JSON value.
  public static var any: OpenAPISchema { OpenAPISchema(JSONObject()) }

  public static func number() -> OpenAPISchema { OpenAPISchema(type: "number") }

  public static func boolean() -> OpenAPISchema { OpenAPISchema(type: "boolean") }

  public static func array(of element: OpenAPISchema) -> OpenAPISchema {
    var schema = OpenAPISchema(type: "array", [("items", .object(element.json))])
    schema.named = element.named
    return schema
  }

  /// An object, which may have additional properties.
  public static func object(_ properties: [Property]) -> OpenAPISchema {
    var schema = OpenAPISchema(type: "object")
    var members = JSONObject()
    for property in properties {
      var json = property.schema.json
      if let description = property.description { json["description"] = .string(description) }
      members[property.name] = .object(json)
      schema.mergeNamed(property.schema)
    }
    if !properties.isEmpty { schema.json["properties"] = .object(members) }
    let required = properties.filter(\.isRequired).map { JSONValue.string($0.name) }
    if !required.isEmpty { schema.json["required"] = .array(required) }
    return schema
  }

  /// An object with any names of properties.
  public static func dictionary(of value: OpenAPISchema) -> OpenAPISchema {
    var schema = OpenAPISchema(type: "object", [("additionalProperties", .object(value.json))])
    schema.named = value.named
    return schema
  }

  /// A value that matches at least one of the schemas.
  public static func anyOf(_ schemas: [OpenAPISchema]) -> OpenAPISchema { combination("anyOf", schemas) }

  /// A value that matches all schemas, such as an object with the properties of another and more.
  public static func allOf(_ schemas: [OpenAPISchema]) -> OpenAPISchema { combination("allOf", schemas) }

  private static func combination(_ keyword: String, _ schemas: [OpenAPISchema]) -> OpenAPISchema {
    let json = JSONValue.array(schemas.map { .object($0.json) })
    var schema = OpenAPISchema(JSONObject([.init(key: keyword, value: json)]))
    for part in schemas { schema.mergeNamed(part) }
    return schema
  }

  // MARK: Keywords

  /// The schema, or null.
  public var nullable: OpenAPISchema {
    guard let type = json["type"], json["enum"] == nil else {
      return .anyOf([self, OpenAPISchema(type: "null")])
    }
    var schema = self
    schema.json["type"] = [type, "null"]
    return schema
  }

  /// Documents the value that the server assumes, or the client may assume, for a missing one.
  public func defaulting(to value: JSONValue) -> OpenAPISchema { adding("default", value) }

  public func example(_ value: JSONValue) -> OpenAPISchema { adding("examples", [value]) }

  /// Names a schema that is not a component, for generated clients.
  public func titled(_ title: String) -> OpenAPISchema { adding("title", .string(title)) }

  /// Marks a value that clients should no longer use.
  public var deprecated: OpenAPISchema { adding("deprecated", true) }

  private func adding(_ keyword: String, _ value: JSONValue) -> OpenAPISchema {
    var schema = self
    schema.json[keyword] = value
    return schema
  }

  // MARK: Components

  /// A schema in the document's components, which other schemas refer to by `name`.
  public static func named(_ name: String, _ schema: OpenAPISchema) -> OpenAPISchema {
    precondition(
      !name.isEmpty && name.utf8.allSatisfy { ($0 | 0x20) &- 0x61 < 26 || $0 &- 0x30 < 10 || $0 == 0x5f },
      "a schema name has only letters, digits and underscores: \(name)")
    var reference = reference(to: name)
    reference.named = schema.named
    reference.named[name] = schema.json
    return reference
  }

  /// A reference to the schema component `name`, for recursive schemas.
  public static func reference(to name: String) -> OpenAPISchema {
    OpenAPISchema(JSONObject([.init(key: "$ref", value: .string("#/components/schemas/\(name)"))]))
  }

  private mutating func mergeNamed(_ other: OpenAPISchema) {
    named.merge(other.named) { existing, added in
      precondition(existing == added, "two schemas have the same name")
      return existing
    }
  }
}
