public import Protobuf

/// A method with its message types. Generated code declares it.
public struct GRPCMethod<Request: Message, Response: Message>: Hashable, Sendable {
  public let path: GRPCPath
  public let kind: GRPCMethodKind

  public init(_ path: GRPCPath, _ kind: GRPCMethodKind) {
    self.path = path
    self.kind = kind
  }
}

/// The streaming mode of a method.
public enum GRPCMethodKind: Hashable, Sendable {
  case unary
  case clientStreaming
  case serverStreaming
  case bidirectional

  public var streamsRequests: Bool { self == .clientStreaming || self == .bidirectional }
}

/// The path of a method: `/package.Service/Method`.
public struct GRPCPath: Hashable, Sendable {
  /// Includes the package.
  public let service: String
  public let method: String

  public init(service: String, method: String) {
    self.service = service
    self.method = method
  }

  package init?(path: String) {
    let parts = path.split(separator: "/", omittingEmptySubsequences: false)
    guard parts.count == 3, parts[0].isEmpty, !parts[1].isEmpty, !parts[2].isEmpty else { return nil }
    self.init(service: String(parts[1]), method: String(parts[2]))
  }

  public var path: String { "/\(service)/\(method)" }
}

/// The `content-type` of calls.
package enum GRPCContentType {
  package static let protobuf = "application/grpc+proto"

  /// Matches calls with Protobuf messages.
  package static func isGRPC(_ field: UnsafeRawBufferPointer) -> Bool {
    let type = field.prefix { $0 != UInt8(ascii: ";") && $0 != UInt8(ascii: " ") }
    return matches(type, "application/grpc") || matches(type, "application/grpc+proto")
  }

  private static func matches(_ bytes: Slice<UnsafeRawBufferPointer>, _ type: StaticString) -> Bool {
    guard bytes.count == type.utf8CodeUnitCount else { return false }
    let expected = UnsafeBufferPointer(start: type.utf8Start, count: type.utf8CodeUnitCount)
    return zip(bytes, expected).allSatisfy { ($0 | 0x20) == ($1 | 0x20) && ($0 == $1 || $0 >= 0x40) }
  }
}
