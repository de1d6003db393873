import Core
import Protobuf
import Testing

@testable import GRPC

@Suite struct GRPCStatusTests {
  @Test(
    "messages are percent-encoded",
    arguments: [
      ("", ""), ("all well", "all well"), ("100 %", "100 %25"), ("zwölf\n", "zw%C3%B6lf%0A"),
      ("\u{7f}~", "%7F~"),
    ])
  func message(_ text: String, _ field: String) {
    #expect(StatusMessage.encoded(text) == field)
    #expect(StatusMessage.decoded(field) == text)
  }

  @Test(
    "invalid encodings are kept, and invalid UTF-8 is replaced",
    arguments: [
      ("50%", "50%"), ("%zz", "%zz"), ("%4", "%4"), ("%c3", "\u{fffd}"), ("%25%", "%%"), ("%c3%b6", "ö"),
    ])
  func lenient(_ field: String, _ text: String) {
    #expect(StatusMessage.decoded(field) == text)
  }

  @Test("long messages are truncated")
  func long() {
    let field = StatusMessage.encoded(String(repeating: "x", count: 5000))
    #expect(field.utf8.count == StatusMessage.bytesMaximum)
  }

  @Test(
    "unassigned codes are read as unknown",
    arguments: [
      ("0", GRPCCode.ok), ("5", .notFound), ("16", .unauthenticated), ("17", .unknown), ("-1", .unknown),
      ("+5", .unknown), ("", .unknown), ("five", .unknown), ("99999999999999999999", .unknown),
      ("05", .notFound),
    ])
  func code(_ field: String, _ code: GRPCCode) {
    #expect(GRPCCode(wire: field) == code)
  }

  @Test(
    "HTTP statuses are mapped to codes",
    arguments: [
      (400, GRPCCode.internal), (401, .unauthenticated), (403, .permissionDenied), (404, .unimplemented),
      (429, .unavailable), (502, .unavailable), (503, .unavailable), (504, .unavailable), (200, .unknown),
      (500, .unknown),
    ])
  func httpStatus(_ status: Int, _ code: GRPCCode) {
    #expect(GRPCCode(httpStatus: status) == code)
  }

  @Test(
    "a path names a service and a method",
    arguments: [
      ("/a.B/C", GRPCPath(service: "a.B", method: "C")), ("/a.B", nil), ("a.B/C", nil), ("/a.B/C/", nil),
      ("//C", nil),
      ("/a.B/", nil), ("", nil), ("/a.B/C/D", nil),
    ])
  func path(_ text: String, _ path: GRPCPath?) {
    #expect(GRPCPath(path: text) == path)
    if let path { #expect(path.path == text) }
  }

  @Test(
    "only protobuf content types are accepted",
    arguments: [
      ("application/grpc", true), ("application/grpc+proto", true), ("Application/GRPC; charset=utf-8", true),
      ("application/grpc ;x=y", true), ("application/grpc+json", false), ("application/grpc-web", false),
      ("text/plain", false), ("", false),
    ])
  func contentType(_ field: String, _ isTaken: Bool) {
    #expect(Array(field.utf8).withUnsafeBytes { GRPCContentType.isGRPC($0) } == isTaken)
  }
}

private func info(_ reason: String) -> Google_Rpc_ErrorInfo {
  var info = Google_Rpc_ErrorInfo()
  info.reason = reason
  info.domain = "varve.example.com"
  info.metadata = ["lease": "7"]
  return info
}

@Suite struct GRPCStatusDetailsTests {
  @Test func findsDetailsByType() throws {
    var retry = Google_Rpc_RetryInfo()
    retry.retryDelay.seconds = 3
    var bad = Google_Rpc_BadRequest()
    bad.fieldViolations = [.init()]
    bad.fieldViolations[0].field = "addresses[2].port"
    let status = GRPCStatus(
      .aborted, "the lease is over", details: [info("LEASE_EXPIRED"), retry, bad, info("LATER")])
    #expect(status.code == .aborted && status.message == "the lease is over")
    #expect(try status.detail(Google_Rpc_ErrorInfo.self) == info("LEASE_EXPIRED"))
    #expect(try status.detail(Google_Rpc_RetryInfo.self) == retry)
    #expect(try status.detail() == bad)
    #expect(try status.detail(Google_Rpc_Help.self) == nil)
    let decoded = try #require(try status.decodedDetails())
    #expect(decoded.code == 10 && decoded.message == "the lease is over")
    #expect(
      decoded.details.map(\.typeURL)
        == ["ErrorInfo", "RetryInfo", "BadRequest", "ErrorInfo"].map {
          "type.googleapis.com/google.rpc.\($0)"
        })
  }

  @Test func missingDetailsAreNil() throws {
    let status = GRPCStatus(.notFound, "gone")
    #expect(try status.decodedDetails() == nil && status.detail(Google_Rpc_ErrorInfo.self) == nil)
    let empty = GRPCStatus(.notFound, "gone", details: [any Message]())
    #expect(try empty.decodedDetails()?.details.isEmpty == true)
  }

  /// Details that do not fit are omitted; later ones that fit are kept.
  @Test func detailsStayWithinTrailers() throws {
    let large = info(String(repeating: "A", count: GRPCStatus.DetailsLimit.bytes))
    let half = info(String(repeating: "B", count: GRPCStatus.DetailsLimit.bytes / 2))
    let status = GRPCStatus(
      .internal, String(repeating: "é", count: 4000), details: [large, half, half, info("LAST")])
    let decoded = try #require(try status.decodedDetails())
    #expect(try decoded.details.map { try $0.unpack() } == [half, info("LAST")])
    #expect(decoded.message.utf8.count == GRPCStatus.DetailsLimit.messageBytes)
    #expect(status.message.count == 4000)
    #expect(try #require(status.details).count <= GRPCStatus.DetailsLimit.bytes)
  }

  @Test func refusesInvalidDetails() {
    for damaged: [UInt8] in [[0xff], [0x1a, 0x05, 0x0a], [0x12, 0x01, 0xff]] {
      let status = GRPCStatus(.unknown, "", details: ByteBuffer(damaged))
      #expect(throws: ProtobufError.self) { try status.decodedDetails() }
      #expect(throws: ProtobufError.self) { try status.detail(Google_Rpc_ErrorInfo.self) }
    }
  }
}
