import Core
public import Disk

/// The marker file of a clean shutdown, which lets the next start skip the scan of records. It is removed
/// before the next write, and ignored unless it matches the segments. The file is text, and its last line is
/// the checksum of the other lines.
public struct CleanShutdown: Hashable, Sendable {
  /// The first retained offset.
  public let firstOffset: Int64
  public let nextOffset: Int64
  public let segments: Int
  /// Base offset of the active segment.
  public let activeBase: Int64
  /// Size of the active segment.
  public let activeBytes: Int

  private static let title = "varve clean shutdown 1"
  /// A read limit above the size of any valid file.
  static let bytesMaximum = 1024

  var text: String {
    let body = """
      \(Self.title)
      first_offset \(firstOffset)
      next_offset \(nextOffset)
      segments \(segments)
      active_base \(activeBase)
      active_bytes \(activeBytes)

      """
    return body + TextLines.checksumLine(of: body)
  }

  init(firstOffset: Int64, nextOffset: Int64, segments: Int, activeBase: Int64, activeBytes: Int) {
    self.firstOffset = firstOffset
    self.nextOffset = nextOffset
    self.segments = segments
    self.activeBase = activeBase
    self.activeBytes = activeBytes
  }

  /// Parses the format of `text`; nil for anything else.
  init?(parsing bytes: ByteBuffer) {
    guard let text = String(validating: bytes) else { return nil }
    var numbers: [Int64] = []
    for line in text.split(separator: "\n").dropFirst() {
      let words = line.split(separator: " ")
      guard words.count == 2, let number = Int64(words[1]), number >= 0 else { return nil }
      numbers.append(number)
    }
    guard numbers.count == 6, let segments = Int(exactly: numbers[2]), let bytes = Int(exactly: numbers[4])
    else { return nil }
    self.init(
      firstOffset: numbers[0], nextOffset: numbers[1], segments: segments, activeBase: numbers[3],
      activeBytes: bytes)
    // A marker has only one encoding, so this comparison also verifies the checksum.
    if self.text != text { return nil }
  }

  /// Reads a partition's marker; nil if it is missing or invalid.
  public static func read(_ directory: SegmentDirectory) throws(FileError) -> CleanShutdown? {
    do {
      return CleanShutdown(
        parsing: try directory.files.contents(of: directory.cleanShutdown, bytesMaximum: bytesMaximum))
    } catch .fileTooLarge {
      return nil
    } catch {
      if error.isNotFound { return nil }
      throw error
    }
  }

  func write(_ directory: SegmentDirectory) throws(FileError) {
    try directory.files.replace(atomically: directory.cleanShutdown, with: ByteBuffer(text))
  }

  /// Removes the marker durably. The directory is synced even if the file is gone, because an earlier attempt
  /// may have removed the file and failed to sync.
  static func remove(_ directory: SegmentDirectory) throws(FileError) {
    try unlink(in: directory)
    try directory.files.syncDirectory(directory.path)
  }

  /// Removes the markers of many partitions with one sync of their file system.
  static func removeAll(_ directories: [SegmentDirectory]) throws(FileError) {
    let log = try directories[0].files.open(directories[0].path.parent, [.read, .directory])
    for directory in directories { try unlink(in: directory) }
    try log.syncFileSystem()
  }

  private static func unlink(in directory: SegmentDirectory) throws(FileError) {
    _ = try FileError.nilIfNotFound { () throws(FileError) in
      try directory.files.remove(directory.cleanShutdown)
    }
  }
}
