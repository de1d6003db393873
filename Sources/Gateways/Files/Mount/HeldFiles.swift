import Core
import FileInterface
import Namespace
import Runtime

/// The leases of a mount, and the new files that only the mount has: a state machine without I/O, which `LeasingFileSystem` drives.
///
/// A file is created only under a lease that proves its name free. From the first attempt to store it the file never changes, since
/// any attempt may be the one that takes effect.
struct HeldFiles {
  struct File {
    var new: NewFile
    var attributes: FileAttributes
    let mode: OpenMode
    var content = ByteBuffer()
    /// Nil until the first attempt to store the file. False if the content follows as an ordinary write.
    var includesContent: Bool?
    var attempts = 0
    /// True once the kernel has released a closed file, which then needs no handle.
    var isReleased = false
    /// A second name in the same directory.
    var link: ByteBuffer?
    fileprivate let mayChangeOwner: Bool
    fileprivate let clockOffset: Int64
  }

  enum Lookup: Equatable {
    case found(FileAttributes)
    case absent
    /// The driver asks the node, and passes the serial to `noteAbsence`.
    case unknown(serial: UInt64?)
  }

  private struct Lease {
    let serial: UInt64
    var end: MonotonicInstant
    var granted: DirectoryLease?
    /// Names that may exist: those that came with the lease, and those that the mount has used since.
    var taken: Set<ByteBuffer> = []
    /// The last name that the node has not found.
    var absent: ByteBuffer?
    /// The number of the last call that may have changed the directory; nil if the lease has the attributes after that call.
    var outdatedBy: UInt64?
    /// The nanoseconds by which the node's clock is ahead.
    var clockOffset: Int64 = 0
  }

  static let filesMaximum = 128
  private static let namesMaximum = 65_536

  private(set) var files: [InodeNumber: File] = [:]
  /// The files for which `close` has returned, in the order of their closing.
  private(set) var closed: [InodeNumber] = []
  private(set) var lastSerial: UInt64 = 0
  private var leases: [InodeNumber: Lease] = [:]
  private var numbers: Range<UInt64> = 0..<0
  private var block: UInt64 = 0
  private var calls: UInt64 = 0
  /// The directories in which the mount has just created something, or for which it has just been refused a lease.
  private var recent: [InodeNumber: (end: MonotonicInstant, isRefused: Bool)] = [:]

  // MARK: Leases

  var serials: [UInt64] { leases.values.map(\.serial) }
  var hasLeases: Bool { !leases.isEmpty }

  func isLeased(_ directory: InodeNumber) -> Bool { leases[directory]?.granted != nil }

  private func lease(of directory: InodeNumber, at now: MonotonicInstant) -> Lease? {
    leases[directory].flatMap { now < $0.end && $0.granted != nil ? $0 : nil }
  }

  private func mayCreate(in directory: InodeNumber, at now: MonotonicInstant) -> Bool {
    guard let lease = lease(of: directory, at: now) else { return false }
    return lease.granted?.block == block && !numbers.isEmpty && lease.taken.count < Self.namesMaximum
  }

  /// Notes that the mount makes a directory, or a file in it. Returns true if a new lease is worth its cost.
  ///
  /// - Parameter writesBehind: true if even a lone file is worth a lease, because it then shares its commit.
  @discardableResult
  mutating func noteCreation(in directory: InodeNumber, at now: MonotonicInstant, writesBehind: Bool = false)
    -> Bool
  {
    let last = recent[directory].flatMap { now < $0.end ? $0 : nil }
    if directory == .root || last?.isRefused == true { return false }
    if recent.count >= 4 * DirectoryLease.countMaximum { recent = [:] }
    recent[directory] = (now.advanced(by: DirectoryLease.term), false)
    return (last != nil || writesBehind) && !mayCreate(in: directory, at: now)
  }

