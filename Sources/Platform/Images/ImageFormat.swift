import Core

public enum ImageFormat: Hashable, Sendable {
  case jpeg, png, gif, webp
}

/// The format and size of an image, read from the beginning of its file.
///
/// A small file can contain an image that exhausts the memory, so the size is checked before decoding.
public struct ImageHeader: Hashable, Sendable {
  public let format: ImageFormat
  public let size: ImageSize

  /// nil for an unknown format or a truncated header.
  public init?(_ file: UnsafeRawBufferPointer) {
    if file.starts(with: [0x89, 0x50, 0x4e, 0x47, 0x0d, 0x0a, 0x1a, 0x0a]) {
      guard file.count >= 24, file[12...].starts(with: "IHDR".utf8) else { return nil }
      format = .png
      size = ImageSize(width: Self.word(file, 16), height: Self.word(file, 20))
    } else if file.starts(with: "GIF8".utf8) {
      guard let parsed = Self.gifSize(file) else { return nil }
      format = .gif
      size = parsed
    } else if file.starts(with: "RIFF".utf8), file.count >= 30, file[8...].starts(with: "WEBP".utf8) {
      guard let parsed = Self.webpSize(file) else { return nil }
      format = .webp
      size = parsed
    } else if file.starts(with: [0xff, 0xd8]) {
      guard let parsed = Self.jpegSize(file) else { return nil }
      format = .jpeg
      size = parsed
    } else {
      return nil
    }
    if size.width <= 0 || size.height <= 0 { return nil }
  }

  private static func word(_ file: UnsafeRawBufferPointer, _ offset: Int) -> Int {
    Int(UInt32(bigEndian: file.loadUnaligned(fromByteOffset: offset, as: UInt32.self)))
  }

  private static func littleEndian16(_ file: UnsafeRawBufferPointer, _ offset: Int) -> Int {
    Int(file[offset]) | Int(file[offset + 1]) << 8
  }

  /// The size of the canvas.
  private static func gifSize(_ file: UnsafeRawBufferPointer) -> ImageSize? {
    guard file.count >= 13 else { return nil }
    return ImageSize(width: littleEndian16(file, 6), height: littleEndian16(file, 8))
  }

  private static func webpSize(_ file: UnsafeRawBufferPointer) -> ImageSize? {
    switch String(decoding: file[12..<16], as: UTF8.self) {
    case "VP8 ":
      return ImageSize(width: littleEndian16(file, 26) & 0x3fff, height: littleEndian16(file, 28) & 0x3fff)
    case "VP8L":
      let bits = littleEndian16(file, 21) | littleEndian16(file, 23) << 16
      return ImageSize(width: (bits & 0x3fff) + 1, height: (bits >> 14 & 0x3fff) + 1)
    case "VP8X":
      let width = littleEndian16(file, 24) | Int(file[26]) << 16
      return ImageSize(width: width + 1, height: (littleEndian16(file, 27) | Int(file[29]) << 16) + 1)
    default: return nil
    }
  }

  /// Searches the segments for the frame header.
  private static func jpegSize(_ file: UnsafeRawBufferPointer) -> ImageSize? {
    var segments = JPEGSegments(file)
    while let segment = segments.next() {
      // Frame headers are C0 to CF, except for three markers.
      guard 0xc0...0xcf ~= segment.marker, ![0xc4, 0xc8, 0xcc].contains(segment.marker) else { continue }
      guard segment.body.count >= 5 else { return nil }
      let bytes = UnsafeRawBufferPointer(rebasing: file[segment.body])
      return ImageSize(
        width: Int(bytes[3]) << 8 | Int(bytes[4]), height: Int(bytes[1]) << 8 | Int(bytes[2]))
    }
    return nil
  }
}

/// An iterator over the segments that precede the image data of a JPEG file.
struct JPEGSegments {
  private let file: UnsafeRawBufferPointer
  private var offset = 2

  init(_ file: UnsafeRawBufferPointer) { self.file = file }

  /// The marker and byte range of the next segment.
  mutating func next() -> (marker: UInt8, body: Range<Int>)? {
    // Any number of FF bytes may precede a marker.
    while offset < file.count, file[offset] != 0xff { offset += 1 }
    while offset < file.count, file[offset] == 0xff { offset += 1 }
    guard offset + 3 <= file.count else { return nil }
    let marker = file[offset]
    // These have no length, and do not belong here. The decoder skips them, so it could find another frame header than this search.
    guard marker >= 0xc0, !(0xd0...0xd8 ~= marker) else { return nil }
    let length = Int(file[offset + 1]) << 8 | Int(file[offset + 2])
    let body = offset + 3..<offset + 1 + max(length, 2)
    // The image data follows, or the file ends.
    guard marker != 0xda, marker != 0xd9, body.upperBound <= file.count else { return nil }
    offset = body.upperBound
    return (marker, body)
  }
}

/// The Exif orientation (tag 0x0112): the transformation that turns an image upright.
public enum ImageOrientation: UInt8, Hashable, Sendable, CaseIterable {
  case upright = 1
  case mirrored, upsideDown, upsideDownMirrored, transposed, turnedRight, transverse, turnedLeft

  public var swapsSides: Bool { rawValue >= 5 }

  /// Reads the Exif data of a JPEG file; `upright` without a valid orientation.
  public init(ofJPEG file: UnsafeRawBufferPointer) {
    var segments = JPEGSegments(file)
    self = .upright
    while let segment = segments.next() {
      guard segment.marker == 0xe1, file[segment.body].starts(with: "Exif\0\0".utf8) else { continue }
      let tiff = UnsafeRawBufferPointer(rebasing: file[segment.body].dropFirst(6))
      if let orientation = Self.tag(tiff).flatMap(Self.init(rawValue:)) { self = orientation }
      return
    }
  }

  /// Searches the first directory for the orientation tag.
  private static func tag(_ tiff: UnsafeRawBufferPointer) -> UInt8? {
    guard tiff.count >= 8 else { return nil }
    let isLittle = tiff.starts(with: "II".utf8)
    guard isLittle || tiff.starts(with: "MM".utf8) else { return nil }
    func number(_ offset: Int, bytes count: Int) -> Int? {
      guard offset >= 0, offset <= tiff.count - count else { return nil }
      let bytes = tiff[offset..<offset + count]
      return (isLittle ? Array(bytes.reversed()) : Array(bytes)).reduce(0) { $0 << 8 | Int($1) }
    }
    guard let directory = number(4, bytes: 4), let count = number(directory, bytes: 2) else { return nil }
    for index in 0..<count {
      let entry = directory + 2 + index * 12
      guard let tag = number(entry, bytes: 2) else { return nil }
      if tag == 0x0112 { return number(entry + 8, bytes: 2).flatMap(UInt8.init(exactly:)) }
    }
    return nil
  }
}
