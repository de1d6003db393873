import Chunks
import CommandLine
import Core
package import Disk
import Namespace
package import Runtime

/// Exports the content that can be reconstructed from chunks alone, without a log, into an ordinary
/// directory. It only reads the disks, and all calls block.
package struct FileSalvage {
  /// The state of an exported file, and the name of the folder that has the file.
  package enum Verdict: String, CaseIterable, Sendable {
    case complete, doubtful, incomplete
  }

  package struct Report: Sendable {
    package var files: [Verdict: Int] = [:]
    /// The number of disk areas that could not be read. If there are any, whole files may be missing.
    package var gaps = 0
  }

  package static let directories = FolderHash.topDirectories
  package static let reportName = "report.txt"

  private let files = LocalFileSystem()
  private let disks: SalvagedDisks
  private let target: FilePath

  package init(from roots: [FilePath], into target: FilePath) throws {
    try Self.requireUsable(target, beside: roots)
    disks = SalvagedDisks(roots)
    self.target = target
  }

  private static func requireUsable(_ target: FilePath, beside roots: [FilePath]) throws {
    let files = LocalFileSystem()
    if let root = roots.first(where: { target.components.starts(with: $0.components) }) {
      throw CommandFailure(.data, "\(target) is inside the disk \(root)", hint: "name another directory")
    }
    if try files.exists(target), try !files.list(target).isEmpty {
      throw CommandFailure(.data, "\(target) is not empty", hint: "name a new directory")
    }
  }

  /// - Parameters:
  ///   - since: leaves out the files whose chunks were all written before this time.
  ///   - progress: called with the number of `directories` that are done.
  ///   - warn: called with each line of the report that does not describe a complete file.
  package func run(since: Timestamp?, progress: (Int) -> Void, warn: (String) throws -> Void) throws -> Report
  {
    for verdict in Verdict.allCases { try files.createDirectories(target / verdict.rawValue) }
    let list = try files.open(target / Self.reportName, [.write, .create, .exclusive, .append])
    var report = Report()
    for number in 1...Self.directories {
      try Task.checkCancellation()
      let found = disks.scan(topDirectory: number)
      for gap in (number == 1 ? disks.gaps : []) + found.gaps {
        report.gaps += 1
        let line = "unreadable: \(gap.disk): \(gap.cause)"
        try list.append(line: line)
        try warn(line)
      }
      for file in found.files where since.map({ file.lastWrite >= $0 }) ?? true {
        let (verdict, line) = try export(file.withoutFormerContent)
        report.files[verdict, default: 0] += 1
        try list.append(line: line)
        if verdict != .complete { try warn(line) }
      }
      progress(number)
    }
    // Without a sync, a power failure could lose the export after the operator has erased the disks.
    try list.syncFileSystem()
    try list.close()
    return report
  }

  /// Exports a file, and returns its verdict and its line for the report. The file is moved into its folder
  /// only after all its content is written.
  private func export(_ file: SalvagedFile) throws -> (Verdict, String) {
    let draft = target / "unfinished"
    let output = try files.open(draft, [.write, .create, .exclusive])
    var lost = file.lostStripes
    // Patches have the highest indexes, so they follow their stripes.
    for stripe in file.stripes {
      try Task.checkCancellation()
      if let content = disks.content(of: stripe) {
        try output.write(content, at: Int(stripe.offset))
      } else {
        lost.append(stripe.index)
      }
    }
    try output.truncate(to: Int(clamping: file.fileBytes))
    try output.setModified(file.lastWrite)
    try output.close()

    var reasons = file.doubts
    let verdict: Verdict = !lost.isEmpty ? .incomplete : reasons.isEmpty ? .complete : .doubtful
    if !lost.isEmpty {
      let first = lost.compactMap(file.offset).min().map { ", the first at byte \($0)" } ?? ""
      reasons.insert(
        "\(lost.count.counted("stripe has", "stripes have")) too few intact chunks\(first)", at: 0)
    }
    var name = "\(verdict.rawValue)/\(file.fileID)"
    // A file that was imported twice has one ID in two folders.
    while try files.exists(target / name) { name += "+" }
    try files.rename(draft, to: target / name)
    let owner = file.description.owner.map {
      ", owner \($0.user):\($0.group), mode \(String($0.mode, radix: 8))"
    }
    let facts = "\(name): \(file.fileBytes) bytes, written \(file.lastWrite)\(owner ?? "")"
    return (verdict, ([facts] + reasons).joined(separator: "; "))
  }
}

extension File {
  fileprivate func append(line: String) throws {
    let bytes = ByteBuffer(line + "\n")
    try append(bytes.readable)
  }
}

extension SalvagedFile {
  fileprivate func offset(of index: UInt64) -> UInt64? {
    description.stripeBytes.map { StripeIndex.offset(of: index, stripeBytes: $0) }
  }

  /// The file without truncated stripes and merged patches, whose chunks a snapshot or a crash may have left
  /// behind.
  fileprivate var withoutFormerContent: SalvagedFile {
    func isCurrent(_ index: UInt64) -> Bool {
      guard StripeIndex.isPatch(index), let time = stripeTimes[index] else { return true }
      return stripeTimes[StripeIndex.base(of: index)].map { $0 <= time } ?? true
    }
    var file = self
    file.stripes = stripes.filter { isCurrent($0.index) && $0.offset < fileBytes }
    file.lostStripes = lostStripes.filter(isCurrent)
    return file
  }

  /// The reasons why the stripes that can be read may not be the last content of the file.
  fileprivate var doubts: [String] {
    var doubts: [String] = []
    if !tornStripes.isEmpty {
      doubts.append("a later write has too few chunks, so the file has former content in its place")
    }
    // A write has at least parity + 1 chunks, each on a different disk, so fewer unreadable disks cannot hide
    // it.
    if let parity = stripes.map(\.parityChunks).min(), unreadableDisks > parity {
      doubts.append("whole writes may be hidden on \(unreadableDisks.counted("disk")) with unreadable parts")
    }
    let bases = stripes.filter { !StripeIndex.isPatch($0.index) }
    if description.sharesStripes {
      doubts.append("the file is a copy, and has zeros or former content in the place of shared stripes")
    } else if lostStripes.isEmpty, let hole = firstHole {
      doubts.append("no chunk has byte \(hole), so the zeros there are either a hole or lost content")
    } else if let recorded = description.storedBytes, bases.reduce(0, { $0 + $1.contentBytes }) > recorded {
      doubts.append("the file may have former content in its holes")
    }
    return doubts
  }

  private var firstHole: UInt64? {
    var end: UInt64 = 0
    for stripe in stripes.sorted(by: { $0.offset < $1.offset }) where stripe.offset <= end {
      end = max(end, stripe.offset + UInt64(stripe.contentBytes))
    }
    return end < fileBytes ? end : nil
  }
}