  /// True if the mount has created something in a directory during the last minute, but has no lease of it now.
  func expectsCreation(in directory: InodeNumber, at now: MonotonicInstant) -> Bool {
    guard let last = recent[directory], !last.isRefused else { return false }
    return now < last.end.advanced(by: .seconds(60)) && lease(of: directory, at: now) == nil
  }

  mutating func beginRequest(of directory: InodeNumber, at now: MonotonicInstant) -> (
    serial: UInt64, block: UInt64
  )? {
    guard leases[directory] == nil, leases.count < DirectoryLease.countMaximum, files(in: directory).isEmpty
    else {
      return nil
    }
    lastSerial += 1
    leases[directory] = Lease(serial: lastSerial, end: now.advanced(by: DirectoryLease.term))
    return (lastSerial, numbers.isEmpty ? 0 : block)
  }

  /// Requests take turns. A recall that has overtaken the response has ended the lease already.
  mutating func didGrant(_ lease: DirectoryLease, sent: Timestamp, received: Timestamp) {
    if lease.block != block {
      block = lease.block
      numbers = lease.block..<lease.block + DirectoryLease.numbersPerBlock
    }
    let directory = lease.directory.inode
    leases[directory]?.granted = lease
    leases[directory]?.taken.formUnion(lease.names ?? [])
    // Zero unless the response proves that the clocks differ.
    leases[directory]?.clockOffset =
      lease.granted.nanoseconds - min(max(lease.granted, sent), received).nanoseconds
  }

  /// Leaves the next files of a directory to the node, after a refusal or an error.
  mutating func didFail(in directory: InodeNumber, at now: MonotonicInstant) {
    recent[directory] = (now.advanced(by: DirectoryLease.term), true)
    leases[directory]?.end = now
  }

  /// The last file of a term gets a second to be closed.
  func due(recalled: Set<UInt64>, at now: MonotonicInstant) -> [InodeNumber] {
    leases.filter { $0.value.end.advanced(by: .seconds(1)) <= now || recalled.contains($0.value.serial) }.map(
      \.key)
  }

  /// Lets no further file be created. The driver stores the files of the directory, and passes the result to `didEnd`.
  mutating func beginEnding(_ directory: InodeNumber) -> UInt64? {
    leases[directory]?.end = MonotonicInstant(nanoseconds: 0)
    return leases[directory]?.serial
  }

  mutating func didEnd(_ directory: InodeNumber, serial: UInt64?) {
    if leases[directory]?.serial == serial { leases[directory] = nil }
  }

  // MARK: Directories

  func files(in directory: InodeNumber, named name: ByteBuffer? = nil) -> [InodeNumber] {
    files.values.filter {
      $0.new.directory == directory && (name == nil || $0.new.name == name || $0.link == name)
    }
    .map(\.new.inode).sorted()
  }

  func lookUp(_ name: ByteBuffer, in directory: InodeNumber, at now: MonotonicInstant) -> Lookup {
    if let inode = files(in: directory, named: name).first, let file = files[inode] {
      return .found(file.attributes)
    }
    guard let lease = lease(of: directory, at: now), !lease.taken.contains(name),
      (try? FileName.check(name)) != nil
    else { return .unknown(serial: nil) }
    return lease.granted?.names != nil || lease.absent == name ? .absent : .unknown(serial: lease.serial)
  }

  mutating func noteAbsence(of name: ByteBuffer, in directory: InodeNumber, serial: UInt64?) {
    if leases[directory]?.serial == serial { leases[directory]?.absent = name }
  }

  /// Precedes and follows a call with which the node changes a directory.
  mutating func noteChange(of name: ByteBuffer?, in directory: InodeNumber) {
    calls += 1
    leases[directory]?.outdatedBy = calls
    if let name { leases[directory]?.taken.insert(name) }
  }

  /// Returns the attributes if they are known, and otherwise the number for `merge`.
  func attributes(of inode: InodeNumber, at now: MonotonicInstant) -> (known: FileAttributes?, call: UInt64?)
  {
    if let file = files[inode] { return (file.attributes, nil) }
    let lease = lease(of: inode, at: now)
    return (lease?.outdatedBy == nil ? lease?.granted?.directory : nil, lease?.outdatedBy)
  }

