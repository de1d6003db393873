import Core
import HTTP
import Images
import Needles
import Testing

@testable import VolumeGateway

@Suite struct UploadTests {
  private func form(
    _ body: String, cut: Int = .max, maximum: Int = 100, type: String = "multipart/form-data; boundary=b"
  ) throws -> UploadedFile {
    let field: MediaTypeField
    do { field = try MediaTypeField(type) } catch { throw UploadError.refused(error) }
    var form = try UploadForm(field, bytesMaximum: maximum)
    var rest = ByteBuffer(body)
    while !rest.isEmpty {
      form.append(rest.split(min(cut, rest.count)))
      guard try form.needsMore() else { break }
    }
    return try form.file()
  }

  private static let file =
    "--b\r\nContent-Disposition: form-data; name=\"f\"; filename=\"C:\\a\\x.JPG\"\r\nContent-Type: image/x\r\n\r\n"
  private static let field = "--b\r\nContent-Disposition: form-data; name=\"ttl\"\r\n\r\n3d\r\n"

  @Test(arguments: [1, 3, 1000])
  func firstPartWithFileNameIsFile(cut: Int) throws {
    let file = try form("\(Self.field)\(Self.file)hello\r\n--b\r\nnonsense", cut: cut)
    #expect(
      String(validating: file.data) == "hello" && file.name == "x.JPG" && file.declaredType == "image/x"
        && file.isPart)
    #expect(file.formFields.map(\.name) == ["ttl"] && file.formFields.map(\.value) == ["3d"])
  }

  @Test func firstPartIsFileWhenNoneHasName() throws {
    let file = try form("\(Self.field)--b\r\n\r\nsecond\r\n--b--\r\n")
    #expect(String(validating: file.data) == "3d" && file.name == "" && file.declaredType == "")
  }

  @Test func partMayHaveNoHeaders() throws {
    #expect(String(validating: try form("--b\r\n\r\nhello\r\n--b--\r\n").data) == "hello")
  }

  @Test(
    arguments: [
      ("", "multipart/form-data; boundary=b", "EOF"), ("--b--\r\n", "multipart/form-data; boundary=b", "EOF"),
      ("x", "multipart/form-data", "boundary"), ("x", "", "isn't multipart/form-data"),
      ("x", "application/form-data", "isn't multipart/form-data"),
      ("--b\r\nx\r\n\r\n", "multipart/form-data; boundary=b", ""),
    ])
  func rejectsMalformedForms(body: String, type: String, words: String) {
    do {
      Issue.record("taken for \(try form(body, type: type).data)")
    } catch UploadError.refused(let refusal) {
      #expect(refusal.explanation.contains(words) || words.isEmpty)
    } catch {
      Issue.record(error)
    }
  }

  @Test func limitsFileSize() throws {
    #expect(try form("\(Self.file)12345\r\n--b--", maximum: 5).data.count == 5)
    do {
      _ = try form("\(Self.file)123456\r\n--b--", maximum: 5)
      Issue.record("it is too long")
    } catch UploadError.refused(let refusal) {
      #expect(refusal.explanation == "file over the limited 5 bytes")
    }
  }

  // MARK: Needles

  private func needle(
    _ name: String, _ type: String, isPart: Bool = false, _ data: ByteBuffer = ByteBuffer("hello"),
    digest: String = "",
    isCompressed: Bool = false, isManifest: Bool = false
  ) throws(RequestError) -> UploadedNeedle {
    var file = UploadedFile()
    file.data = data
    file.name = name
    file.declaredType = type
    file.isPart = isPart
    file.expectedDigest = digest
    file.isCompressed = isCompressed
    var options = UploadOptions(lastModified: 1_700_000_000)
    options.isChunkManifest = isManifest
    return try UploadedNeedle(file, options, id: 1, cookie: 2)
  }

  @Test(
    arguments: [
      ("3,01", "application/octet-stream", false, "application/octet-stream"),
      ("x.JPG", "application/octet-stream", true, "image/jpeg"),
      ("x.jpg", "image/jpeg", false, "image/jpeg"), ("x.jpg", "image/jpeg", true, "image/jpeg"),
      ("x.jpg", "image/x", true, "image/x"),
      ("x.jpg", "", false, "image/jpeg"), ("x.bin", "", true, ""), ("x", "", true, ""),
      (".jpg", "", true, ""),
      ("a.txt", "text/plain", true, "text/plain"),
    ])
  func determinesMediaType(name: String, declared: String, isPart: Bool, expected: String) throws {
    let upload = try needle(name, declared, isPart: isPart)
    #expect(upload.mime == expected && upload.needle.mime == ByteBuffer(expected))
    #expect(upload.needle.flags.isSuperset(of: [.hasName, .hasMime, .hasLastModified]))
  }

  @Test func manifestKeepsDeclaredType() throws {
    #expect(try needle("x.jpg", "application/json", isManifest: true).mime == "application/json")
    let part = try needle("x.jpg", "application/json", isPart: true, isManifest: true)
    #expect(part.mime == "" && part.needle.flags.contains(.isChunkManifest))
  }

  @Test func omitsNamesAndTypesOf256Bytes() throws {
    let long = String(repeating: "a", count: 256)
    let upload = try needle(long, long)
    #expect(upload.needle.flags == [.hasLastModified] && upload.needle.name.isEmpty && upload.name.isEmpty)
    #expect(try needle(String(long.dropLast()), "").needle.flags.contains(.hasName))
  }

  @Test func digestIsThatOfUncompressedFile() throws {
    let hello = "XUFAKrxLKna5cZ2REBfFkg=="
    let plain = ByteBuffer("hello")
    #expect(try needle("x", "", digest: hello).digest == hello)
    let compressed = try ContentEncoder.encode(plain, as: .gzip)
    let upload = try needle("x", "", compressed, digest: hello, isCompressed: true)
    #expect(
      upload.byteCount == 5 && upload.needle.flags.contains(.isCompressed) && upload.needle.data == compressed
    )
    #expect(try needle("x", "", plain, isCompressed: true).byteCount == 5)
    do {
      _ = try needle("x", "", digest: "xxx")
      Issue.record("the digest is another")
    } catch {
      #expect(
        error.explanation
          == "Content-MD5 is xxx, but the 5 bytes of the upload have the digest \(hello)")
    }
  }

  @Test func compressesTextExceptForReplicas() throws {
    let text = ByteBuffer(String(repeating: "hello ", count: 100))
    let upload = try needle("x", "text/plain", text)
    #expect(
      upload.needle.flags.contains(.isCompressed) && upload.byteCount == 600 && upload.needle.data.count < 100
    )
    #expect(
      GzipContent.expand(upload.needle.data, bytesMaximum: 1 << 20) == text
        && GzipContent.isGzip(upload.needle.data))
    var file = UploadedFile()
    var options = UploadOptions(lastModified: 1)
    file.data = text
    file.declaredType = "text/plain"
    options.isReplica = true
    #expect(try UploadedNeedle(file, options, id: 1, cookie: 2).needle.data == text)
  }

  @Test func rotatesPhotographAndRemovesOrientation() throws {
    let picture = try Base64.standard.decode(
      "iVBORw0KGgoAAAANSUhEUgAAAAYAAAAECAIAAAAiZtkUAAAAEklEQVR4nGP4z8CAhtD5RAsBAKTRF+lZezHiAAAAAElFTkSuQmCC")
    let photograph = try Image(decoding: picture).encoded(as: .jpeg)
    // The orientation is after the file's first two bytes.
    var turned = ByteBuffer([0xff, 0xd8])
    turned.append(try Hex.decode("ffe100224578696600004d4d002a00000008000101120003000000010006000000000000"))
    turned.append(photograph.slice(from: 2, count: photograph.count - 2))
    var file = UploadedFile()
    var options = UploadOptions(lastModified: 1)
    file.data = turned
    file.declaredType = "image/jpeg"
    #expect(try UploadedNeedle(file, options, id: 1, cookie: 2).needle.data == turned)
    options.fixesOrientation = true
    let upright = try UploadedNeedle(file, options, id: 1, cookie: 2).needle.data
    let header = try #require(upright.withReadableBytes(ImageHeader.init))
    #expect(header.size == ImageSize(width: 4, height: 6))
    #expect(upright.withReadableBytes(ImageOrientation.init(ofJPEG:)) == .upright)
  }

  @Test func limitsDecompressedLength() throws {
    var file = UploadedFile()
    file.data = try ContentEncoder.encode(ByteBuffer("hello"), as: .gzip)
    file.isCompressed = true
    #expect(GzipContent.expand(file.data, bytesMaximum: 4) == nil)
    var options = UploadOptions(lastModified: 1)
    options.expandedBytesMaximum = 5
    #expect(try UploadedNeedle(file, options, id: 1, cookie: 2).byteCount == 5)
    options.expandedBytesMaximum = 4
    #expect(throws: RequestError.self) { try UploadedNeedle(file, options, id: 1, cookie: 2) }
  }

  @Test(arguments: [(0..<10, "helloworld"), (3..<7, "lowo"), (9..<10, "d"), (10..<10, "")])
  func readsRangeAcrossGzipMembers(part: Range<Int>, expected: String) throws {
    var data = try ContentEncoder.encode(ByteBuffer("hello"), as: .gzip)
    data.append(try ContentEncoder.encode(ByteBuffer("world"), as: .gzip))
    let reader = try GzipReader(data, part: part)
    var text = ByteBuffer()
    while let piece = try reader.next() { text.append(piece) }
    #expect(text == ByteBuffer(expected))
  }

  @Test func rejectsInvalidGzip() throws {
    var data = try ContentEncoder.encode(ByteBuffer("hello"), as: .gzip)
    #expect(GzipContent.expand(data.slice(from: 0, count: 15), bytesMaximum: 1 << 20) == nil)
    data.append("junk")
    #expect(GzipContent.expand(data, bytesMaximum: 1 << 20) == nil)
  }
}

