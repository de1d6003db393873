import FileInterface

extension FileCheckOptions {
  /// The existence and length of chunk files.
  static var quick: FileCheckOptions {
    FileCheckOptions(.quick)
  }

  /// Also the content and parity of stripes.
  static var deep: FileCheckOptions {
    FileCheckOptions(.deep)
  }
}
