import JSON

/// The addresses of images in several sizes.
struct ImageURLs {
  enum Kind {
    case subject
    /// Of persons and characters.
    case mono
    case avatar
  }

  /// The redirect for entities without an image.
  static let missing = "https://lain.bgm.tv/img/no_icon_subject.png"
  private static let base = "https://lain.bgm.tv"

  /// The sizes with their addresses, in the order of responses. They are empty without an image.
  let sizes: [(name: StaticString, url: String)]

  /// - Parameter path: as the database has it.
  init(_ kind: Kind, _ path: String) {
    func url(_ folder: String) -> String { path.isEmpty ? "" : "\(Self.base)\(folder)/\(path)" }
    switch kind {
    case .subject:
      sizes = [
        ("small", url("/r/200/pic/cover/l")), ("grid", url("/r/100/pic/cover/l")),
        ("large", url("/pic/cover/l")),
        ("medium", url("/r/800/pic/cover/l")), ("common", url("/r/400/pic/cover/l")),
      ]
    case .mono:
      sizes = [
        ("small", url("/r/100/pic/crt/l")), ("grid", url("/pic/crt/g")), ("large", url("/pic/crt/l")),
        ("medium", url("/r/400/pic/crt/l")),
      ]
    case .avatar:
      let avatar = path.isEmpty ? "icon.jpg" : path
      sizes = [
        ("large", "\(Self.base)/pic/user/l/\(avatar)"), ("medium", "\(Self.base)/r/200/pic/user/l/\(avatar)"),
        ("small", "\(Self.base)/r/100/pic/user/l/\(avatar)"),
      ]
    }
  }

  subscript(name: String) -> String? { sizes.first { $0.name.description == name }?.url }

  var large: String { self["large"] ?? "" }
}

extension JSONWriter {
  mutating func member(_ name: StaticString, _ images: ImageURLs) {
    key(name)
    beginObject()
    for size in images.sizes { member(size.name, size.url) }
    endObject()
  }
}