@Suite struct MediaTypeFieldTests {
  @Test(
    arguments: [
      ("multipart/form-data; boundary=b", "multipart/form-data", "b"),
      (#"Multipart/Form-Data; x=1; boundary="a b""#, "multipart/form-data", "a b"),
      ("application/x-www-form-urlencoded; charset=utf-8", "application/x-www-form-urlencoded", nil),
      ("x", "x", nil), ("text/plain;", "text/plain", nil), ("", "", nil),
    ] as [(String, String, String?)])
  func parsesContentType(text: String, essence: String, boundary: String?) throws {
    let type = try MediaTypeField(text)
    #expect(type.essence == essence && type.boundary == boundary && type.text == text)
    #expect(type.isForm == (text.isEmpty || essence.hasSuffix("form-data")))
    #expect(type.isQuery == essence.hasSuffix("urlencoded"))
  }

  @Test func fieldsOfRequestAreParsedAlike() throws {
    for text in [MediaTypes.unknown, "text/plain; charset=utf-8"] {
      let type = try MediaTypeField(of: ["Content-Type": text])
      let other = try MediaTypeField(text)
      #expect(type.text == text && type.essence == other.essence && type.boundary == other.boundary)
    }
    #expect(try MediaTypeField(of: HTTPFields()).isForm)
  }

  @Test(
    arguments: [
      ("/x", "mime: no media type"), ("a/", "mime: expected token after slash"),
      ("a/b c", "mime: unexpected content after media subtype"),
      ("a/b;c", "mime: invalid media parameter"), ("a/b; c=1; C=2", "mime: duplicate parameter name"),
      ("multipart/form-data; boundary=", "mime: invalid media parameter"),
    ])
  func rejectsInvalidContentTypes(text: String, explanation: String) {
    let refusal = #expect(throws: RequestError.self) { _ = try MediaTypeField(text) }
    #expect(refusal?.explanation == explanation)
  }
}
