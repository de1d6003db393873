import HTTP
import HTTPServer
import JSON

extension Routes {
  /// Adds the descriptions of operations, to routes that only serve to generate the OpenAPI document.
  mutating func describe(_ operations: [BoundOperation]) throws {
    let problem = OperationContent(
      ProblemDetailsMiddleware.contentType, .named("Problem", TypeSchema(of: Problem.self).schema))
    let job = OpenAPISchema.named("Job", TypeSchema(of: Job.self).schema)
    for operation in operations {
      let route = operation.route
      let words = route.name.split { $0 == " " || $0 == "-" }
      var described = Operation(
        words.joined(separator: "_"), summary: route.summary, tags: [String(words[0])]
      )
      .secured(
        by: .bearer("token", "The token of a principal. The scope names the right."),
        scopes: [route.right.rawValue])
      described = try operation.describingRequest(described)
      let response = TypeSchema(of: operation.responseType).schema
      switch route.kind {
      case .plain, .readsLines: described = described.responds(200, "The result.", .json(response))
      case .job:
        let result = OpenAPISchema.object([.optional("result", response.nullable)])
        described = described.responds(202, "The job, which has started.", .json(.allOf([job, result])))
      case .writesLines:
        described = described.responds(
          200, "JSON lines. After an error, the last one has only the member `problem`.",
          OperationContent(APIResponder.lineType))
      }
      for status: HTTPStatus in [400, 401, 403, 404, 409, 422, 429, 503] {
        described = described.responds(status, status.reason.description, problem)
      }
      if operation.isConditional { described = described.responds(412, "Precondition Failed", problem) }
      on(route.method, RoutePattern(OperationRoute.prefix + route.path), described) { _, _ in nil }
    }
  }
}

extension BoundOperation {
  private static let listParameters = [
    "limit": "The maximum number of items: 100 unless it is set, and at most 1000.",
    "cursor": "The member `next` of the page before, which had the same filter and order.",
    "filter": """
    Up to \(ListSelection.conditionsMaximum) conditions that must all hold, separated by commas. Each is a member of the items, one of \
    `=`, `!=`, `<`, `<=`, `>`, `>=` and `~` (contains), and a value.
    """,
    "order": """
    The member by which the items are sorted, after `-` for the largest first. The audit and the rows of a table take none.
    """,
  ]

  /// Adds the members of the request, each in its place and with its example.
  fileprivate func describingRequest(_ operation: Operation) throws -> Operation {
    var operation = operation
    var body = [TypeSchema.Member]()
    var bodyExample = JSONObject()
    let members = TypeSchema(of: requestType).members
    let example = try JSONValue(encoding: example)
    precondition(
      Set(members.map(\.name)).isSuperset(of: route.parameters + route.subject),
      "\(route.name) names a member that its request lacks")
    for member in members {
      let value = example[member.name].flatMap { $0 == .null ? JSONValue?.none : $0 }
      let schema = value.map(member.schema.example) ?? member.schema
      if route.parameters.contains(member.name) {
        operation = operation.path(
          member.name, "The \(member.name), percent-encoded.",
          member.isRequired ? schema : .string().example(value ?? ""))
      } else if member.name == VersionTag.conditionMember {
        operation = operation.parameter(
          "If-Match", in: .header, .string(), "The ETag that must still be current.")
      } else if route.hasJSONBody {
        body.append(member)
        bodyExample[member.name] = value
      } else {
        operation = operation.parameter(
          member.name, in: .query, schema, isRequired: member.isRequired,
          requestType is any PageRequest.Type ? Self.listParameters[member.name] : nil)
      }
    }
    if !body.isEmpty {
      operation = operation.accepts(.json(TypeSchema.object(body).example(.object(bodyExample))))
    }
    if route.kind == .readsLines {
      // Generators of clients leave out an operation if they know none of its media types.
      operation = operation.accepts(
        OperationContent(APIResponder.lineType),
        OperationContent("application/octet-stream", .string(format: "binary")))
    }
    return route.method == .get
      ? operation.parameter(
        "X-Varve-Position", in: .header, .string(), "The position of a change that the response must reflect."
      )
      : operation.parameter(
        "Idempotency-Key", in: .header, .string(), "A repeated request with this key gets the first response."
      )
  }
}
