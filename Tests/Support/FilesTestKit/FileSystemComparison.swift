import Core
import Disk
public import FileInterface
import Glibc
import Namespace
import Runtime
import TestKit

/// Applies the same random operations to two file systems, and compares what they return.
///
/// Inodes, handles and times differ between the two; everything else must be equal, errors included.
public final class FileSystemComparison {
  /// A difference, with the operations that led to it.
  public struct Difference: Error, CustomStringConvertible {
    public let description: String
  }

  private struct Pair<Value> {
    let model: Value
    let other: Value
  }

  private struct OpenPair {
    let handle: Pair<FileHandle>
    let mode: OpenMode
  }

  private let model: any FileOperations
  private let other: any FileOperations
  private var random: SeededRandom
  private var directories = [Pair(model: InodeNumber.root, other: InodeNumber.root)]
  private var files: [Pair<InodeNumber>] = []
  private var handles: [OpenPair] = []
  private var history: [String] = []
  /// Offsets and sizes of writes go up to this.
  private let bytesMaximum: Int
  /// False if open files must not be deleted, because one of the file systems may restart.
  private let deletesOpenFiles: Bool
  private let clientID = UUID(high: 1, low: 2)

  /// - Parameter bytesMaximum: some stripes, so that writes cross them.
  public init(
    seed: UInt64, _ model: any FileOperations, _ other: any FileOperations, bytesMaximum: Int,
    deletesOpenFiles: Bool = true
  ) {
    self.model = model
    self.other = other
    self.bytesMaximum = bytesMaximum
    self.deletesOpenFiles = deletesOpenFiles
    random = SeededRandom(seed: seed)
  }

  /// Applies a number of operations.
  public func run(_ steps: Int) async throws {
    for _ in 0..<steps { try await step() }
  }

  /// Compares all names, attributes and contents.
  public func compareAll() async throws {
    try await compareTree(Pair(model: .root, other: .root), "")
  }

  /// Closes all handles.
  public func closeAll() async throws {
    while let last = handles.popLast() {
      _ = try await both("close") { files, side throws(FileOperationError) in
        try await files.close(side.pick(last.handle))
      } describe: { _ in
        ""
      }
    }
  }

  // MARK: Comparison

  private enum Side {
    case model, other

    func pick<Value>(_ pair: Pair<Value>) -> Value { self == .model ? pair.model : pair.other }
  }

  /// Runs an operation on both, and compares the errors and descriptions of the results.
  private func both<Output>(
    _ name: String, _ operation: (any FileOperations, Side) async throws(FileOperationError) -> Output,
    describe: (Output) -> String
  ) async throws -> Pair<Output>? {
    history.append(name)
    if history.count > 60 { history.removeFirst(30) }
    let first = await result { () throws(FileOperationError) in try await operation(model, .model) }
    let second = await result { () throws(FileOperationError) in try await operation(other, .other) }
    switch (first, second) {
    case (.success(let model), .success(let other)):
      if describe(model) != describe(other) { throw difference(describe(model), describe(other)) }
      return Pair(model: model, other: other)
    case (.failure(let model), .failure(let other)):
      if comparable(model) != comparable(other) { throw difference("\(model)", "\(other)") }
      return nil
    case (.success(let model), .failure(let other)):
      throw difference("success \(describe(model))", "\(other)")
    case (.failure(let model), .success(let other)):
      throw difference("\(model)", "success \(describe(other))")
    }
  }

  /// A deleted inode may exist for a while longer.
  private func comparable(_ error: FileOperationError) -> ErrorNumber {
    error.number == .stale ? .notFound : error.number
  }

  private func difference(_ model: String, _ other: String) -> Difference {
    Difference(
      description: "the model returned \(model), the other \(other), after:\n"
        + history.suffix(25).joined(separator: "\n"))
  }

  private func result<Output>(
    _ body: () async throws(FileOperationError) -> Output
  ) async -> Result<Output, FileOperationError> {
    do throws(FileOperationError) { return .success(try await body()) } catch { return .failure(error) }
  }

