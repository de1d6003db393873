import Core
import HTTP
import HTTPServer
import JSON
import Observability
import TestKit
import Testing

@Suite("OpenAPI documents") struct OpenAPITests {
  static func router() -> Router {
    let node = OpenAPISchema.named(
      "Node",
      .object([
        .required("id", .string(format: "uuid")), .required("size", .integer(minimum: 0), "In bytes."),
        .optional("state", .oneOf(["live", "leaving"])), .optional("load", .number()),
        .optional("children", .array(of: .reference(to: "Node"))), .optional("is_full", .boolean()),
      ]))
    var routes = Routes()
    let endpoint: Endpoint = { _, _ in HTTPResponse() }
    routes.get(
      "/nodes",
      Operation("listNodes", summary: "Lists nodes", tags: ["nodes"])
        .parameter("limit", in: .query, .integer(minimum: 1), "How many at most.")
        .parameter("X-Trace", in: .header, .string(), isRequired: true)
        .responds(200, "The nodes.", .json(.array(of: node)), OperationContent("text/csv")).fails(400, 503),
      endpoint: endpoint)
    routes.put(
      "/nodes/{id:uuid}",
      Operation().path("id", "Which node.").accepts(.json(node)).responds(204, "Done.").fails(404),
      endpoint: endpoint)
    routes.get("/files/{volume:int}/{path...}", Operation(), endpoint: endpoint)
    routes.get("/files/{volume}/{path...}", Operation().responds(200, "Bytes."), endpoint: endpoint)
    routes.get("/secret", .hidden, endpoint: endpoint)
    routes.describe(.init(title: "Nodes", version: "1.2.3", summary: "All about nodes"))
    return Router(routes, server: "test", metrics: MetricRegistry())
  }