  /// Returns attributes from the node with the times that held files have given to their directory.
  mutating func merge(_ found: FileAttributes, after call: UInt64? = nil) -> FileAttributes {
    guard let own = leases[found.inode]?.granted?.directory else { return found }
    var merged = found
    if found.changed < own.changed {
      merged.modified = own.modified
      merged.changed = own.changed
    }
    if call != nil, leases[found.inode]?.outdatedBy == call {
      leases[found.inode]?.granted?.directory = merged
      leases[found.inode]?.outdatedBy = nil
    }
    return merged
  }

  /// Returns the attributes of a leased directory if a change would leave them as they are.
  func unchanged(
    _ directory: InodeNumber, by change: AttributeChange, as caller: Caller, at now: MonotonicInstant,
    wall: Timestamp
  )
    -> FileAttributes?
  {
    guard let known = attributes(of: directory, at: now).known, let lease = lease(of: directory, at: now)
    else { return nil }
    let time = Timestamp(nanoseconds: wall.nanoseconds + lease.clockOffset)
    return change.isRedundant(for: known, as: lease.granted?.owner ?? caller, at: time) ? known : nil
  }

  /// Takes the attributes of a leased directory whose times the node has just set.
  mutating func noteTimes(of directory: FileAttributes, after call: UInt64?) {
    guard call != nil, leases[directory.inode]?.outdatedBy == call else { return }
    leases[directory.inode]?.granted?.directory = directory
    leases[directory.inode]?.outdatedBy = nil
  }

  // MARK: Files

  private static func time(_ wall: Timestamp, _ offset: Int64, after last: Timestamp) -> Timestamp {
    Timestamp(nanoseconds: max(wall.nanoseconds + offset, last.nanoseconds + 1))
  }

  /// Returns nil if the node has to create the file.
  mutating func create(
    _ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, _ mode: OpenMode, as caller: Caller,
    at now: MonotonicInstant, wall: Timestamp
  ) -> FileAttributes? {
    guard mayCreate(in: directory, at: now), lookUp(name, in: directory, at: now) == .absent,
      files.count < Self.filesMaximum, node.mode & 0o6000 == 0, var granted = leases[directory]?.granted,
      let offset = leases[directory]?.clockOffset
    else { return nil }
    let time = Self.time(wall, offset, after: granted.directory.changed)
    let new = NewFile(
      InodeNumber(numbers.removeFirst()), NewInode(.file, mode: node.mode, maskedBits: node.maskedBits),
      name: name,
      in: directory, as: caller, at: time)
    let attributes = FileAttributes(new, in: granted.directory, of: granted.owner ?? caller)
    files[new.inode] = File(
      new: new, attributes: attributes, mode: mode, mayChangeOwner: granted.owner?.user ?? 0 == 0,
      clockOffset: offset)
    granted.directory.modified = time
    granted.directory.changed = time
    leases[directory]?.granted = granted
    leases[directory]?.taken.insert(name)
    return attributes
  }

  /// Returns false if the file has to be stored first.
  mutating func write(_ bytes: ByteBuffer, to inode: InodeNumber, at offset: UInt64, wall: Timestamp) -> Bool
  {
    guard let mode = files[inode]?.mode, let count = files[inode]?.content.count,
      files[inode]?.includesContent == nil
    else { return false }
    guard offset == count || mode.contains(.append), count + bytes.count <= DirectoryLease.contentBytesMaximum
    else {
      // The first stripe should not be stored twice. But an append that has failed could not be repeated.
      files[inode]?.includesContent = mode.contains(.append)
      return false
    }
    files[inode]?.content.append(bytes)
    files[inode]?.attributes.size = UInt64(count + bytes.count)
    files[inode]?.attributes.storedBytes = UInt64(count + bytes.count)
    return set(AttributeChange(modified: .now), of: inode, wall: wall) != nil
  }

