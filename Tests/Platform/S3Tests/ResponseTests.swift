import Core
import Crypto
import HTTP
import HTTPClient
import Testing
import XML

@testable import S3

@Suite struct ResponseTests {
  @Test(arguments: [
    ("\"d41d8cd98f00b204e9800998ecf8427e\"", true, nil), ("d41d8cd98f00b204e9800998ecf8427e-3", true, 3),
    ("d41d8cd98f00b204e9800998ecf8427e-0", false, nil),
    ("d41d8cd98f00b204e9800998ecf8427e-10001", false, nil),
    ("d41d8cd98f00b204e9800998ecf8427e-3-3", false, 3), ("D41D8CD98F00B204E9800998ECF8427E", false, nil),
    ("abc", false, nil), ("", false, nil), ("-1", false, nil),
  ]) func parsesETags(_ text: String, isDigest: Bool, parts: Int?) {
    #expect(ObjectETag(text).isDigest == isDigest)
    if isDigest { #expect(ObjectETag(text).partCount == parts) }
  }

  @Test func computesMultipartETag() {
    let digests = ["a", "b"].map { MD5.hash(ByteBuffer($0)) }
    #expect("\(ObjectETag(ofParts: digests))" == "\"96e024ba2074fe77e8e965ba43a704be-2\"")
  }

  @Test(arguments: [
    (0, 1, 8 << 20), (1, 1, 8 << 20), (8 << 20, 1, 8 << 20), (8 << 20 + 1, 2, 8 << 20),
    ((8 << 20) * 10_000, 10_000, 8 << 20), ((8 << 20) * 10_000 + 1, 5001, 16 << 20), (5 << 40, 5120, 1 << 30),
  ]) func choosesPartSize(_ bytes: Int, count: Int, partBytes: Int) throws {
    let plan = MultipartPlan(bytes: bytes)
    #expect(plan.count == count && plan.partBytes == partBytes)
    #expect(plan[0].lowerBound == 0 && plan[count - 1].upperBound == bytes)
    #expect(plan[count - 1].count <= partBytes)
    // The part size can be derived from the number of parts.
    if count > 1 { #expect(MultipartPlan(bytes: bytes, partCount: count) == plan) }
  }

  @Test func derivesPartSizeOfOtherClients() {
    #expect(MultipartPlan(bytes: 100 << 20, partCount: 2)?.partBytes == 64 << 20)
    #expect(MultipartPlan(bytes: 100 << 20, partCount: nil)?.count == 1)
    #expect(MultipartPlan(bytes: 100 << 20, partCount: 3) == nil)
    #expect(MultipartPlan(bytes: 100, partCount: 2) == nil)
  }

  @Test(arguments: [
    ("", true, "https://s3.eu-west-1.amazonaws.com/b/k%20y/%C3%BC"),
    ("", false, "https://b.s3.eu-west-1.amazonaws.com/k%20y/%C3%BC"),
    ("http://127.0.0.1:9000", true, "http://127.0.0.1:9000/b/k%20y/%C3%BC"),
    ("example.org", false, "https://b.example.org/k%20y/%C3%BC"),
    ("https://example.org:444/base/", true, "https://example.org:444/base/b/k%20y/%C3%BC"),
  ]) func buildsPathStyleAndHostStyleURLs(_ endpoint: String, isInPath: Bool, url: String) throws {
    let address = try BucketAddress("b", endpoint: endpoint, region: "eu-west-1", isInPath: isInPath)
    #expect(try address.url(address.path(of: "k y/ü")).description == url)
  }

  @Test(arguments: [
    ("", ""), ("a/b", ""), ("..", ""), ("a b", ""), ("a", "ftp://x"), ("a", "http://"), ("a", "http://x/?y"),
    ("a", "http://x y"),
  ]) func refusesInvalidBuckets(_ name: String, endpoint: String) {
    #expect(throws: ObjectStorageError.self) { try BucketAddress(name, endpoint: endpoint, region: "r") }
  }

  @Test(arguments: [
    "<Other/>", "<ListBucketResult><Contents><Key>a</Key></Contents></ListBucketResult>",
    "<ListBucketResult><Contents><Key>a</Key><Size>-1</Size></Contents></ListBucketResult>",
    "<ListBucketResult><Contents><Key>a</Key><Size>99999999999999999999</Size></Contents></ListBucketResult>",
    "<ListBucketResult><EncodingType>url</EncodingType><Contents><Key>%zz</Key><Size>1</Size></Contents></ListBucketResult>",
    "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
  ]) func refusesInvalidListings(_ text: String) throws {
    #expect(ObjectListing(try XMLElement(parsing: ByteBuffer(text))) == nil)
  }

  @Test(arguments: [
    (
      403, "<Error><Code>InvalidAccessKeyId</Code><Message>no</Message><RequestId>7</RequestId></Error>",
      false,
      "403 Forbidden, InvalidAccessKeyId: no (request 7; check the access key)"
    ),
    (503, "<html>busy</body>", true, "503 Service Unavailable"),
    (400, "<R><Error><Code>RequestTimeout</Code></Error></R>", true, "400 Bad Request, RequestTimeout"),
    (301, "", false, "301 Moved Permanently (check the region and the endpoint)"),
  ]) func errorDescriptions(_ status: Int, body: String, isPassing: Bool, words: String) {
    let refusal = ServiceErrorResponse(HTTPResponseHead(HTTPStatus(status)), ByteBuffer(body))
    #expect(refusal.isTransient == isPassing)
    #expect(refusal.description == words)
  }
}

@Suite struct XMLTests {
  @Test func parsesDocuments() throws {
    let document = try XMLElement(
      parsing: ByteBuffer(
        """
        \u{feff}<?xml version="1.0" encoding="UTF-8"?>
        <!-- a - comment -->
        <s3:List xmlns:s3='http://s3.amazonaws.com/doc/2006-03-01/' a="&lt;b>">
          <Entry><Key>a &amp; b&#33;&#x1F600;</Key><Empty/></Entry>
          <Entry ><Key><![CDATA[<c>]]> d</Key></Entry >
        </s3:List>

        """))
    #expect(document.name == "List")
    #expect(document.all("Entry").map { $0["Key"] } == ["a & b!😀", "<c> d"])
    #expect(document.all("Entry")[0].elements[1] == XMLElement("Empty"))
    #expect(document["Missing"] == "" && document.all("Missing").isEmpty)
  }

  @Test(arguments: ["", "a", "<&>\"'", " \r\n\t ", "ä\u{7f}😀", "]]>"]) func roundTrips(
    _ text: String
  ) throws {
    let element = XMLElement("a", text, elements: [XMLElement("b", text), XMLElement("b")])
    #expect(try XMLElement(parsing: element.document) == element)
  }

  @Test(arguments: [
    "", " ", "a", "<", "<>", "< a/>", "<a", "<a>", "<a b>", "<a b=>", "<a b=c></a>", "<a b='c></a>",
    "<a></b>", "</a>",
    "<a></a", "<a/><b/>", "<a/>b", "b<a/>", "<a>&</a>", "<a>&;</a>", "<a>&b;</a>", "<a>&#;</a>",
    "<a>&#x;</a>",
    "<a>&#xD800;</a>", "<a>&#1114112;</a>", "<a>&#+1;</a>", "<a>&#x-1;</a>", "<a>&amp</a>", "<a><!-- </a>",
    "<a><![CDATA[</a>", "<![CDATA[b]]><a/>", "<?xml <a/>", "<!DOCTYPE a [<!ENTITY b \"c\">]><a>&b;</a>",
    "<a><!b></a>", "<!DOCTYPE a><a/>", "<!-- a -- b --><a/>", "<a b='<'/>", "<a>&#1;</a>",
    "<a><b></a></b>", String(repeating: "<a>", count: 40) + String(repeating: "</a>", count: 40),
  ]) func refusesInvalidDocuments(_ text: String) {
    #expect(throws: XMLError.self) { try XMLElement(parsing: ByteBuffer(text)) }
  }

  @Test func refusesInvalidUTF8() {
    let bytes = Array("<a>".utf8) + [0xff] + Array("</a>".utf8)
    #expect(throws: XMLError(reason: "not well-formed (invalid token)", offset: 3)) {
      try XMLElement(parsing: ByteBuffer(bytes))
    }
  }

  @Test func acceptsWhiteSpaceBeforeTheDeclaration() throws {
    #expect(try XMLElement(parsing: ByteBuffer(" \r\n<?xml version='1.0'?> <a/>")) == XMLElement("a"))
  }

  @Test(arguments: [("p:a", "a"), ("p:1", "p:1")]) func dropsPrefixes(_ written: String, name: String) throws
  {
    #expect(try XMLElement(parsing: ByteBuffer("<\(written)/>")).name == name)
  }

  @Test(arguments: [0, 1]) func limitsDepthAndNames(excess: Int) {
    let depth = XMLElement.depthMaximum + excess
    for text in [
      String(repeating: "<a>", count: depth) + String(repeating: "</a>", count: depth),
      "<" + String(repeating: "a", count: XMLElement.nameBytesMaximum + excess) + "/>",
    ] {
      #expect(((try? XMLElement(parsing: ByteBuffer(text))) != nil) == (excess == 0))
    }
  }

  @Test func limitsElements() throws {
    let count = XMLElement.countMaximum - 1
    let whole = "<a>" + String(repeating: "<b/>", count: count) + "</a>"
    #expect(try XMLElement(parsing: ByteBuffer(whole)).elements.count == count)
    let more = "<a>" + String(repeating: "<b/>", count: count + 1) + "</a>"
    #expect(throws: XMLError.self) { try XMLElement(parsing: ByteBuffer(more)) }
  }
}
