import CFuse
import Core
import Disk
import FileInterface
import Glibc
import Namespace
import Runtime

extension Mount {
  /// The functions that libfuse calls for the requests of the kernel. It replies ENOSYS to those that are missing.
  static let callbacks = {
    var callbacks = fuse_lowlevel_ops()
    callbacks.`init` = { mount, connection in
      guard let mount, let connection else { return }
      Unmanaged<Mount>.fromOpaque(mount).takeUnretainedValue().configure(&connection.pointee)
    }
    addNames(to: &callbacks)
    addDirectories(to: &callbacks)
    addExtendedAttributes(to: &callbacks)
    addFiles(to: &callbacks)
    addLocks(to: &callbacks)
    return callbacks
  }()

  private func configure(_ connection: inout fuse_conn_info) {
    connection.max_write = UInt32(MountChannel.transferBytesMaximum)
    connection.max_read = UInt32(MountChannel.transferBytesMaximum)
    connection.max_background = options.backgroundRequestsMaximum
    var wanted = UInt32(FUSE_CAP_CACHE_SYMLINKS | FUSE_CAP_EXPORT_SUPPORT)
    // The kernel checks ACLs, and leaves the umask to the file system, since it does not apply under a default ACL.
    wanted |= UInt32(FUSE_CAP_POSIX_ACL | FUSE_CAP_DONT_MASK)
    connection.want |= connection.capable & wanted
  }

  private static func addNames(to callbacks: inout fuse_lowlevel_ops) {
    callbacks.lookup = { request, directory, name in
      let name = ByteBuffer(name)
      if name.count == 1 && name[0] == UInt8(ascii: ".") {
        return MountRequest(request).find(InodeNumber(directory))
      }
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        let cache = mount.cache.begin()
        do throws(FileOperationError) {
          let attributes = try await mount.operations.lookUp(
            name, in: InodeNumber(directory), as: request.caller)
          request.reply(entry: attributes, mount.cache.timeouts(since: cache))
        } catch {
          let timeouts = mount.cache.timeouts(since: cache)
          guard error.number == .notFound, timeouts.absent > 0 else { throw error }
          // An entry without an inode says that there is none.
          var entry = fuse_entry_param()
          entry.entry_timeout = timeouts.absent
          fuse_reply_entry(request.pointer, &entry)
        }
      }
    }
    callbacks.getattr = { request, inode, _ in
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        let cache = mount.cache.begin()
        let attributes = try await mount.operations.attributes(of: InodeNumber(inode))
        request.reply(attributes, mount.cache.timeouts(since: cache))
      }
    }
    callbacks.setattr = { request, inode, attributes, valid, file in
      guard let attributes else { return MountRequest(request).fail(.invalid) }
      let change = AttributeChange(attributes.pointee, valid: valid)
      let file = KernelFile.of(file)
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        let cache = mount.cache.begin()
        let attributes = try await mount.operations.setAttributes(
          change, of: InodeNumber(inode), through: file?.handle, as: request.caller)
        request.reply(attributes, mount.cache.timeouts(since: cache))
      }
    }
    callbacks.readlink = { request, inode in
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        request.reply(try await mount.operations.target(ofLink: InodeNumber(inode)))
      }
    }
    callbacks.mknod = { request, directory, name, mode, device in
      guard let kind = InodeKind(mode: mode) else { return MountRequest(request).fail(.invalid) }
      var node = MountRequest(request).node(kind, mode: mode)
      node.device = UInt32(truncatingIfNeeded: device)
      MountRequest(request).create(node, name, in: directory)
    }
    callbacks.mkdir = { request, directory, name, mode in
      let request = MountRequest(request)
      request.create(request.node(.directory, mode: mode), name, in: directory)
    }
    callbacks.symlink = { request, target, directory, name in
      let node = NewNode(.symbolicLink, mode: 0o777, target: ByteBuffer(target))
      MountRequest(request).create(node, name, in: directory)
    }
    callbacks.link = { request, inode, directory, name in
      let name = ByteBuffer(name)
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        let cache = mount.cache.begin()
        let attributes = try await mount.operations.link(
          InodeNumber(inode), as: name, in: InodeNumber(directory), as: request.caller)
        request.reply(entry: attributes, mount.cache.timeouts(since: cache))
      }
    }
    callbacks.unlink = { request, directory, name in
      let name = ByteBuffer(name)
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        try await mount.operations.unlink(name, in: InodeNumber(directory), as: request.caller)
        request.succeed()
      }
    }
    callbacks.rmdir = { request, directory, name in
      let name = ByteBuffer(name)
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        try await mount.operations.removeDirectory(name, in: InodeNumber(directory), as: request.caller)
        request.succeed()
      }
    }
    callbacks.rename = { request, directory, name, newDirectory, newName, flags in
      // The kernel's RENAME_NOREPLACE and RENAME_EXCHANGE are the raw values.
      guard let mode = RenameMode(rawValue: Int(flags)) else { return MountRequest(request).fail(.invalid) }
      let name = ByteBuffer(name)
      let newName = ByteBuffer(newName)
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        try await mount.operations.rename(
          name, in: InodeNumber(directory), to: newName, in: InodeNumber(newDirectory), mode,
          as: request.caller)
        request.succeed()
      }
    }
    callbacks.statfs = { request, _ in
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        var status = statvfs(try await mount.operations.statistics())
        fuse_reply_statfs(request.pointer, &status)
      }
    }
  }
}

