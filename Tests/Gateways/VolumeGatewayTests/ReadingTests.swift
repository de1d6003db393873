import Core
import Images
import Testing

@testable import VolumeGateway

@Suite("Ranges, image sizes and chunk manifests") struct ReadingTests {
  @Test(
    arguments: [
      ("bytes=0-4", .part(0..<5)), ("bytes=4-", .part(4..<16)), ("bytes=-4", .part(12..<16)),
      ("bytes=-99", .part(0..<16)),
      ("bytes=0-99", .part(0..<16)), ("bytes= 1 - 2 ", .part(1..<3)), ("bytes=+1-+3", .part(1..<4)),
      ("bytes=-0", .part(16..<16)), ("bytes=0-1,4-5", .parts([0..<2, 4..<6])),
      ("bytes=-4,-4,-4,-4", .parts([12..<16, 12..<16, 12..<16, 12..<16])),
      ("bytes=1-2,20-30", .part(1..<3)), ("bytes=0-10,5-15", .nothing), ("bytes=", .nothing),
      ("bytes=,,", .nothing),
      ("bytes=16-", .outside), ("bytes=20-3", .outside), ("bytes=3-2", .malformed), ("bytes=x", .malformed),
      ("bytes=5", .malformed), ("bytes=--1", .malformed), ("bytes=1--1", .malformed),
      ("Bytes=0-1", .malformed),
      ("bytes=20-30,x", .malformed), ("bytes=1_0-", .malformed), ("bytes=99999999999999999999-", .malformed),
      ("bytes=-", .malformed), ("", .malformed), ("bytes=0-0,\u{b}1-1", .malformed),
    ] as [(String, RangeRequest)])
  func parsesRanges(field: String, expected: RangeRequest) {
    #expect(Array(field.utf8).withUnsafeBytes { RangeRequest($0, length: 16) } == expected)
  }

  @Test func sumOfRangesDoesNotOverflow() {
    let field = Array("bytes=0-,0-,-5".utf8)
    #expect(field.withUnsafeBytes { RangeRequest($0, length: .max) } == .nothing)
  }

  @Test func rejectsTooManyRanges() {
    func request(_ count: Int) -> RangeRequest {
      let field = "bytes=" + (0..<count).map { "\($0)-\($0)" }.joined(separator: ",")
      return Array(field.utf8).withUnsafeBytes { RangeRequest($0, length: 1 << 20) }
    }
    #expect(request(RangeRequest.partsMaximum) == .parts((0..<RangeRequest.partsMaximum).map { $0..<$0 + 1 }))
    #expect(request(RangeRequest.partsMaximum + 1) == .nothing)
  }

  // MARK: Images

  private func request(_ text: String, _ fileExtension: String = ".png") -> ImageRequest? {
    ImageRequest(Array(text.utf8).withUnsafeBytes { RequestQuery($0) }, fileExtension: fileExtension)
  }

  @Test(
    arguments: [
      ("width=20", "60×40 20×13"), ("height=10", "60×40 15×10"), ("width=30&height=10", "60×40 30×10"),
      ("width=20&height=20", "40×40 20×20"), ("width=30&height=10&mode=fit", "60×40 15×10"),
      ("width=20&height=20&mode=fit", "60×40 20×13"), ("width=30&height=10&mode=fill", "60×20 30×10"),
      ("width=100&height=10", "60×40 100×10"), ("width=20&mode=fit", "60×40 20×13"),
      ("width=20&mode=fill", "60×40 20×13"),
      ("width=-5&height=10", "60×40 15×10"), ("width=60&height=40", "-"), ("width=100", "-"),
      ("crop_x1=1&crop_y1=1&crop_x2=4&crop_y2=3", "3×2 3×2"), ("crop_x2=61&crop_y2=3", "-"),
      ("crop_x2=60&crop_y2=40", "-"),
      ("crop_x2=30&crop_y2=20&width=15", "30×20 15×10"), ("width=1&height=x", "60×40 1×1"),
    ])
  func computesImageSizes(query: String, expected: String) throws {
    let plan = try #require(request(query)).plan(for: ImageSize(width: 60, height: 40))
    #expect(plan.map { "\($0.part.size) \($0.result)" } ?? "-" == expected)
  }

  @Test(
    arguments: [
      ("width=20", "", false), ("width=20", ".txt", false), ("", ".png", false), ("width=x", ".png", false),
      ("width=0", ".gif", false), ("width=20", ".JPEG", true), ("crop_x2=1&crop_y2=1", ".webp", false),
      ("crop_x1=2&crop_x2=1&crop_y2=1", ".png", false), ("width=1", ".webp", true),
    ])
  func resizesOnlyImagesOnRequest(query: String, fileExtension: String, isAsked: Bool) {
    #expect((request(query, fileExtension) != nil) == isAsked)
  }

  @Test(
    arguments: [
      (2, 2, "width=1&height=64000000", false), (2, 2, "width=1&height=16384", true),
      (2, 16_000, "width=16000&height=1", false), (3000, 2, "width=2999&height=2000", false),
      (6000, 4000, "width=5000", true),
    ])
  func limitsScaledImages(width: Int, height: Int, query: String, isAllowed: Bool) throws {
    let plan = try #require(request(query)).allowedPlan(for: ImageSize(width: width, height: height))
    #expect((plan != nil) == isAllowed)
  }

  @Test func ignoresInvalidImages() throws {
    #expect(try #require(request("width=1")).apply(to: ByteBuffer("hello")) == nil)
  }

  // MARK: Chunk manifests

  @Test func manifestSortsChunksByOffset() throws {
    let manifest = try ChunkManifest(
      parsing: ByteBuffer(
        #"{"name":"n","mime":"text/x","size":99,"chunks":[{"fid":"2,b","offset":5,"size":3},{"fid":"1,a","size":5}],"more":1}"#
      ))
    #expect(
      manifest.name == "n" && manifest.mime == "text/x" && manifest.size == 99 && manifest.byteCount == 8)
    let pieces = manifest.pieces(of: 3..<7).map { "\($0.chunk.fileID) \($0.bytes)" }
    #expect(pieces == ["1,a 3..<5", "2,b 0..<2"])
    #expect(manifest.pieces(of: 5..<8).map(\.chunk.fileID) == ["2,b"] && manifest.pieces(of: 4..<4).isEmpty)
  }

  @Test(
    arguments: [
      "", "[]", "hello", #"{"name":1}"#, #"{"size":"1"}"#, #"{"chunks":{}}"#, #"{"chunks":[1]}"#,
      #"{"chunks":[{"size":-1}]}"#,
      #"{"chunks":[{"fid":"a","size":9223372036854775807},{"fid":"b","size":1}]}"#,
    ])
  func rejectsMalformedManifests(json: String) {
    #expect(throws: RequestError.self) { try ChunkManifest(parsing: ByteBuffer(json)) }
  }

  @Test func acceptsEmptyManifest() throws {
    #expect(try ChunkManifest(parsing: ByteBuffer("{}")).byteCount == 0)
    #expect(try ChunkManifest(parsing: ByteBuffer(#"{"chunks":null}"#)).chunks.isEmpty)
  }
}
