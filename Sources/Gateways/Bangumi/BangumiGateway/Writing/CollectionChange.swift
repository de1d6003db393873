import Bangumi
import HTTP

/// A change of a user's collection of a subject. Members that are nil stay as they are.
struct CollectionChange: Equatable {
  private static let tagsMaximum = 10
  /// This only bounds the work. The column of a tag's name has the real limit.
  private static let tagCharactersMaximum = 255
  private static let commentCharactersMaximum = 380
  static let members: Set<String> = ["type", "rate", "comment", "tags", "private", "vol_status", "ep_status"]

  var type: Int64?
  var rate: Int64?
  var comment: String?
  var tags: [String]?
  var isPrivate: Bool?
  var volumes: Int64?
  var episodes: Int64?

  init(_ body: RequestBody) throws(HTTPError) {
    type = try body.number("type", in: 1...5)
    rate = try body.number("rate", in: 0...255)
    isPrivate = try body.flag("private")
    volumes = try body.number("vol_status")
    episodes = try body.number("ep_status")
    if let rate, rate > 10 { throw .badRequest("rate overflow") }
    tags = try Self.tags(body)
    comment = try body.text("comment", charactersMaximum: Self.commentCharactersMaximum) {
      UserText.trimmed(UserText.canonical($0))
    }
    if let comment, !UserText.isPrintable(comment) {
      throw .badRequest("invisible character are included in comment")
    }
  }

  private static func tags(_ body: RequestBody) throws(HTTPError) -> [String]? {
    if body.count(of: "tags") > tagsMaximum { throw .badRequest("最多允许 \(tagsMaximum) 个标签") }
    let tags = try body.texts(
      "tags", countMaximum: tagsMaximum, charactersMaximum: tagCharactersMaximum,
      normalize: UserText.compatible)
    guard let tags else { return nil }
    var distinct: [String] = []
    for tag in tags {
      if tag.unicodeScalars.count < 2 { throw .badRequest("tag 最短为两个字") }
      guard UserText.isTag(tag) else { throw .badRequest("invalid tag: \(Parameter.quoted(tag))") }
      if !distinct.contains(tag) { distinct.append(tag) }
    }
    return distinct
  }
}
