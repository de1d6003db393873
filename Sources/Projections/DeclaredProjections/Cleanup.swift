import Runtime

/// Runs `body`, and then `cleanup` in any case. An error of `body` takes precedence over one of `cleanup`.
func withCleanup<Value: Sendable>(
  _ body: () async throws -> Value, cleanup: () async throws -> Void
) async throws -> Value {
  let result = await Result<Value, any Error> { try await body() }
  let cleanupResult = await Result<Void, any Error> { try await cleanup() }
  let value = try result.get()
  try cleanupResult.get()
  return value
}
