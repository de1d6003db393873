import HTTP
import HTTPServer
import JSON

/// Parts that several operations have.
extension Operation {
  private static let bearer: SecurityScheme = .bearer(
    "OptionalHTTPBearer", "An access token shows adult entries and private collections of its user.")
  private static let oauth: SecurityScheme = .authorizationCode(
    "HTTPBearer", "An access token with the scope of the operation.", authorizationURL: "/oauth/authorize",
    tokenURL: "/oauth/access_token",
    scopes: ["write:collection": "Change collections", "write:indices": "Change indices"])

  /// The response depends on the user, if there is one.
  func allowsUser() -> Operation { secured(by: Self.bearer) }

  func needsUser(_ scopes: String...) -> Operation { secured(by: Self.oauth, scopes: scopes) }

  // MARK: Parameters

  func id(_ name: String) -> Operation { path(name, "A number from 1.", EntitySchemas.id) }

  func subjectID() -> Operation { path("subject_id", "A number from 1.", EntitySchemas.subjectID) }

  func username() -> Operation { path("username", "The id of users who have chosen no name.") }

  /// - Parameter standard: for requests without one.
  func limit(_ standard: Int64 = 30, maximum: Int64 = 100) -> Operation {
    let schema: OpenAPISchema = .integer(minimum: 1, maximum: maximum, format: nil)
    return parameter("limit", in: .query, schema.defaulting(to: .integer(standard)))
  }

  func offset() -> Operation {
    let schema: OpenAPISchema = .integer(minimum: 0, format: nil)
    return parameter("offset", in: .query, schema.defaulting(to: 0))
  }

  // MARK: Responses

  func returns(_ schema: OpenAPISchema) -> Operation { responds(200, "Success.", .json(schema)) }

  func returnsPage(of name: String, _ element: OpenAPISchema) -> Operation {
    responds(200, "A part of the list.", .json(EntitySchemas.page(of: name, element)))
  }

  func redirects(_ text: String) -> Operation {
    responds(302, text, fields: [.optional("Location", EntitySchemas.text)])
  }

  /// A redirect to an image, whose size is in the parameter `type`.
  func image(sizes: String) -> Operation {
    parameter("type", in: .query, EntitySchemas.text, isRequired: true, sizes)
      .redirects("The image, or a standard one.")
  }

  func refuses(_ statuses: HTTPStatus...) -> Operation {
    statuses.reduce(self) { operation, status in
      operation.responds(status, status.reason.description, .json(EntitySchemas.error))
    }
  }

  /// - Parameter name: of the elements, in the name of the page's schema.
  func searches(_ body: OpenAPISchema, _ name: String, _ element: OpenAPISchema) -> Operation {
    parameter("limit", in: .query, EntitySchemas.integer, "10 without it, and 20 at most.")
      .parameter("offset", in: .query, EntitySchemas.integer)
      .accepts(.json(body)).returnsPage(of: name, element).refuses(400)
  }
}
