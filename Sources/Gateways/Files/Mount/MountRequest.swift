import CFuse
import Core
import Disk
import FileInterface
import Glibc
import Namespace
import Runtime

/// A request of the kernel. It gets one reply, on the loop that received it.
///
/// `@unchecked Sendable`: libfuse locks what requests share.
struct MountRequest: @unchecked Sendable {
  /// Executes the request and replies to it, or throws what is replied then.
  typealias Work = @Sendable (MountRequest, Mount) async throws(FileOperationError) -> Void

  private static let groupsMaximum = 1024

  let pointer: fuse_req_t

  init(_ pointer: fuse_req_t?) {
    guard let pointer else { preconditionFailure("libfuse passes a request to its callbacks") }
    self.pointer = pointer
  }

  /// Until the request has its reply.
  var mount: Mount {
    guard let mount = fuse_req_userdata(pointer) else { preconditionFailure("a request belongs to a mount") }
    return Unmanaged<Mount>.fromOpaque(mount).takeUnretainedValue()
  }

  /// The kernel has checked the permissions, with all groups of the user.
  var caller: Caller {
    let context = fuse_req_ctx(pointer).pointee
    return Caller(user: context.uid, group: context.gid, needsCheck: false)
  }

  /// The caller with the supplementary groups of its process, which are read from /proc. It has none if that fails.
  var callerWithGroups: Caller {
    var caller = caller
    caller.groups = Array(unsafeUninitializedCapacity: Self.groupsMaximum) { groups, count in
      let found = fuse_req_getgroups(pointer, Int32(Self.groupsMaximum), groups.baseAddress)
      count = max(0, min(Int(found), Self.groupsMaximum))
    }
    return caller
  }

  /// An inode to create, with the umask of the process.
  func node(_ kind: InodeKind, mode: mode_t) -> NewNode {
    let umask = fuse_req_ctx(pointer).pointee.umask & 0o777
    return NewNode(kind, mode: mode & 0o7777 & ~umask, maskedBits: mode & umask)
  }

  /// Executes `work` after the callback, and after all writes that have returned.
  func execute(_ work: @escaping Work) {
    executeWrite { request, mount throws(FileOperationError) in
      try await mount.operations.settleWrites()
      try await work(request, mount)
    }
  }

  func executeWrite(_ work: @escaping Work) {
    guard let channel = MountChannel.current(of: mount) else { return fail(.inputOutput) }
    channel.enqueue(self, work)
  }

  // MARK: Replies

  func fail(_ number: ErrorNumber) { fuse_reply_err(pointer, number.rawValue) }

  func succeed() { fuse_reply_err(pointer, 0) }

  func reply(_ attributes: FileAttributes, _ timeouts: KernelCache.Timeouts) {
    var status = stat(attributes)
    fuse_reply_attr(pointer, &status, mount.cache.deliver(attributes, timeouts))
  }

  func reply(entry attributes: FileAttributes, _ timeouts: KernelCache.Timeouts) {
    var entry = entry(attributes, timeouts)
    fuse_reply_entry(pointer, &entry)
  }

  /// An entry for a reply. Inode numbers are never used again, except that a removed directory can be restored. It has a new
  /// ID then, and needs a new generation: the kernel regards the old inode as dead for as long as a program has it as its working
  /// directory.
  func entry(_ attributes: FileAttributes, _ timeouts: KernelCache.Timeouts) -> fuse_entry_param {
    let generation = attributes.kind == .directory ? attributes.fileID.low & 0xffff_ffff : 0
    return fuse_entry_param(
      ino: attributes.inode.rawValue, generation: generation, attr: stat(attributes),
      attr_timeout: mount.cache.deliver(attributes, timeouts), entry_timeout: timeouts.entry)
  }

  func reply(_ bytes: ByteBuffer) {
    bytes.withReadableBytes { bytes in
      _ = fuse_reply_buf(pointer, bytes.baseAddress?.assumingMemoryBound(to: CChar.self), bytes.count)
    }
  }
}

extension stat {
  init(_ attributes: FileAttributes) {
    self.init()
    st_ino = ino_t(attributes.inode.rawValue)
    st_mode = attributes.kind.modeBits | attributes.mode
    st_nlink = numericCast(attributes.links)
    st_uid = attributes.user
    st_gid = attributes.group
    st_rdev = dev_t(attributes.device)
    st_size = off_t(clamping: attributes.size)
    st_blocks = blkcnt_t(clamping: (attributes.storedBytes + 511) / 512)
    st_blksize = 4096
    st_atim = timespec(attributes.accessed)
    st_mtim = timespec(attributes.modified)
    st_ctim = timespec(attributes.changed)
  }
}

extension timespec {
  init(_ time: Timestamp) {
    self.init(tv_sec: time_t(time.seconds), tv_nsec: Int(time.nanosecondOfSecond))
  }
}

extension Timestamp {
  /// Clamped to the years 1677 to 2262.
  init(_ time: timespec) {
    self =
      Timestamp(seconds: Int64(time.tv_sec), nanoseconds: Int64(time.tv_nsec))
      ?? Timestamp(nanoseconds: time.tv_sec < 0 ? .min : .max)
  }
}

extension InodeKind {
  /// The kind as part of `st_mode`.
  var modeBits: UInt32 {
    switch self {
    case .file: S_IFREG
    case .directory: S_IFDIR
    case .symbolicLink: S_IFLNK
    case .pipe: S_IFIFO
    case .socket: S_IFSOCK
    case .characterDevice: S_IFCHR
    case .blockDevice: S_IFBLK
    }
  }

  /// Nil for a mode of no kind.
  init?(mode: UInt32) {
    guard let kind = Self.allCases.first(where: { $0.modeBits == mode & S_IFMT }) else { return nil }
    self = kind
  }
}