  @Test func documentHasWhatClientsAreGeneratedFrom() throws {
    let color = OpenAPISchema.named("Color", .oneOf(["Red": 1, "Blue": 4]))
    let page = OpenAPISchema.integer(minimum: 1, maximum: 50, format: nil).defaulting(to: 30)
    let login = SecurityScheme.authorizationCode(
      "login", "Users.", authorizationURL: "/authorize", tokenURL: "/token",
      scopes: ["write": "Change things"])
    let car = OpenAPISchema.allOf([
      color,
      .object([
        .optional("owner", .string().nullable), .optional("roof", color.nullable),
        .required("parts", .dictionary(of: .number()).titled("Parts")),
        .optional("id", .integer().deprecated), .optional("size", .anyOf([.string(), .number()])),
      ]),
    ])
    var routes = Routes()
    routes.get(
      "/cars/{id}",
      Operation("getCar", tags: ["cars"]).path("id", "Its number.", .integer(minimum: 1))
        .parameter("limit", in: .query, page).responds(200, "A car.", .json(car))
        .responds(302, "Sold.", fields: [.required("Location", .string(), "Its new place.")])
        .secured(by: .bearer("token", "Programs.")).secured(by: login, scopes: ["write"])
    ) { _, _ in HTTPResponse() }
    routes.describe(.init(title: "Cars", version: "1", text: "All `cars`.", tags: ["cars": "With wheels"]))
    let router = Router(routes, server: "test", metrics: MetricRegistry())
    let bytes = try #require(router.openAPIDocument)
    let document = try JSONValue(parsing: bytes.readable)
    #expect(document["info"]?["description"] == "All `cars`.")
    #expect(document["tags"] == [["name": "cars", "description": "With wheels"]])
    let get = try #require(document["paths"]?["/cars/{id}"]?["get"])
    #expect(get["parameters"]?[0]?["schema"] == ["type": "integer", "format": "int64", "minimum": 1])
    #expect(
      get["parameters"]?[1]?["schema"] == ["type": "integer", "minimum": 1, "maximum": 50, "default": 30])
    #expect(get["security"] == [["token": []], ["login": ["write"]]])
    #expect(
      get["responses"]?["302"]?["headers"]
        == ["Location": ["schema": ["type": "string"], "required": true, "description": "Its new place."]])
    let schema = get["responses"]?["200"]?["content"]?["application/json"]?["schema"]?["allOf"]
    let reference: JSONValue = ["$ref": "#/components/schemas/Color"]
    let null: JSONValue = ["type": "null"]
    #expect(schema?[0] == reference)
    let members = try #require(schema?[1]?["properties"])
    #expect(members["owner"] == ["type": ["string", "null"]])
    #expect(members["roof"] == ["anyOf": [reference, null]])
    #expect(
      members["parts"]
        == ["type": "object", "additionalProperties": ["type": "number"], "title": "Parts"])
    #expect(members["id"]?["deprecated"] == true)
    #expect(members["size"] == ["anyOf": [["type": "string"], ["type": "number"]]])
    let components = try #require(document["components"])
    #expect(
      components["schemas"]?["Color"]
        == ["type": "integer", "enum": [1, 4], "x-enum-varnames": ["Red", "Blue"]])
    #expect(components["securitySchemes"]?["token"]?["scheme"] == "Bearer")
    let flow = components["securitySchemes"]?["login"]?["flows"]?["authorizationCode"]
    #expect(flow?["scopes"] == ["write": "Change things"])
  }

  @Test func documentDescribesRoutes() async throws {
    try await ServerFixture.with(Self.router()) { fixture in
      let response = try await fixture.send(RoutingTests.get("/openapi.json"))
      #expect(response.contains("Content-Type: application/json\r\n"))
      let body = try #require(response.range(of: "\r\n\r\n")).upperBound
      let document = try JSONValue(parsing: String(response[body...]))
      #expect(document["openapi"] == "3.1.0")
      #expect(document["info"] == ["title": "Nodes", "version": "1.2.3", "summary": "All about nodes"])
      let paths = try #require(document["paths"]?.object)
      #expect(paths.members.map(\.key) == ["/nodes", "/nodes/{id}", "/files/{volume}/{path}"])
      let list = try #require(paths["/nodes"]?["get"])
      #expect(list["operationId"] == "listNodes")
      #expect(list["parameters"]?[0]?["schema"]?["minimum"] == 1)
      #expect(list["parameters"]?[1]?["required"] == true)
      let content = list["responses"]?["200"]?["content"]
      #expect(content?["application/json"]?["schema"]?["items"] == ["$ref": "#/components/schemas/Node"])
      #expect(content?["text/csv"] == [:])
      #expect(list["responses"]?["503"]?["content"]?["application/problem+json"] != nil)
      let put = try #require(paths["/nodes/{id}"]?["put"])
      #expect(put["operationId"] == "put_nodes_by_id")
      #expect(put["requestBody"]?["required"] == true)
      #expect(put["parameters"]?[0]?["schema"]?["format"] == "uuid")
      #expect(put["parameters"]?[0]?["description"] == "Which node.")
      let schemas = try #require(document["components"]?["schemas"]?.object)
      #expect(schemas.members.map(\.key) == ["Node", "Problem"])
      #expect(schemas["Node"]?["required"] == ["id", "size"])
    }
  }

  @Test func validatorAcceptsDocument() async throws {
    let document = try #require(Self.router().openAPIDocument)
    let script = """
      import json, sys
      from openapi_spec_validator import OpenAPIV31SpecValidator
      document = json.load(sys.stdin)
      for error in OpenAPIV31SpecValidator(document).iter_errors():
          print(list(error.absolute_path), error.message)
      # That it looks at all.
      document["paths"]["/nodes/{id}"]["put"]["parameters"] = []
      print(len(list(OpenAPIV31SpecValidator(document).iter_errors())) > 0)
      """
    let text = try #require(String(validating: document))
    #expect(try await blocking { try InteropProgram.python(script, input: text) } == "True\n")
  }
}