  /// Returns nil if the node might refuse the change, or if its order among the other changes matters.
  mutating func set(_ change: AttributeChange, of inode: InodeNumber, wall: Timestamp) -> FileAttributes? {
    guard var file = files[inode], file.includesContent == nil, change.size == nil else { return nil }
    let old = file.attributes
    let new = change.applied(to: old, at: Self.time(wall, file.clockOffset, after: old.changed))
    guard new.mode & 0o6000 == 0, file.mayChangeOwner || (new.user, new.group) == (old.user, old.group) else {
      return nil
    }
    var change = change
    if change.accessed != nil { change.accessed = .at(new.accessed) }
    if change.modified != nil { change.modified = .at(new.modified) }
    file.attributes = new
    file.new.change = file.new.change.followed(by: change)
    files[inode] = file
    return new
  }

  mutating func beginStoring(_ inode: InodeNumber) -> File? {
    if files[inode]?.includesContent == nil { files[inode]?.includesContent = true }
    files[inode]?.attempts += 1
    return files[inode]
  }

  @discardableResult
  mutating func remove(_ inode: InodeNumber) -> File? {
    closed.removeAll { $0 == inode }
    return files.removeValue(forKey: inode)
  }

  // MARK: Closed files

  /// Lets `close` return although the file is not stored. Returns false if the file has to be stored now.
  mutating func close(_ inode: InodeNumber) -> Bool {
    guard let file = files[inode], file.includesContent == nil else { return false }
    if !closed.contains(inode) { closed.append(inode) }
    return true
  }

  /// Returns true if a file stays held without its handle.
  mutating func release(_ inode: InodeNumber) -> Bool {
    guard closed.contains(inode), files[inode]?.includesContent != false else { return false }
    files[inode]?.isReleased = true
    return true
  }

  /// Leaves a file that could not be stored to its open handle.
  mutating func reopen(_ inode: InodeNumber) { closed.removeAll { $0 == inode } }

  /// Returns the first closed files, as far as one call can store them.
  mutating func beginBatch() -> [ClosedFile] {
    var batch: [ClosedFile] = []
    var bytes = 0
    for inode in closed.prefix(ClosedFile.batchMaximum.files) {
      guard let file = files[inode], file.isReleased, file.link == nil,
        bytes + file.content.count <= ClosedFile.batchMaximum.bytes
      else { break }
      files[inode]?.includesContent = true
      bytes += file.content.count
      batch.append(ClosedFile(file.new, content: file.content))
    }
    return batch
  }

  /// Programs save a file under a temporary name, and then rename the file, or link and unlink it.
  enum NameChange {
    case link(ByteBuffer)
    case rename(to: ByteBuffer)
    case unlink(ByteBuffer)
  }

  /// Changes the names of a closed file within its directory. Returns the file's attributes, or nil if the
  /// node has to make the change.
  mutating func apply(
    _ change: NameChange, to inode: InodeNumber, in directory: InodeNumber, at now: MonotonicInstant,
    wall: Timestamp
  ) -> FileAttributes? {
    guard var file = files[inode], closed.contains(inode), file.includesContent == nil,
      file.new.directory == directory, var granted = lease(of: directory, at: now)?.granted
    else { return nil }
    switch (change, file.link) {
    case (.link(let name), nil) where lookUp(name, in: directory, at: now) == .absent: file.link = name
    case (.rename(let name), nil) where lookUp(name, in: directory, at: now) == .absent: file.new.name = name
    case (.unlink(let name), let link?):
      if name != link { file.new.name = link }
      file.link = nil
    default: return nil
    }
    let time = Self.time(
      wall, file.clockOffset, after: max(granted.directory.changed, file.attributes.changed))
    file.attributes.links = file.link == nil ? 1 : 2
    file.attributes.changed = time
    files[inode] = file
    granted.directory.modified = time
    granted.directory.changed = time
    leases[directory]?.granted = granted
    leases[directory]?.taken.insert(file.link ?? file.new.name)
    return file.attributes
  }
}
