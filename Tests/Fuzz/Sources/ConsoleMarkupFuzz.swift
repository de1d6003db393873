import Core

@testable import WebConsole

/// Text never becomes markup, and an address never leads out of the console.
let consoleMarkupFuzz = FuzzTarget(name: "console-markup") { bytes in
  let text = String(decoding: bytes, as: UTF8.self)
  let markup: Markup = "\(text)\(value: text)"
  let html = [UInt8](markup.rendered(root: "<"))
  law(!html.contains { "<>\"'".utf8.contains($0) }, "text has become markup")
  guard let link = Link(target: text) else { return }
  law(Link(target: link.target) == link, "written, and read as something else")
  let path = link.withoutQuery.target
  let leaves = path.hasPrefix("/") || path.contains(where: ":\\".contains)
  law(!leaves && !link.segments.contains(".."), "a link leads out of the console")
}