  private func describe(_ attributes: FileAttributes) -> String {
    "\(attributes.kind) \(String(attributes.mode, radix: 8)) links \(attributes.links) user \(attributes.user)"
      + " group \(attributes.group) size \(attributes.kind == .directory ? 0 : attributes.size) device \(attributes.device)"
  }

  private func compareTree(_ directory: Pair<InodeNumber>, _ path: String) async throws {
    let entries = try await both("list \(path)/") { files, side throws(FileOperationError) in
      try await Self.allEntries(of: side.pick(directory), in: files)
    } describe: { [self] entries in
      entries.map { "\($0.name): \(describe($0.attributes))" }.joined(separator: "\n")
    }
    guard let entries else { return }
    for (model, other) in zip(entries.model, entries.other) {
      let pair = Pair(model: model.attributes.inode, other: other.attributes.inode)
      if model.attributes.kind == .directory {
        try await compareTree(pair, "\(path)/\(model.name)")
      } else if model.attributes.kind == .file {
        try await compareContent(pair, "\(path)/\(model.name)")
      }
      _ = try await both("attributes of \(path)/\(model.name)") { files, side throws(FileOperationError) in
        try await files.extendedAttributes(of: side.pick(pair))
      } describe: {
        "\($0.map { "\($0)" }.sorted())"
      }
    }
  }

  private func compareContent(_ inode: Pair<InodeNumber>, _ path: String) async throws {
    _ = try await both("content of \(path)") { files, side throws(FileOperationError) in
      let opened = try await files.open(side.pick(inode), .read, as: .root)
      let content = try await files.read(opened.handle, at: 0, count: 1 << 30)
      try await files.close(opened.handle)
      return content
    } describe: {
      CheckedContent($0).description
    }
  }

  /// Lists a directory in small pages.
  private static func allEntries(
    of directory: InodeNumber, in files: any FileOperations
  ) async throws(FileOperationError) -> [FileInterface.DirectoryEntry] {
    var entries: [FileInterface.DirectoryEntry] = []
    while true {
      let page = try await files.entries(
        of: directory, after: entries.last?.cookie ?? 0, maximum: 7, as: .root)
      if page.isEmpty { break }
      entries += page
    }
    return entries.sorted { "\($0.name)" < "\($1.name)" }
  }

  // MARK: Operations

  private func pick(_ count: Int) -> Int { Int(random.next() % UInt64(count)) }

  private func name() -> ByteBuffer {
    if pick(200) == 0 { return ByteBuffer(String(repeating: "n", count: 255 + pick(2))) }
    return ByteBuffer("n\(pick(12))")
  }

  private var directory: Pair<InodeNumber> { directories[pick(directories.count)] }

  private func caller() -> Caller {
    // Files that a user may no longer open are lost in a restart.
    pick(3) == 0 && deletesOpenFiles
      ? Caller(user: UInt32(1 + pick(2)), group: UInt32(1 + pick(2)), groups: [3]) : .root
  }

  private func anyInode() -> Pair<InodeNumber> {
    if !files.isEmpty && pick(4) != 0 { return files[pick(files.count)] }
    return directory
  }

  private func step() async throws {
    let operation = pick(32)
    if !deletesOpenFiles && !handles.isEmpty && [7, 9, 10].contains(operation) { return }
    switch operation {
    case 0...2: try await create()
    case 3...5: try await createAndOpen()
    case 6: try await link()
    case 7: try await unlink()
    case 8: try await removeDirectory()
    case 9...10: try await rename()
    case 11...12: try await setAttributes()
    case 13...15: try await open()
    case 16...21: try await write()
    case 22...24: try await read()
    case 25: try await allocate()
    case 26...27: try await close()
    case 28: try await flush()
    case 29: try await extendedAttribute()
    case 30: try await lookUp()
    default: try await compareTree(directory, "…")
    }
  }

