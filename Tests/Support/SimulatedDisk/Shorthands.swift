import Disk

extension FileOperation {
  /// True for calls that can change the disk's content or its durable part. Crash tests skip the other calls,
  /// since a crash before them leaves the same disk as one before the next changing call.
  var changesDisk: Bool {
    switch self {
    case .open, .write, .append, .syncData, .sync, .syncFileSystem, .allocate, .truncate, .setModified,
      .rename, .link,
      .remove,
      .createDirectory, .removeDirectory, .copy:
      true
    case .close, .read, .readCached, .status, .list, .space, .writeBack, .advise, .map, .lock, .watch: false
    }
  }
}
