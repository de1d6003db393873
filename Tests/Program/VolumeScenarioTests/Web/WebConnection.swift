import Foundation
import Glibc
import TestKit

/// A complete HTTP response.
struct WebResponse {
  let status: Int
  /// Fields by lowercase name.
  let fields: [String: String]
  let body: Data

  var text: String { String(decoding: body, as: UTF8.self) }

  subscript(field: String) -> String { fields[field] ?? "" }

  /// The body as JSON.
  func json() throws -> [String: Any] {
    try JSONSerialization.jsonObject(with: body) as? [String: Any] ?? [:]
  }
}

/// An HTTP connection on a plain socket, to send and read partially. It closes when it is deallocated.
final class WebConnection {
  private let socket: Int32
  private var input = Data()

  /// - Parameter receiveBytes: the size of the kernel's receive buffer, or nil for the default.
  init(_ port: UInt16, receiveBytes: Int32? = nil) throws {
    socket = Glibc.socket(AF_INET, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
    if var receiveBytes {
      setsockopt(socket, SOL_SOCKET, SO_RCVBUF, &receiveBytes, socklen_t(MemoryLayout<Int32>.size))
    }
    var timeout = timeval(tv_sec: Patience.seconds, tv_usec: 0)
    setsockopt(socket, SOL_SOCKET, SO_RCVTIMEO, &timeout, socklen_t(MemoryLayout<timeval>.size))
    var address = sockaddr_in()
    address.sin_family = sa_family_t(AF_INET)
    address.sin_port = port.bigEndian
    address.sin_addr.s_addr = UInt32(0x7f00_0001).bigEndian
    let isConnected = withUnsafePointer(to: &address) {
      $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
        connect(socket, $0, socklen_t(MemoryLayout<sockaddr_in>.size)) == 0
      }
    }
    guard isConnected else { throw TestFailure("no server listens at port \(port)") }
  }

  deinit { close(socket) }

  func send(_ data: Data) throws {
    var rest = data[...]
    while !rest.isEmpty {
      let count = rest.withUnsafeBytes { Glibc.send(socket, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL)) }
      guard count > 0 else { throw TestFailure("the server takes no more") }
      rest = rest.dropFirst(count)
    }
  }

  /// Sends a request. Content-Length is set unless `fields` has another length.
  func send(_ method: String, _ path: String, _ fields: [String: String] = [:], _ body: Data = Data()) throws
  {
    var head = "\(method) \(path) HTTP/1.1\r\nHost: test\r\nConnection: close\r\n"
    for (name, value) in fields { head += "\(name): \(value)\r\n" }
    if !body.isEmpty && fields["Content-Length"] == nil { head += "Content-Length: \(body.count)\r\n" }
    try send(Data("\(head)\r\n".utf8) + body)
  }

  /// Reads the head of a response, and no more than arrives with it.
  func receiveHead() throws -> (status: Int, fields: [String: String]) {
    while true {
      if let end = input.range(of: Data("\r\n\r\n".utf8)) {
        let lines = String(decoding: input[..<end.lowerBound], as: UTF8.self).components(separatedBy: "\r\n")
        input = input[end.upperBound...]
        let status = Int(lines[0].split(separator: " ")[1]) ?? 0
        if status == 100 { continue }
        let fields = lines.dropFirst().map { line -> (String, String) in
          let parts = line.split(separator: ":", maxSplits: 1)
          return (parts[0].lowercased(), parts.count > 1 ? parts[1].trimmingCharacters(in: .whitespaces) : "")
        }
        return (status, Dictionary(fields) { first, _ in first })
      }
      guard try receive() else { throw TestFailure("the server gave no answer") }
    }
  }

  /// Reads a complete response.
  func receive(after method: String) throws -> WebResponse {
    let (status, fields) = try receiveHead()
    if method == "HEAD" || status == 204 || status == 304 {
      return WebResponse(status: status, fields: fields, body: Data())
    }
    if let length = fields["content-length"].flatMap({ Int($0) }) {
      while input.count < length { guard try receive() else { break } }
      defer { input = input.dropFirst(length) }
      return WebResponse(status: status, fields: fields, body: Data(input.prefix(length)))
    }
    while try receive() {}
    let isChunked = fields["transfer-encoding"] == "chunked"
    return WebResponse(status: status, fields: fields, body: isChunked ? Self.unchunked(input) : Data(input))
  }

  private static func unchunked(_ data: Data) -> Data {
    var (body, rest) = (Data(), data[...])
    while let end = rest.range(of: Data("\r\n".utf8)),
      let count = Int(String(decoding: rest[..<end.lowerBound], as: UTF8.self), radix: 16), count > 0
    {
      body += rest[end.upperBound...].prefix(count)
      rest = rest[end.upperBound...].dropFirst(count + 2)
    }
    return body
  }

  private func receive() throws -> Bool {
    var piece = [UInt8](repeating: 0, count: 1 << 16)
    let count = recv(socket, &piece, piece.count, 0)
    guard count >= 0 else { throw TestFailure("the server is silent: \(errno)") }
    input += piece[..<count]
    return count > 0
  }
}

extension SeaweedServer {
  /// Sends a request, and returns the response.
  ///
  /// - Parameter port: another port than the server's own.
  func sendRequest(
    _ method: String, _ path: String, _ fields: [String: String] = [:], _ body: Data = Data(),
    port: UInt16? = nil
  ) throws -> WebResponse {
    let connection = try WebConnection(port ?? self.port)
    try connection.send(method, path, fields, body)
    return try connection.receive(after: method)
  }

  /// Uploads a file without a form.
  func upload(
    _ path: String, _ body: String, type: String = "application/octet-stream",
    _ fields: [String: String] = [:]
  ) throws -> WebResponse {
    try sendRequest("POST", path, fields.merging(["Content-Type": type]) { $1 }, Data(body.utf8))
  }
}
