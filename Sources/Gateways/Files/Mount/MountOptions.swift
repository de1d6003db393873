import Glibc

/// Options of a mount, and limits of the kernel's caches.
public struct MountOptions: Hashable, Sendable {
  /// The first column of `df` and of /proc/mounts.
  public var source = "varve"
  public var isReadOnly = false
  /// The principal that the events name, for a mount within the node. The node knows the principal of any other mount by its key.
  public var principal: String?
  /// Lets all users access the files, as their permissions say; otherwise only the user who mounted. Other users than root
  /// need `user_allow_other` in /etc/fuse.conf.
  public var allowsOthers = geteuid() == 0
  /// False for `noatime`. Otherwise the service sets access times as for `relatime`, unless the mount is read-only.
  public var recordsAccessTimes = true
  /// The kernel's own options: `nosuid`, `noexec` and others.
  public var kernelOptions: [String] = []

  /// The time for which the kernel uses attributes without another request.
  public var attributeTimeout = Duration.seconds(1)
  /// The same for names: which inode each refers to.
  public var entryTimeout = Duration.seconds(1)
  /// In place of both, while the service reports the changes of other clients. It then applies also to names that do not exist.
  public var watchedTimeout = Duration.seconds(60)
  /// False to have each read and each attribute from the service: coherent with other clients, but slow.
  public var usesCache = true
  /// True to let `close` return before a small new file is stored, so that many files share a call and a commit.
  public var writesBehind = false
  /// The kernel's read-ahead in a file that is read sequentially. Only root can change it.
  public var readAheadBytes = 1 << 20

  /// Requests that each event loop works on at the same time, without waits for locks. Others wait in the kernel.
  public var requestsMaximum = 256
  /// Reads ahead and other requests that the kernel sends without a program waiting for each.
  public var backgroundRequestsMaximum: UInt32 = 64
  /// Waits for locks at the same time; one more fails with ENOLCK.
  public var lockWaitsMaximum = 65_536
  /// The time for which files that are in use at `unmount` remain usable.
  public var busyTimeout = Duration.seconds(5)

  public init() {}
}

extension MountOptions {
  /// Applies one option of `mount -o`, such as `ro` or `attr_timeout=5`.
  ///
  /// - Returns: false if the option is not known here.
  public mutating func apply(_ option: Substring) throws(MountError) -> Bool {
    let parts = option.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
    let value = parts.count > 1 ? parts[1] : nil
    switch (String(parts[0]), value) {
    case ("ro", nil): isReadOnly = true
    case ("rw", nil): isReadOnly = false
    case ("allow_other", nil): allowsOthers = true
    case ("atime", nil), ("relatime", nil): recordsAccessTimes = true
    case ("noatime", nil): recordsAccessTimes = false
    case ("write_behind", nil): writesBehind = true
    case ("cache", "on"): usesCache = true
    case ("cache", "off"): usesCache = false
    // With it, the kernel would trust its own size of a file, and an append would overwrite what other clients have added.
    case ("writeback_cache", nil): break
    case ("attr_timeout", let value?): attributeTimeout = try Self.seconds(value, option)
    case ("entry_timeout", let value?): entryTimeout = try Self.seconds(value, option)
    case ("suid", nil), ("nosuid", nil), ("dev", nil), ("nodev", nil), ("exec", nil), ("noexec", nil),
      ("sync", nil), ("async", nil), ("dirsync", nil):
      kernelOptions.append(String(option))
    // For mount(8) and systemd, which leave them in the list.
    case ("defaults", nil), ("auto", nil), ("noauto", nil), ("nofail", nil), ("_netdev", nil), ("user", nil),
      ("nouser", nil), ("users", nil):
      break
    case (let name, _) where name.hasPrefix("x-") || name == "comment": break
    case ("cache", _): throw .invalidOption(String(option), expected: "cache=on or cache=off")
    default: return false
    }
    return true
  }

  private static func seconds(_ value: Substring, _ option: Substring) throws(MountError) -> Duration {
    guard let seconds = Double(value), seconds >= 0, seconds <= 86_400 else {
      throw .invalidOption(String(option), expected: "seconds from 0 to 86400")
    }
    return .seconds(seconds)
  }
}
