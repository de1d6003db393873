import Core
import Images
import Testing

@testable import struct Images.Image

@Suite struct ImageTests {
  /// Three by two pixels: red, green, blue above white, black, red.
  private static let flag =
    "iVBORw0KGgoAAAANSUhEUgAAAAMAAAACCAIAAAASFvFNAAAAEklEQVR4nGP4z8DAAMH//0PZAEfMBvpIfDkEAAAAAElFTkSuQmCC"

  private func flag() throws -> Image { try Image(decoding: Base64.standard.decode(Self.flag)) }

  /// Letters for the colours, row by row.
  private func text(_ image: borrowing Image) -> String {
    let letters: [UInt32: String] = [
      0xff0000: "r", 0x00ff00: "g", 0x0000ff: "b", 0xffffff: "w", 0: "k",
    ]
    var rows: [String] = []
    for row in 0..<image.size.height {
      var line = ""
      for column in 0..<image.size.width { line += letters[image.color(column: column, row: row)] ?? "?" }
      rows.append(line)
    }
    return rows.joined(separator: "/")
  }

  @Test(
    "Applies the EXIF orientation",
    arguments: [
      (ImageOrientation.upright, "rgb/wkr"), (.mirrored, "bgr/rkw"), (.upsideDown, "rkw/bgr"),
      (.upsideDownMirrored, "wkr/rgb"), (.transposed, "rw/gk/br"), (.turnedRight, "wr/kg/rb"),
      (.transverse, "rb/kg/wr"), (.turnedLeft, "br/gk/rw"),
    ])
  func upright(orientation: ImageOrientation, pixels: String) throws {
    #expect(text(try flag().upright(from: orientation)) == pixels)
  }

  @Test("Crops an area") func crop() throws {
    let part = try flag().cropped(to: ImageArea(left: 1, top: 0, size: ImageSize(width: 2, height: 2)))
    #expect(text(part) == "gb/kr")
  }

  @Test(
    "Scales and encodes every format",
    arguments: [ImageFormat.jpeg, .png, .gif, .webp])
  func formats(format: ImageFormat) throws {
    let file = try flag().scaled(to: ImageSize(width: 31, height: 7)).encoded(as: format)
    let header = try #require(file.withReadableBytes(ImageHeader.init))
    #expect(header.format == format && header.size == ImageSize(width: 31, height: 7))
    #expect(try Image(decoding: file).size == header.size)
  }

  @Test("Refuses huge dimensions before decoding") func bomb() throws {
    var file = [UInt8](try Base64.standard.decode(Self.flag))
    file.replaceSubrange(16..<24, with: [0, 1, 0, 0, 0, 1, 0, 0])
    #expect(
      throws: ImageError.tooLarge(ImageSize(width: 65536, height: 65536), pixelsMaximum: Image.pixelsMaximum)
    ) {
      _ = try Image(decoding: ByteBuffer(file))
    }
  }

  @Test("Refuses truncated and invalid files") func broken() throws {
    let file = try Base64.standard.decode(Self.flag)
    for count in [0, 1, 8, 20, 30, 50] {
      #expect(throws: ImageError.undecodable) { _ = try Image(decoding: file.slice(from: 0, count: count)) }
    }
    #expect(throws: ImageError.undecodable) { _ = try Image(decoding: ByteBuffer("hello")) }
  }

  @Test(
    "Reads the EXIF orientation in either byte order and ignores invalid ones",
    arguments: [
      ("4d4d002a00000008000101120003000000010006000000000000", ImageOrientation.turnedRight),
      ("49492a0008000000010012010300010000000300000000000000", .upsideDown),
      ("49492a00080000000100120103000100000009000000000000", .upright),
      ("49492a00ffffffff", .upright), ("4d4d", .upright), ("", .upright),
    ])
  func orientation(tiff: String, expected: ImageOrientation) throws {
    let body = try [UInt8]("Exif\0\0".utf8) + [UInt8](Hex.decode(tiff))
    let file: [UInt8] = [0xff, 0xd8, 0xff, 0xe1, 0, UInt8(body.count + 2)] + body + [0xff, 0xda]
    #expect(file.withUnsafeBytes { ImageOrientation(ofJPEG: $0) } == expected)
  }
}
