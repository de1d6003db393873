import Bangumi
import Core
import Redis

/// Values in PHP's serialization: written, they are read as the same.
let phpValueFuzz = FuzzTarget(name: "php-value") { bytes in
  guard let value = try? PHPValue(parsing: Array(bytes)) else { return }
  law((try? PHPValue(parsing: Array(value.serialized.utf8))) == value, "written and read, it is another one")
}

/// Infoboxes: their texts are parts of the text, trimmed.
let wikiTextFuzz = FuzzTarget(name: "wiki-text") { bytes in
  guard let wiki = try? WikiText(parsing: String(decoding: bytes, as: UTF8.self)) else { return }
  for field in wiki.fields {
    for value in wiki.values(of: field.key) {
      law(!value.utf8.contains(UInt8(ascii: "\n")), "a value has several lines")
    }
  }
}

/// Messages of the topic `timeline`.
let timelineActionFuzz = FuzzTarget(name: "timeline-action") { bytes in
  guard let action = try? TimelineAction(parsing: ByteBuffer(copying: bytes)),
    let rules = try? TimelineRules(action), case .insert(let entry) = rules.change(after: nil)
  else { return }
  if case .insert(let other) = rules.change(after: entry) {
    law(other.user == entry.user && other.category == entry.category, "a repeated action is another one")
  }
}

/// Files with the names of codes: no position and no relation is left without a name.
let codeTablesFuzz = FuzzTarget(name: "code-tables") { bytes in
  var codes = CodeTables()
  for file in CodeTables.File.allCases { try? codes.read(file, from: ByteBuffer(copying: bytes)) }
  law(!codes.staff(1, of: 2).isEmpty && !codes.relation(2, to: 2).isEmpty, "a name is empty")
}

/// Replies of Redis: a reply does not depend on the bytes that follow it.
let redisReplyFuzz = FuzzTarget(name: "redis-reply") { bytes in
  var input = ByteBuffer(copying: bytes)
  guard let first = try? RedisReplyParser.next(from: &input) else { return }
  var alone = ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes[..<(bytes.count - input.count)]))
  law((try? RedisReplyParser.next(from: &alone)) == first && alone.isEmpty, "alone, the reply is another one")
}