  private func create() async throws {
    let kinds: [InodeKind] = [.directory, .directory, .symbolicLink, .pipe, .file]
    let kind = kinds[pick(kinds.count)]
    let name = name()
    let directory = directory
    let caller = caller()
    // Linux gives symbolic links no other mode.
    let mode = kind == .symbolicLink ? 0o777 : UInt32(pick(0o10000))
    let node = NewNode(
      kind, mode: mode, target: kind == .symbolicLink ? ByteBuffer("target") : ByteBuffer())
    let created = try await both("create \(kind) \(name) as \(caller.user)") {
      files, side throws(FileOperationError) in
      try await files.create(node, as: name, in: side.pick(directory), as: caller)
    } describe: { [self] in
      describe($0)
    }
    guard let created else { return }
    let inode = Pair(model: created.model.inode, other: created.other.inode)
    if kind == .directory { directories.append(inode) } else { files.append(inode) }
  }

  private func createAndOpen() async throws {
    let modes: [OpenMode] = [
      [.read, .write], .write, [.write, .truncate], [.read, .write, .append], [.write, .exclusive],
    ]
    let mode = modes[pick(modes.count)]
    let name = name()
    let directory = directory
    let opened = try await both("open \(name) with \(mode.rawValue)") {
      files, side throws(FileOperationError) in
      try await files.createAndOpen(
        NewNode(.file, mode: 0o644), as: name, in: side.pick(directory), mode, as: .root)
    } describe: { [self] in
      describe($0.attributes)
    }
    guard let opened else { return }
    add(opened, mode)
    files.append(Pair(model: opened.model.attributes.inode, other: opened.other.attributes.inode))
  }

  private func add(_ opened: Pair<OpenedFile>, _ mode: OpenMode) {
    handles.append(OpenPair(handle: Pair(model: opened.model.handle, other: opened.other.handle), mode: mode))
  }

  private func open() async throws {
    let modes: [OpenMode] = [.read, [.read, .write], [.write, .append], [.write, .truncate]]
    let inode = anyInode()
    let mode = modes[pick(modes.count)]
    let caller = caller()
    let opened = try await both("open inode \(inode.model) with \(mode.rawValue) as \(caller.user)") {
      files, side throws(FileOperationError) in
      try await files.open(side.pick(inode), mode, as: caller)
    } describe: { [self] in
      describe($0.attributes)
    }
    if let opened { add(opened, mode) }
  }

  private func link() async throws {
    let inode = anyInode()
    let name = name()
    let directory = directory
    _ = try await both("link \(inode.model) as \(name)") { files, side throws(FileOperationError) in
      try await files.link(side.pick(inode), as: name, in: side.pick(directory), as: .root)
    } describe: { [self] in
      describe($0)
    }
  }

  private func unlink() async throws {
    let name = name()
    let directory = directory
    let caller = caller()
    _ = try await both("unlink \(name) as \(caller.user)") { files, side throws(FileOperationError) in
      try await files.unlink(name, in: side.pick(directory), as: caller)
    } describe: { _ in
      ""
    }
  }

  private func removeDirectory() async throws {
    let name = name()
    let directory = directory
    _ = try await both("rmdir \(name)") { files, side throws(FileOperationError) in
      try await files.removeDirectory(name, in: side.pick(directory), as: .root)
    } describe: { _ in
      ""
    }
  }

  private func rename() async throws {
    let name = self.name()
    let newName = self.name()
    let source = directory
    let target = directory
    let caller = self.caller()
    let mode = [RenameMode.replace, .replace, .keep, .exchange][pick(4)]
    _ = try await both("rename \(name) to \(newName), \(mode), as \(caller.user)") {
      files, side throws(FileOperationError) in
      try await files.rename(
        name, in: side.pick(source), to: newName, in: side.pick(target), mode, as: caller)
    } describe: { _ in
      ""
    }
  }

  private func setAttributes() async throws {
    var change = AttributeChange()
    switch pick(4) {
    case 0: change.mode = UInt32(pick(0o10000))
    case 1:
      change.user = UInt32(pick(3))
      change.group = UInt32(pick(4))
    case 2: change.modified = .at(Timestamp(nanoseconds: Int64(pick(1 << 40))))
    default: change.size = UInt64(pick(bytesMaximum))
    }
    let inode = anyInode()
    let caller = caller()
    _ = try await both("set \(change) of \(inode.model) as \(caller.user)") {
      files, side throws(FileOperationError) in
      try await files.setAttributes(change, of: side.pick(inode), through: nil, as: caller)
    } describe: { [self] in
      describe($0) + (change.modified == nil ? "" : " modified \($0.modified)")
    }
  }

