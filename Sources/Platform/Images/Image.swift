public import Core

#if canImport(CGD)
  import CGD
#endif

/// A decoded image, based on libgd. It must be used by one thread at a time.
///
/// Operations take time in proportion to the image size and belong on the thread pool. Without libgd (built
/// with VARVE_IMAGES=0) all of them throw `.unavailable`.
public struct Image: ~Copyable {
  /// Larger images are neither decoded nor created: 64 million pixels take 256 MiB.
  public static let pixelsMaximum = 64 << 20

  #if canImport(CGD)
    private let handle: gdImagePtr

    private static let library = {
      var functions = cgd_functions()
      let failure = cgd_load(&functions).map { String(cString: $0) }
      return (functions: functions, failure: failure)
    }()

    /// An image exists only if the library has been loaded.
    private static var gd: cgd_functions { library.functions }

    /// Loads libgd. The first image does that too, but a server should learn of a failure when it starts.
    public static func loadLibrary() throws(ImageError) {
      if let failure = library.failure { throw .missingLibrary(failure) }
    }

    private init(_ handle: gdImagePtr?, _ step: String) throws(ImageError) {
      guard let handle else { throw .failed(step) }
      self.handle = handle
    }

    deinit { Self.gd.gdImageDestroy(handle) }

    /// Decodes an image, or the first frame of an animation.
    ///
    /// - Throws: `.undecodable`, and `.tooLarge` before decoding.
    public init(decoding file: ByteBuffer) throws(ImageError) {
      guard let header = file.withReadableBytes(ImageHeader.init) else { throw .undecodable }
      try Self.check(header.size)
      try Self.loadLibrary()
      let handle = file.withReadableBytes { bytes -> gdImagePtr? in
        // libgd takes a mutable pointer but only reads.
        let data = UnsafeMutableRawPointer(mutating: bytes.baseAddress)
        let count = Int32(clamping: bytes.count)
        return switch header.format {
        case .jpeg: Self.gd.gdImageCreateFromJpegPtr(count, data)
        case .png: Self.gd.gdImageCreateFromPngPtr(count, data)
        case .gif: Self.gd.gdImageCreateFromGifPtr(count, data)
        case .webp: Self.gd.gdImageCreateFromWebpPtr(count, data)
        }
      }
      guard let handle else { throw .undecodable }
      guard Self.gd.gdImagePaletteToTrueColor(handle) != 0 else {
        Self.gd.gdImageDestroy(handle)
        throw .failed("read")
      }
      Self.gd.gdImageAlphaBlending(handle, 0)
      Self.gd.gdImageSaveAlpha(handle, 1)
      self.handle = handle
    }

    public var size: ImageSize {
      ImageSize(width: Int(handle.pointee.sx), height: Int(handle.pointee.sy))
    }

    /// The colour of a pixel: transparency (0 to 127), red, green and blue, one byte each.
    func color(column: Int, row: Int) -> UInt32 {
      UInt32(bitPattern: Self.gd.gdImageGetTrueColorPixel(handle, Int32(column), Int32(row)))
    }

    private static func blank(_ size: ImageSize) throws(ImageError) -> Image {
      try check(size)
      let image = try Image(Self.gd.gdImageCreateTrueColor(Int32(size.width), Int32(size.height)), "created")
      Self.gd.gdImageAlphaBlending(image.handle, 0)
      Self.gd.gdImageSaveAlpha(image.handle, 1)
      return image
    }

    public func cropped(to area: ImageArea) throws(ImageError) -> Image {
      precondition(
        area.left >= 0 && area.left + area.size.width <= size.width, "the area must be within the image")
      precondition(
        area.top >= 0 && area.top + area.size.height <= size.height, "the area must be within the image")
      let part = try Self.blank(area.size)
      Self.gd.gdImageCopy(
        part.handle, handle, 0, 0, Int32(area.left), Int32(area.top), Int32(area.size.width),
        Int32(area.size.height))
      return part
    }

    /// Scales without preserving the aspect ratio.
    public func scaled(to size: ImageSize) throws(ImageError) -> Image {
      precondition(size.width > 0 && size.height > 0, "the size must be positive")
      try Self.check(size)
      _ = Self.gd.gdImageSetInterpolationMethod(handle, GD_LANCZOS3)
      let scaled = try Image(Self.gd.gdImageScale(handle, UInt32(size.width), UInt32(size.height)), "scaled")
      Self.gd.gdImageAlphaBlending(scaled.handle, 0)
      Self.gd.gdImageSaveAlpha(scaled.handle, 1)
      return scaled
    }

