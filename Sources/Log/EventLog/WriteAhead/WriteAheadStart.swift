import Core
import Disk

/// The file `write-ahead-start`, with the lowest number that a write-ahead file in use can have. A file with a
/// lower number is *obsolete*: a checkpoint has removed that file, and only a lost deletion or a partial restore
/// has brought it back.
///
/// The numbers of a log's files form a *series*, which begins at random and then rises. The start says nothing
/// about files of another series. So a start that is outdated, damaged or taken from another log never hides an
/// entry that is needed.
struct WriteAheadStart: Sendable {
  static let fileName = "write-ahead-start"
  private static let magic: UInt32 = 0x5657_5331
  /// The lowest number, which gives every name 16 digits. The file stores the difference.
  private static let base: UInt64 = 1 << 63
  /// The distance from which two numbers belong to different series.
  private static let seriesLength: UInt64 = 1 << 40
  private static let beginnings = base...(.max - seriesLength)
  /// The distance that each process skips, so that the number of a removed file is not used again even if the
  /// start is outdated.
  private static let skips: ClosedRange<UInt64> = 1 << 10...1 << 16

  private let path: FilePath
  /// Nil if the file is missing or damaged.
  private(set) var number: UInt64?

  init(in log: FilePath, _ files: any FileSystem) {
    path = log / Self.fileName
    // A file that cannot be read counts as damaged, and the next checkpoint writes it again.
    if case .offset(let offset) = try? ChecksummedOffset.load(path, magic: Self.magic, from: files) {
      number = Self.base + UInt64(offset)
    }
  }

  private static func isInSeries(_ earlier: UInt64, upTo later: UInt64) -> Bool {
    earlier <= later && later - earlier < seriesLength
  }

  func isObsolete(_ file: WriteAheadFile) -> Bool {
    number.map { file.id != $0 && Self.isInSeries(file.id, upTo: $0) } ?? false
  }

  /// Returns the files that are not obsolete, the newest first. The files of other series come last.
  func live(among files: some Sequence<WriteAheadFile>) -> [WriteAheadFile] {
    func rank(_ file: WriteAheadFile) -> (Int, UInt64) {
      (number.map { Self.isInSeries($0, upTo: file.id) } == true ? 1 : 0, file.id)
    }
    return files.filter { !isObsolete($0) }.sorted { rank($0) > rank($1) }
  }

  /// Chooses the number of the first file that a process creates.
  func firstNumber(after files: some Sequence<WriteAheadFile>) -> UInt64 {
    var last = live(among: files).first?.id ?? number
    if let number, !Self.isInSeries(number, upTo: last ?? number) { last = number }
    guard let last, Self.beginnings.contains(last) else { return .random(in: Self.beginnings) }
    return last + .random(in: Self.skips)
  }

  /// Raises the start durably, as far as the files in use allow.
  ///
  /// - Parameter next: the number of the next file.
  mutating func advance(keeping kept: [WriteAheadFile], next: UInt64, _ files: any FileSystem)
    throws(FileError)
  {
    let lowest =
      live(among: kept).map(\.id).filter { $0 >= Self.base && Self.isInSeries($0, upTo: next) }.min() ?? next
    if lowest == number { return }
    // Writing in place needs no free space.
    let file = try files.open(path, number == nil ? [.write, .create, .truncate] : [.write, .create])
    try file.write(ChecksummedOffset.encode(Int64(lowest - Self.base), magic: Self.magic), at: 0)
    try file.syncData()
    if number == nil { try files.syncDirectory(path.parent) }
    number = lowest
  }
}
