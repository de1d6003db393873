import Core
import Images

/// The limits on images that are changed. A pixel takes four bytes, and a short file can have many of them.
enum ImageLimits {
  /// The number of images that are processed at a time.
  static let concurrentMaximum = 2
  /// The maximum length of an image that is stored in chunks.
  static let chunkedBytesMaximum = 32 << 20
  /// Each row and column takes memory of its own, however few pixels it has.
  private static let sideMaximum = 16_384
  /// The pixels that any image may have.
  private static let basePixels = 4 << 20
  /// The further pixels for each byte of the file. Photos have about four.
  private static let pixelsPerByte = 8
  private static let pixelsMaximum = 32 << 20

  /// The size of the image in `file`; nil when there is none, or it is too large.
  static func sizeIfDecodable(_ file: ByteBuffer) -> ImageSize? {
    guard let size = file.withReadableBytes(ImageHeader.init)?.size else { return nil }
    return fits(size, pixels: min(basePixels + file.count * pixelsPerByte, pixelsMaximum)) ? size : nil
  }

  static func allowsScaling(_ source: ImageSize, to result: ImageSize) -> Bool {
    // libgd scales the rows first, into an image with the new width and the old height.
    let largest = ImageSize(width: result.width, height: max(source.height, result.height))
    return fits(largest, pixels: max(source.pixels, basePixels))
  }

  private static func fits(_ size: ImageSize, pixels: Int) -> Bool {
    max(size.width, size.height) <= sideMaximum && size.pixels <= pixels
  }
}

/// The image transformation that a read requests: cropping, scaling and the output format.
struct ImageRequest: Equatable, Sendable {
  /// The way to fit an image into a box with another aspect ratio.
  enum Mode: Equatable, Sendable {
    /// Scaled to the box without regard to the aspect ratio, except that a square box gets the center of the
    /// image.
    case resize
    /// Scaled until the whole image fits into the box.
    case fit
    /// Scaled until it covers the box, and cropped to the center.
    case fill
  }

  /// The area to crop first.
  var area: ImageArea?
  /// In pixels; 0 for any width.
  var width = 0
  /// In pixels; 0 for any height.
  var height = 0
  var mode = Mode.resize
  /// The output format.
  var format: ImageFormat

  /// Parses the query; nil when it requests no change, or the extension is not that of an image.
  init?(_ query: RequestQuery, fileExtension: String) {
    switch fileExtension.lowercased() {
    case ".jpg", ".jpeg": format = .jpeg
    // As in SeaweedFS, WebP images are returned as PNG.
    case ".png", ".webp": format = .png
    case ".gif": format = .gif
    default: return nil
    }
    if fileExtension.lowercased() != ".webp" { area = Self.area(query) }
    width = max(0, Self.number(query["width"]))
    height = max(0, Self.number(query["height"]))
    mode = query["mode"] == "fit" ? .fit : query["mode"] == "fill" ? .fill : .resize
    if area == nil && width == 0 && height == 0 { return nil }
  }

  private static func area(_ query: RequestQuery) -> ImageArea? {
    let left = number(query["crop_x1"])
    let top = number(query["crop_y1"])
    let right = number(query["crop_x2"])
    let bottom = number(query["crop_y2"])
    guard left >= 0, top >= 0, right > left, bottom > top else { return nil }
    return ImageArea(left: left, top: top, size: ImageSize(width: right - left, height: bottom - top))
  }

  /// Malformed numbers count as 0.
  private static func number(_ text: String) -> Int { Int32(text).map(Int.init) ?? 0 }

  // MARK: Sizes

  /// The area to crop and the final size for an image of `size`; nil to leave the image as it is.
  func plan(for size: ImageSize) -> (part: ImageArea, result: ImageSize)? {
    var part = ImageArea(left: 0, top: 0, size: size)
    // An area that exceeds the image is ignored.
    if let area, area.left + area.size.width <= size.width, area.top + area.size.height <= size.height {
      part = area
    }
    let isLarger = (width > 0 && part.size.width > width) || (height > 0 && part.size.height > height)
    guard isLarger else { return part.size == size ? nil : (part, part.size) }
    let box = ImageSize(width: width, height: height)
    if width == 0 || height == 0 { return (part, Self.proportional(part.size, box)) }
    let isSquareBox = width == height && part.size.width != part.size.height
    switch mode {
    case .fit: return (part, Self.fitting(part.size, box))
    case .resize where !isSquareBox: return (part, box)
    case .resize, .fill:
      let middle = Self.middle(of: part.size, shapedAs: box)
      return (ImageArea(left: part.left + middle.left, top: part.top + middle.top, size: middle.size), box)
    }
  }

  /// `size` scaled to the one side that `box` has.
  private static func proportional(_ size: ImageSize, _ box: ImageSize) -> ImageSize {
    if box.width > 0 {
      let height = Double(box.width) * Double(size.height) / Double(size.width)
      return ImageSize(width: box.width, height: max(1, Int(height.rounded())))
    }
    let width = Double(box.height) * Double(size.width) / Double(size.height)
    return ImageSize(width: max(1, Int(width.rounded())), height: box.height)
  }

  /// The largest size with the same aspect ratio that fits into `box`.
  private static func fitting(_ size: ImageSize, _ box: ImageSize) -> ImageSize {
    let shape = Double(size.width) / Double(size.height)
    if shape > Double(box.width) / Double(box.height) {
      return ImageSize(width: box.width, height: max(1, Int(Double(box.width) / shape)))
    }
    return ImageSize(width: max(1, Int(Double(box.height) * shape)), height: box.height)
  }

  /// The largest centered area of an image that has the aspect ratio of `box`.
  private static func middle(of size: ImageSize, shapedAs box: ImageSize) -> ImageArea {
    let shape = Double(box.width) / Double(box.height)
    let isWide = Double(size.width) / Double(size.height) > shape
    let width = isWide ? max(1, Int((Double(size.height) * shape).rounded())) : size.width
    let height = isWide ? size.height : max(1, Int((Double(size.width) / shape).rounded()))
    let part = ImageSize(width: min(width, size.width), height: min(height, size.height))
    return ImageArea(left: (size.width - part.width) / 2, top: (size.height - part.height) / 2, size: part)
  }

  // MARK: Transformation

  /// The plan for an image of `size`; nil also when its result would be too large.
  func allowedPlan(for size: ImageSize) -> (part: ImageArea, result: ImageSize)? {
    plan(for: size).flatMap { ImageLimits.allowsScaling($0.part.size, to: $0.result) ? $0 : nil }
  }

  /// The transformed image; nil when `file` is to be served unchanged, is not an image, or exceeds the limits.
  /// Runs long: call it on the pool.
  func apply(to file: ByteBuffer) -> ByteBuffer? {
    guard let size = ImageLimits.sizeIfDecodable(file), allowedPlan(for: size) != nil else { return nil }
    do {
      var image = try Image(decoding: file)
      guard let plan = allowedPlan(for: image.size) else { return nil }
      if plan.part.size != image.size { image = try image.cropped(to: plan.part) }
      if plan.result != image.size { image = try image.scaled(to: plan.result) }
      return try image.encoded(as: format)
    } catch {
      // An image that cannot be decoded is served unchanged: clients send these parameters for any file with
      // the extension.
      return nil
    }
  }
}