extension MountRequest {
  /// Replies to a lookup of `.`, with which the kernel resolves the file handle of an inode of any kind that it does not know.
  fileprivate func find(_ inode: InodeNumber) {
    execute { request, mount throws(FileOperationError) in
      let cache = mount.cache.begin()
      let attributes = try await mount.operations.attributes(of: inode)
      if attributes.links == 0 { throw FileOperationError(.stale) }
      request.reply(entry: attributes, mount.cache.timeouts(since: cache))
    }
  }

  fileprivate func create(_ node: NewNode, _ name: UnsafePointer<CChar>?, in directory: fuse_ino_t) {
    let name = ByteBuffer(name)
    execute { request, mount throws(FileOperationError) in
      let cache = mount.cache.begin()
      let attributes = try await mount.operations.create(
        node, as: name, in: InodeNumber(directory), as: request.caller)
      request.reply(entry: attributes, mount.cache.timeouts(since: cache))
    }
  }
}

extension ByteBuffer {
  init(_ text: UnsafePointer<CChar>?) {
    guard let text else { preconditionFailure("libfuse passes a text") }
    self.init(copying: UnsafeRawBufferPointer(start: text, count: strlen(text)))
  }
}

extension AttributeChange {
  init(_ attributes: stat, valid: Int32) {
    func has(_ flag: Int32) -> Bool { valid & flag != 0 }
    self.init(
      mode: has(FUSE_SET_ATTR_MODE) ? attributes.st_mode & 0o7777 : nil,
      user: has(FUSE_SET_ATTR_UID) ? attributes.st_uid : nil,
      group: has(FUSE_SET_ATTR_GID) ? attributes.st_gid : nil,
      size: has(FUSE_SET_ATTR_SIZE) ? UInt64(attributes.st_size) : nil,
      accessed: has(FUSE_SET_ATTR_ATIME_NOW)
        ? .now : has(FUSE_SET_ATTR_ATIME) ? .at(Timestamp(attributes.st_atim)) : nil,
      modified: has(FUSE_SET_ATTR_MTIME_NOW)
        ? .now : has(FUSE_SET_ATTR_MTIME) ? .at(Timestamp(attributes.st_mtim)) : nil)
  }
}

extension statvfs {
  init(_ statistics: FileSystemStatistics) {
    self.init()
    f_bsize = 4096
    f_frsize = 4096
    f_blocks = fsblkcnt_t(statistics.totalBytes / 4096)
    f_bfree = fsblkcnt_t(statistics.freeBytes / 4096)
    f_bavail = f_bfree
    f_ffree = fsfilcnt_t(statistics.freeFiles)
    f_favail = f_ffree
    f_files = fsfilcnt_t(statistics.files) &+ f_ffree
    f_namemax = 255
  }
}
