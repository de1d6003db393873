import CFuse
import Core
import Disk
import FileInterface
import Glibc
import Namespace

extension Mount {
  static func addDirectories(to callbacks: inout fuse_lowlevel_ops) {
    callbacks.opendir = { request, _, information in
      guard var information = information?.pointee else { return MountRequest(request).fail(.invalid) }
      // The kernel compares the directory's modification time before it uses the entries that it has.
      information.cache_readdir = MountRequest(request).mount.cache.isWatched ? 1 : 0
      information.keep_cache = information.cache_readdir
      // Libfuse does not pass the flags with the requests that list the directory.
      if MountRequest(request).mount.keepsAccessTime(information.flags) {
        information.fh = KernelFile.directoryKeepingAccessTime
      }
      fuse_reply_open(request, &information)
    }
    callbacks.releasedir = { request, _, _ in MountRequest(request).succeed() }
    callbacks.readdir = { request, directory, size, offset, information in
      MountRequest(request).list(directory, information, size, after: offset, withAttributes: false)
    }
    callbacks.readdirplus = { request, directory, size, offset, information in
      MountRequest(request).list(directory, information, size, after: offset, withAttributes: true)
    }
    callbacks.fsyncdir = { request, directory, _, _ in
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        try await mount.operations.syncDirectory(InodeNumber(directory))
        request.succeed()
      }
    }
  }

  static func addExtendedAttributes(to callbacks: inout fuse_lowlevel_ops) {
    callbacks.getxattr = { request, inode, name, size in
      guard let name else { return MountRequest(request).fail(.invalid) }
      let attribute = ByteBuffer(name)
      if let kind = AccessControlList.Kind(attribute: attribute) {
        return MountRequest(request).reply(acl: kind, of: InodeNumber(inode), size)
      }
      // `ls -l` reads the label of each file, unless labels are not supported.
      if isSystemAttribute(name) { return MountRequest(request).fail(.notSupported) }
      // The kernel reads the capabilities before the first write to a file.
      let mount = MountRequest(request).mount
      if attribute == ExtendedAttributeName.capabilities && mount.openFiles.isNew(InodeNumber(inode)) {
        return MountRequest(request).fail(ErrorNumber(rawValue: ENODATA))
      }
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        let value = try await mount.operations.extendedAttribute(attribute, of: InodeNumber(inode))
        try request.reply(extended: value, size)
      }
    }
    callbacks.listxattr = { request, inode, size in
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        var list = ByteBuffer()
        for name in try await mount.operations.extendedAttributes(of: InodeNumber(inode)) {
          list.append(name)
          list.append(0)
        }
        try request.reply(extended: list, size)
      }
    }
    callbacks.setxattr = { request, inode, name, value, size, flags in
      let mode: ExtendedAttributeMode =
        Int(flags) & XATTR_CREATE != 0
        ? .create : Int(flags) & XATTR_REPLACE != 0 ? .replace : .createOrReplace
      MountRequest(request).mount.openFiles.setNew(InodeNumber(inode), false)
      let name = ByteBuffer(name)
      let value = ByteBuffer(copying: UnsafeRawBufferPointer(start: value, count: size))
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        let isACL = AccessControlList.Kind(attribute: name) != nil
        // An ACL clears the set-group-id bit unless the user is in the group of the file, which the kernel does not check.
        let caller = isACL && request.caller.user != 0 ? request.callerWithGroups : request.caller
        do {
          defer { if isACL { mount.cache.forgetACLs(of: InodeNumber(inode)) } }
          try await mount.operations.setExtendedAttribute(
            name, to: value, mode, of: InodeNumber(inode), as: caller)
        }
        request.succeed()
      }
    }
    callbacks.removexattr = { request, inode, name in
      let name = ByteBuffer(name)
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        try await mount.operations.removeExtendedAttribute(name, of: InodeNumber(inode), as: request.caller)
        request.succeed()
      }
    }
  }
}

/// True for extended attributes that no file has: the ACLs of NFS, and the labels of SELinux, which a mount has as a whole.
private func isSystemAttribute(_ name: UnsafePointer<CChar>) -> Bool {
  strncmp(name, "system.", 7) == 0 || strcmp(name, "security.selinux") == 0
}

