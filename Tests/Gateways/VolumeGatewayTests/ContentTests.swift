import Core
import HTTP
import Testing

@testable import VolumeGateway

@Suite("Media types, file names and compression") struct ContentTests {
  @Test(
    arguments: [
      (".jpg", "image/jpeg"), (".JPG", "image/jpeg"), (".css", "text/css; charset=utf-8"),
      (".js", "application/javascript"),
      (".bin", "application/octet-stream"), (".zst", nil), ("", nil), (".", nil),
    ] as [(String, String?)])
  func typeDependsOnExtension(fileExtension: String, type: String?) {
    #expect(MediaTypes.type(of: fileExtension) == type)
  }

  @Test(
    arguments: [("a.tar.gz", ".gz"), ("a.b/c", ""), (".txt", ".txt"), ("a.", "."), ("", "")])
  func extensionStartsAtLastDotOfLastSegment(name: String, expected: String) {
    #expect(MediaTypes.fileExtension(of: name) == expected)
  }

  @Test(
    arguments: [
      ("", "text/plain; charset=utf-8"), ("hello", "text/plain; charset=utf-8"),
      ("a\u{1b}b", "text/plain; charset=utf-8"),
      ("\u{1}\u{2}", "application/octet-stream"), ("\n <html>", "text/html; charset=utf-8"),
      ("<!doctype HTML>", "text/html; charset=utf-8"), ("<p>", "text/html; charset=utf-8"),
      ("<px>", "text/plain; charset=utf-8"), ("<p", "text/plain; charset=utf-8"),
      ("<!-- ", "text/html; charset=utf-8"),
      (" <?xml", "text/xml; charset=utf-8"), ("%PDF-1.7", "application/pdf"), ("GIF89a", "image/gif"),
      ("RIFF....WEBPVP8 ", "image/webp"), ("RIFF....WAVE", "audio/wave"),
      ("RIFF....WAV", "text/plain; charset=utf-8"),
      ("PK\u{3}\u{4}", "application/zip"), ("\0\0\0\u{14}ftypisom\0\0\0\0mp42", "video/mp4"),
      ("\0\0\0\u{14}ftypisom\0\0\0\0isom", "application/octet-stream"),
      ("\0\0\0\u{14}ftypmp4", "application/octet-stream"), ("\0asm", "application/wasm"),
    ])
  func detectsTypeOfText(bytes: String, type: String) {
    #expect("\(Array(bytes.utf8).withUnsafeBytes(ContentSniffer.type))" == type)
  }

  @Test func detectsTypeOfBinaryData() {
    for (bytes, type) in [
      ([0x89, 0x50, 0x4e, 0x47, 0x0d, 0x0a, 0x1a, 0x0a], "image/png"), ([0xff, 0xd8, 0xff], "image/jpeg"),
      ([0x1f, 0x8b, 8], "application/x-gzip"), ([0xfe, 0xff, 1, 2], "text/plain; charset=utf-16be"),
      ([0xfe, 0xff, 1], "application/octet-stream"), ([0, 0, 1, 0], "image/x-icon"),
      ([0x1a, 0x45, 0xdf, 0xa3], "video/webm"),
      ([UInt8](repeating: 0x20, count: 34) + [0x4c, 0x50], "application/vnd.ms-fontobject"),
    ] as [([UInt8], String)] {
      #expect("\(bytes.withUnsafeBytes(ContentSniffer.type))" == type)
    }
  }

  @Test(
    arguments: [
      ("a.txt", false, "inline; filename=a.txt"), ("my file.css", false, #"inline; filename="my file.css""#),
      ("3,01637037d6", true, #"attachment; filename="3,01637037d6""#),
      (#"q"b\c"#, false, #"inline; filename="q\"b\\c""#),
      ("ü n.txt", false, "inline; filename*=utf-8''%C3%BC%20n.txt"),
      ("ü*'%(", false, "inline; filename*=utf-8''%C3%BC%2A%27%25%28"),
      ("a\nb", false, "inline; filename*=utf-8''a%0Ab"), ("tab\tx", false, "inline; filename=\"tab\tx\""),
    ])
  func formatsContentDisposition(name: String, isAttachment: Bool, field: String) {
    var buffer = ByteBuffer()
    Array(name.utf8).withUnsafeBytes {
      ContentDisposition.append($0, isAttachment: isAttachment, to: &buffer)
    }
    #expect(String(validating: buffer) == field)
  }

  @Test(
    arguments: [
      (#"attachment; filename="a b.txt""#, "a b.txt"), ("filename=x.txt", "x.txt"), ("inline; name=zz", "zz"),
      ("attachment;filename=a;name=b;", "a"), (#"form-data; name="f"; filename="q.txt""#, nil),
      (#"attachment; filename="unterminated"#, nil), ("attachment; filename=a b", nil),
      ("attachment; filename=x; filename=y", nil), ("inlinefilename=x", nil),
      (#"attachment; filename="a\c""#, #"a\c"#),
    ] as [(String, String?)])
  func readsNameFromContentDisposition(field: String, name: String?) {
    #expect(ContentDisposition.name(in: field) == name)
  }

  @Test(
    arguments: [
      (#"C:\dir\x.JPG"#, "x.JPG"), ("a/b/c.txt", "c.txt"), ("/3,01", "3,01"), ("", ""), ("/", "/"),
      ("a/", "a"),
    ])
  func lastPathSegmentIsName(path: String, name: String) {
    #expect(ContentDisposition.lastSegment(of: path) == name)
  }

  @Test(
    arguments: [
      ("text/plain", "x", true), ("text/html; charset=utf-8", "x", true), ("application/xml", "x", true),
      ("application/atom+xml", "x", true), ("application/x-javascript", "x", true), ("audio/wav", "x", true),
      ("application/json", "a.json", false), ("application/pdf", "x", false), ("image/svg+xml", "x", false),
      ("application/octet-stream", "x", false), ("", "x", true), ("application/x-foo", ".txt", true),
      ("application/zstd", "x", false), ("video/mp4", "x", false),
    ])
  func compressesCompressibleTypesOnly(type: String, name: String, isCompressed: Bool) {
    let data = ByteBuffer(String(repeating: "hello ", count: 100))
    #expect((CompressionRule.compress(data, type: type, name: name) != nil) == isCompressed)
  }

  @Test func keepsDataThatShrinksByLessThanTenPercent() {
    #expect(CompressionRule.compress(ByteBuffer("hello"), type: "text/plain", name: "x") == nil)
    #expect(CompressionRule.compress(ByteBuffer("\u{1}\u{2}"), type: "", name: "x") == nil)
  }

  @Test func encodesStoredHeaders() throws {
    var fields: HTTPFields = [
      "seaweed-x-y": "z", "SEAWEED-OWNER": "me & <you>", "Seaweed-Owner": "other", "X-Other": "1",
    ]
    let json = NeedleHeaders.encode(fields)
    #expect(String(validating: json) == #"{"Owner":"me \u0026 \u003cyou\u003e","X-Y":"z"}"#)
    let pairs = try #require(NeedleHeaders.decode(json))
    #expect(pairs.map { "\($0.name)=\($0.value)" } == ["Owner=me & <you>", "X-Y=z"])
    fields.append("Seaweed-Long", String(repeating: "a", count: 65_536))
    #expect(NeedleHeaders.encode(fields).isEmpty && NeedleHeaders.encode(["X": "1"]).isEmpty)
  }

  @Test(
    arguments: ["", "[]", "{", #"{"a":{}}"#])
  func rejectsMalformedHeaders(json: String) { #expect(NeedleHeaders.decode(ByteBuffer(json)) == nil) }
}
