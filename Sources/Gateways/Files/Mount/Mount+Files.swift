import CFuse
import Core
import Disk
import FileInterface
import Glibc
import Namespace
import Observability
import Runtime

extension Mount {
  static func addFiles(to callbacks: inout fuse_lowlevel_ops) {
    callbacks.create = { request, directory, name, mode, information in
      let name = ByteBuffer(name)
      let node = MountRequest(request).node(.file, mode: mode)
      guard let information = information?.pointee else { return MountRequest(request).fail(.invalid) }
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        let cache = mount.cache.begin()
        let mode = OpenMode(information.flags, on: mount)
        let opened: OpenedFile
        do throws(FileOperationError) {
          opened = try await mount.operations.createAndOpen(
            node, as: name, in: InodeNumber(directory), mode.union(.exclusive), as: request.caller)
        } catch {
          // Another client was first. After ESTALE the kernel looks the name up again, checks permissions and opens the file.
          let mayExist = error.number == .exists && information.flags & O_EXCL == 0
          throw mayExist ? FileOperationError(.stale) : error
        }
        mount.openFiles.setNew(opened.attributes.inode, true)
        var entry = request.entry(opened.attributes, mount.cache.timeouts(since: cache))
        try await mount.add(opened, mode, by: request.caller, isCreated: true, information) { information in
          fuse_reply_create(request.pointer, &entry, &information)
        }
      }
    }
    callbacks.open = { request, inode, information in
      guard let information = information?.pointee else { return MountRequest(request).fail(.invalid) }
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        var mode = OpenMode(information.flags, on: mount)
        if mount.options.usesCache, mode.isDisjoint(with: [.write, .truncate]),
          !mount.openFiles.isCached(InodeNumber(inode))
        {
          mode.insert(.prefetch)
        }
        let opened = try await mount.operations.open(InodeNumber(inode), mode, as: request.caller)
        try await mount.add(opened, mode, by: request.caller, information) {
          fuse_reply_open(request.pointer, &$0)
        }
      }
    }
    callbacks.forget = { request, inode, _ in
      MountRequest(request).mount.openFiles.forget(InodeNumber(inode))
      fuse_reply_none(request)
    }
    callbacks.read = { request, _, count, offset, information in
      guard let file = KernelFile.of(information) else { return MountRequest(request).fail(.badDescriptor) }
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        request.reply(try await mount.operations.read(file.handle, at: UInt64(offset), count: count))
      }
    }
    callbacks.write = { request, _, bytes, count, offset, information in
      let request = MountRequest(request)
      guard let information, let file = KernelFile.of(information), let bytes else {
        return request.fail(.badDescriptor)
      }
      guard let written = MountChannel.current(of: request.mount)?.written(bytes, count) else {
        return request.fail(.inputOutput)
      }
      let isFromPageCache = information.pointee.writepage != 0
      let appends = information.pointee.flags & O_APPEND != 0 && !isFromPageCache
      let isSynchronous = information.pointee.flags & O_DSYNC != 0 && !isFromPageCache
      request.executeWrite { request, mount throws(FileOperationError) in
        let handle = try await file.handle(appends: appends, for: request.caller, mount.operations)
        try await file.write(written, through: handle, at: UInt64(offset), mount.operations)
        // The kernel follows such a write with an fsync only if it has passed through the page cache.
        if isSynchronous && !mount.options.usesCache { try await mount.operations.sync(handle) }
        fuse_reply_write(request.pointer, count)
      }
    }
    callbacks.flush = { request, inode, information in
      let request = MountRequest(request)
      guard let information, let file = KernelFile.of(information) else {
        return request.fail(.badDescriptor)
      }
      let mount = request.mount
      let owner = LockOwner(client: mount.client, number: information.pointee.lock_owner, isWholeFile: false)
      let isLocked = mount.locks.remove(owner, of: file.inode)
      // A truncation alone is left to the release: a shell closes a copy of the descriptor before anything is written.
      if !file.needsFlush && !isLocked { return request.succeed() }
      request.execute { request, mount throws(FileOperationError) in
        // POSIX: a process that closes any descriptor of a file loses all its locks there.
        if isLocked { try await mount.operations.unlock(0..<UInt64.max, of: owner, of: file.handle) }
        if file.needsFlush { try await file.flush(mount.operations) }
        // The node has given a held file a new time of its last change.
        if file.handle.rawValue & LeasingFileSystem.heldBit != 0 {
          fuse_lowlevel_notify_inval_inode(mount.session, file.inode.rawValue, -1, 0)
        }
        request.succeed()
      }
    }
    callbacks.release = { request, _, information in
      let request = MountRequest(request)
      guard let information, let file = KernelFile.of(information) else {
        return request.fail(.badDescriptor)
      }
      request.execute { request, mount throws(FileOperationError) in
        mount.openFiles.remove(file)
        await mount.releaseLocks(of: file)
        await mount.close(file)
        request.succeed()
      }
    }
    callbacks.fsync = { request, _, _, information in
      guard let file = KernelFile.of(information) else { return MountRequest(request).fail(.badDescriptor) }
      // The last write may travel with the sync.
      MountRequest(request).executeWrite { request, mount throws(FileOperationError) in
        for handle in file.handles { try await mount.operations.sync(handle) }
        request.succeed()
      }
    }
    callbacks.lseek = { request, _, offset, whence, information in
      guard let file = KernelFile.of(information) else { return MountRequest(request).fail(.badDescriptor) }
      guard offset >= 0 else { return MountRequest(request).fail(.noDeviceOrAddress) }
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        // The kernel handles all other kinds of seeks itself.
        let found = try await mount.operations.seek(
          file.handle, from: UInt64(offset), toHole: whence == Mount.seekHole)
        fuse_reply_lseek(request.pointer, off_t(clamping: found))
      }
    }
    callbacks.fallocate = { request, _, mode, offset, length, information in
      guard let file = KernelFile.of(information) else { return MountRequest(request).fail(.badDescriptor) }
      let range = UInt64(offset)..<UInt64(offset) + UInt64(length)
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        let handle = try await file.handle(for: request.caller, mount.operations)
        try await mount.operations.allocate(range, mode: mode, of: handle)
        request.succeed()
      }
    }
    callbacks.copy_file_range = { request, _, source, sourceFile, _, target, targetFile, count, _ in
      guard let from = KernelFile.of(sourceFile), let to = KernelFile.of(targetFile) else {
        return MountRequest(request).fail(.badDescriptor)
      }
      MountRequest(request).execute { request, mount throws(FileOperationError) in
        let handle = try await to.handle(for: request.caller, mount.operations)
        // The caller continues where this ends.
        if source == target, from.size >= FileSharing.bytesMinimum, UInt64(source) < from.size,
          case let shared = try await mount.operations.share(
            min(count, Mount.sharedBytesMaximum), at: UInt64(source), of: from.handle, with: handle),
          shared > 0
        {
          fuse_reply_write(request.pointer, shared)
          return
        }
        let count = min(count, Mount.copiedBytesMaximum)
        var copied = 0
        while copied < count {
          let part = try await mount.operations.read(
            from.handle, at: UInt64(source) + UInt64(copied),
            count: min(count - copied, MountChannel.transferBytesMaximum))
          if part.isEmpty { break }
          try await to.write(part, through: handle, at: UInt64(target) + UInt64(copied), mount.operations)
          copied += part.count
        }
        fuse_reply_write(request.pointer, copied)
      }
    }
  }

  /// SEEK_HOLE, which Glibc declares only for programs that define _GNU_SOURCE.
  private static let seekHole: Int32 = 4
  /// The bytes that one request copies between files, so that it can be interrupted.
  private static let copiedBytesMaximum = 16 << 20
  /// The reply has 32 bits for them.
  private static let sharedBytesMaximum = 1 << 30

  /// Remembers an opened file and replies with it. If the program was killed in the meantime, the kernel does not know the file
  /// and will not release it.
  private func add(
    _ opened: OpenedFile, _ mode: OpenMode, by caller: Caller, isCreated: Bool = false,
    _ information: fuse_file_info,
    _ reply: (inout fuse_file_info) -> Int32
  ) async throws(FileOperationError) {
    var information = information
    let file = openFiles.add(opened, mode, by: caller, &information)
    if isCreated { file.noteCreation() }
    // The kernel drops the content of a file that has changed, but not its size.
    if information.keep_cache == 0 && !isCreated {
      fuse_lowlevel_notify_inval_inode(session, file.inode.rawValue, -1, 0)
    }
    if !options.usesCache {
      information.direct_io = 1
      information.keep_cache = 0
    }
    if reply(&information) == 0 { return }
    openFiles.remove(file)
    await close(file)
  }

  func close(_ file: KernelFile) async {
    for handle in file.handles {
      await logFailure { () throws(FileOperationError) in try await operations.close(handle) }
    }
  }

  /// For the steps of closing a file, whose errors the kernel ignores.
  func logFailure(_ step: () async throws(FileOperationError) -> Void) async {
    do { try await step() } catch {
      logger.warning("closing a file failed", ["error": .error(error)])
    }
  }

  /// - Parameter flags: those with which a file or directory was opened.
  func keepsAccessTime(_ flags: Int32) -> Bool {
    !options.recordsAccessTimes || options.isReadOnly || flags & OpenMode.keepsAccessTimeFlag != 0
  }
}

extension ErrorNumber {
  /// ESTALE: the kernel looks up the name again.
  static let stale = ErrorNumber(rawValue: ESTALE)
}