    /// Applies the Exif orientation.
    public func upright(from orientation: ImageOrientation) throws(ImageError) -> Image {
      let old = size
      let turned = try Self.blank(
        orientation.swapsSides ? ImageSize(width: old.height, height: old.width) : old)
      let right = old.width - 1
      let bottom = old.height - 1
      for y in 0..<turned.size.height {
        guard let target = turned.handle.pointee.tpixels[y] else { throw .failed("turned") }
        for x in 0..<turned.size.width {
          let (column, row) =
            switch orientation {
            case .upright: (x, y)
            case .mirrored: (right - x, y)
            case .upsideDown: (right - x, bottom - y)
            case .upsideDownMirrored: (x, bottom - y)
            case .transposed: (y, x)
            case .turnedRight: (y, bottom - x)
            case .transverse: (right - y, bottom - x)
            case .turnedLeft: (right - y, x)
            }
          guard let source = handle.pointee.tpixels[row] else { throw .failed("turned") }
          target[x] = source[column]
        }
      }
      return turned
    }

    /// - Parameters:
    ///   - format: GIF is reduced to 256 colours.
    ///   - quality: from 0 to 100, for JPEG and WebP.
    public func encoded(as format: ImageFormat, quality: Int = 75) throws(ImageError) -> ByteBuffer {
      var count: Int32 = 0
      let bytes =
        switch format {
        case .jpeg: Self.gd.gdImageJpegPtr(handle, &count, Int32(quality))
        case .png: Self.gd.gdImagePngPtr(handle, &count)
        case .gif: Self.gd.gdImageGifPtr(handle, &count)
        case .webp: Self.gd.gdImageWebpPtrEx(handle, &count, Int32(quality))
        }
      guard let bytes else { throw .failed("written") }
      defer { Self.gd.gdFree(bytes) }
      return ByteBuffer(copying: UnsafeRawBufferPointer(start: bytes, count: Int(count)))
    }
  #else
    public static func loadLibrary() throws(ImageError) {}

    public init(decoding file: ByteBuffer) throws(ImageError) { throw .unavailable }

    public var size: ImageSize { ImageSize(width: 0, height: 0) }
    public func cropped(to area: ImageArea) throws(ImageError) -> Image { throw .unavailable }
    public func scaled(to size: ImageSize) throws(ImageError) -> Image { throw .unavailable }
    public func upright(from orientation: ImageOrientation) throws(ImageError) -> Image { throw .unavailable }
    public func encoded(as format: ImageFormat, quality: Int = 75) throws(ImageError) -> ByteBuffer {
      throw .unavailable
    }
  #endif

  private static func check(_ size: ImageSize) throws(ImageError) {
    if size.pixels > pixelsMaximum { throw .tooLarge(size, pixelsMaximum: pixelsMaximum) }
  }
}

/// Width and height in pixels.
public struct ImageSize: Hashable, Sendable, CustomStringConvertible {
  public var width: Int
  public var height: Int

  public init(width: Int, height: Int) {
    self.width = width
    self.height = height
  }

  /// Saturates instead of overflowing.
  public var pixels: Int {
    let (product, isOver) = width.multipliedReportingOverflow(by: height)
    return isOver ? .max : product
  }

  public var description: String { "\(width)×\(height)" }
}

/// A rectangle within an image.
public struct ImageArea: Hashable, Sendable {
  public var left: Int
  public var top: Int
  public var size: ImageSize

  public init(left: Int, top: Int, size: ImageSize) {
    self.left = left
    self.top = top
    self.size = size
  }
}

public enum ImageError: Error, Equatable, Sendable, CustomStringConvertible {
  /// Unknown format or corrupt data.
  case undecodable
  case tooLarge(ImageSize, pixelsMaximum: Int)
  /// Out of memory, or an error of the library. The text names the operation.
  case failed(String)
  /// Built without libgd.
  case unavailable
  /// The text is that of the dynamic loader.
  case missingLibrary(String)

  public var description: String {
    switch self {
    case .undecodable: "the data is not a valid image"
    case .tooLarge(let size, let maximum): "an image of \(size) exceeds the limit of \(maximum) pixels"
    case .failed(let step): "the image could not be \(step)"
    case .unavailable: "built without image support"
    case .missingLibrary(let cause): "images need libgd (Debian: apt-get install libgd3): \(cause)"
    }
  }
}
