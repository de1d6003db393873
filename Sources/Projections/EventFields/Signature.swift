/// The fields that a handler takes from an event, or a query from its request.
public struct Signature: Hashable, Sendable {}