extension MountRequest {
  /// Replies with an ACL. It comes from the attributes, as the kernel's other grounds for a permission do.
  fileprivate func reply(acl kind: AccessControlList.Kind, of inode: InodeNumber, _ size: Int) {
    if mount.cache.hasNoACL(inode) { return fail(.noData) }
    execute { request, mount throws(FileOperationError) in
      guard let list = try await mount.operations.attributes(of: inode).acl(kind) else {
        throw FileOperationError(.noData)
      }
      try request.reply(extended: list.encoded, size)
    }
  }

  /// Replies with the value, or with its size if the caller has no memory for it yet.
  fileprivate func reply(extended value: ByteBuffer, _ size: Int) throws(FileOperationError) {
    if size == 0 {
      fuse_reply_xattr(pointer, value.count)
    } else if value.count <= size {
      reply(value)
    } else {
      throw FileOperationError(ErrorNumber(rawValue: ERANGE))
    }
  }

  /// Lists a directory. `.` and `..` have the offsets 1 and 2, and entries their cookies plus 1.
  fileprivate func list(
    _ directory: fuse_ino_t, _ information: UnsafePointer<fuse_file_info>?, _ size: Int, after offset: off_t,
    withAttributes: Bool
  ) {
    let keepsAccessTime = information?.pointee.fh == KernelFile.directoryKeepingAccessTime
    execute { request, mount throws(FileOperationError) in
      let cache = mount.cache.begin()
      var page = DirectoryPage(request, size, withAttributes: withAttributes)
      if offset < 1 { page.append(dots: ".", inode: directory, offset: 1) }
      if offset < 2 { page.append(dots: "..", inode: directory, offset: 2) }
      let entries = try await mount.operations.entries(
        of: InodeNumber(directory), after: offset <= 2 ? 0 : UInt64(offset - 1), maximum: page.entriesMaximum,
        keepsAccessTime: keepsAccessTime, as: request.caller)
      let timeouts = mount.cache.timeouts(since: cache)
      for entry in entries where !page.append(entry, timeouts) { break }
      request.reply(page.bytes)
    }
  }
}

/// The reply to a request for a part of a directory.
private struct DirectoryPage {
  private let request: MountRequest
  private let size: Int
  private let withAttributes: Bool
  private(set) var bytes: ByteBuffer

  init(_ request: MountRequest, _ size: Int, withAttributes: Bool) {
    self.request = request
    self.size = size
    self.withAttributes = withAttributes
    bytes = ByteBuffer(capacity: size)
  }

  /// The number of entries that fit if their names are short.
  var entriesMaximum: Int {
    let header = withAttributes ? MemoryLayout<fuse_direntplus>.size : MemoryLayout<fuse_dirent>.size
    return (size - bytes.count) / (header + 8) + 1
  }

  /// The kernel does not look at the attributes of `.` and `..`.
  mutating func append(dots name: StaticString, inode: fuse_ino_t, offset: off_t) {
    var entry = fuse_entry_param()
    entry.attr.st_ino = ino_t(inode)
    entry.attr.st_mode = S_IFDIR
    name.withUTF8Buffer { name in
      name.withMemoryRebound(to: CChar.self) { name in _ = append(name.baseAddress, entry, offset) }
    }
  }

  /// Returns false if there is no space left.
  mutating func append(_ entry: FileInterface.DirectoryEntry, _ timeouts: KernelCache.Timeouts) -> Bool {
    // Without a number of its own, the kernel takes only the name, the inode and the kind from an entry.
    var parameters = fuse_entry_param()
    parameters.attr = stat(entry.attributes)
    if entry.hasAttributes { parameters = request.entry(entry.attributes, timeouts) }
    return entry.name.withReadableBytes { name in
      withUnsafeTemporaryAllocation(byteCount: name.count + 1, alignment: 1) { text in
        text.copyMemory(from: name)
        text[name.count] = 0
        return append(
          text.baseAddress?.assumingMemoryBound(to: CChar.self), parameters,
          off_t(entry.cookie + 1))
      }
    }
  }

  private mutating func append(_ name: UnsafePointer<CChar>?, _ entry: fuse_entry_param, _ offset: off_t)
    -> Bool
  {
    var entry = entry
    let left = size - bytes.count
    let written = bytes.withWritableBytes(minimum: left) { target in
      let target = target.baseAddress?.assumingMemoryBound(to: CChar.self)
      // It returns how much it needs, and writes nothing if that is too much.
      let needed =
        withAttributes
        ? fuse_add_direntry_plus(request.pointer, target, left, name, &entry, offset)
        : fuse_add_direntry(request.pointer, target, left, name, &entry.attr, offset)
      return needed <= left ? needed : 0
    }
    return written > 0
  }
}
