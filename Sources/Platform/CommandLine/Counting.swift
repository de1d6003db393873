extension BinaryInteger {
  /// The number with a noun that agrees with it, for messages: `1 issue`, `2 issues`.
  ///
  /// - Parameter plural: by default the singular with an s. Both may include a verb: `counted("disk is", "disks are")`.
  public func counted(_ singular: String, _ plural: String? = nil) -> String {
    "\(self) \(self == 1 ? singular : plural ?? singular + "s")"
  }
}