  private func write() async throws {
    guard !handles.isEmpty else { return }
    let open = handles[pick(handles.count)]
    let offset = UInt64(pick(bytesMaximum))
    let count = pick(3) == 0 ? pick(bytesMaximum) : pick(200)
    let seed = UInt8(truncatingIfNeeded: random.next())
    let bytes = ByteBuffer((0..<count).map { UInt8(truncatingIfNeeded: $0 &* 7) &+ seed })
    _ = try await both("write \(count) at \(offset) to handle \(open.handle.model.rawValue)") {
      files, side throws(FileOperationError) in
      try await files.write(bytes, to: side.pick(open.handle), at: offset)
    } describe: { _ in
      ""
    }
  }

  private func read() async throws {
    guard !handles.isEmpty else { return }
    let open = handles[pick(handles.count)]
    let offset = UInt64(pick(bytesMaximum))
    let count = pick(bytesMaximum)
    _ = try await both("read \(count) at \(offset) from handle \(open.handle.model.rawValue)") {
      files, side throws(FileOperationError) in
      try await files.read(side.pick(open.handle), at: offset, count: count)
    } describe: {
      CheckedContent($0).description
    }
  }

  private func allocate() async throws {
    guard !handles.isEmpty else { return }
    let open = handles[pick(handles.count)]
    let start = UInt64(pick(bytesMaximum))
    let range = start..<start + 1 + UInt64(pick(bytesMaximum))
    let mode = [Int32(0), 1, 3, 0x10, 0x11][pick(5)]
    _ = try await both("allocate \(range) with mode \(mode)") { files, side throws(FileOperationError) in
      try await files.allocate(range, mode: mode, of: side.pick(open.handle))
    } describe: { _ in
      ""
    }
  }

  private func flush() async throws {
    guard !handles.isEmpty else { return }
    let open = handles[pick(handles.count)]
    _ = try await both("flush") { files, side throws(FileOperationError) in
      try await files.flush(side.pick(open.handle))
    } describe: { _ in
      ""
    }
  }

  private func close() async throws {
    guard !handles.isEmpty else { return }
    let open = handles.remove(at: pick(handles.count))
    _ = try await both("close handle \(open.handle.model.rawValue)") {
      files, side throws(FileOperationError) in
      try await files.close(side.pick(open.handle))
    } describe: { _ in
      ""
    }
  }

  private func extendedAttribute() async throws {
    let inode = anyInode()
    let name = ByteBuffer("user.a\(pick(3))")
    let mode = [ExtendedAttributeMode.createOrReplace, .create, .replace][pick(3)]
    let value = ByteBuffer("value \(pick(100))")
    let removes = pick(4) == 0
    _ = try await both("\(removes ? "remove" : "set") \(name) of \(inode.model), \(mode)") {
      files, side throws(FileOperationError) in
      if removes {
        try await files.removeExtendedAttribute(name, of: side.pick(inode), as: .root)
      } else {
        try await files.setExtendedAttribute(name, to: value, mode, of: side.pick(inode), as: .root)
      }
    } describe: { _ in
      ""
    }
    _ = try await both("get \(name)") { files, side throws(FileOperationError) in
      try await files.extendedAttribute(name, of: side.pick(inode))
    } describe: {
      "\($0)"
    }
  }

  private func lookUp() async throws {
    let name = name()
    let directory = directory
    let caller = caller()
    _ = try await both("look up \(name) as \(caller.user)") { files, side throws(FileOperationError) in
      try await files.lookUp(name, in: side.pick(directory), as: caller)
    } describe: { [self] in
      describe($0)
    }
  }
}

/// The length and checksum of content, with its first bytes.
private struct CheckedContent: CustomStringConvertible {
  let description: String

  init(_ bytes: ByteBuffer) {
    var hash: UInt64 = 14_695_981_039_346_656_037
    bytes.withReadableBytes { for byte in $0 { hash = (hash ^ UInt64(byte)) &* 1_099_511_628_211 } }
    description = "\(bytes.count) bytes, hash \(hash)"
  }
}
