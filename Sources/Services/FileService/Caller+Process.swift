import Glibc
package import Namespace

extension Caller {
  /// Owns what it creates as the user of this process, and is not subject to permissions, like the key of the local user.
  package static var administrator: Caller {
    var caller = process
    caller.needsCheck = false
    return caller
  }

  /// The user of this process.
  package static var process: Caller {
    var groups = [gid_t](repeating: 0, count: Int(max(0, getgroups(0, nil))))
    let count = getgroups(Int32(groups.count), &groups)
    return Caller(user: geteuid(), group: getegid(), groups: Array(groups.prefix(Int(max(0, count)))))
  }
}
