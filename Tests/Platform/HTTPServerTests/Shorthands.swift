import HTTP
import HTTPServer

extension Routes {
  mutating func put(
    _ pattern: RoutePattern, _ operation: Operation = Operation(), endpoint: @escaping Endpoint
  ) {
    on(.put, pattern, operation, endpoint: endpoint)
  }
}
