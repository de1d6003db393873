import FileInterface

extension FileCheckOptions {
  /// The existence and length of chunk files.
  static var quick: FileCheckOptions {
    var options = FileCheckOptions(.quick)
    (options.issuesMaximum, options.continuesAfterCritical) = (100, false)
    options.timeout = .seconds(300)
    return options
  }

  /// Also the content and parity of stripes.
  static var deep: FileCheckOptions {
    var options = FileCheckOptions(.deep)
    options.timeout = .seconds(3600)
    return options
  }
}
