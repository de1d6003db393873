package import Core

/// Media types by file extension. The table is SeaweedFS's, spelling included, and does not depend on the
/// machine.
package enum MediaTypes {
  /// The type of unknown contents.
  package static let unknown = "application/octet-stream"

  /// The type for an extension, which includes its dot; nil for an unknown one.
  package static func type(of fileExtension: String) -> String? {
    if let type = table[fileExtension] { return type }
    let lowercased = fileExtension.lowercased()
    return lowercased == fileExtension ? nil : table[lowercased]
  }

  /// The type for a file name; nil for an unknown extension.
  package static func type(ofFileNamed name: ByteBuffer) -> String? {
    name.withReadableBytes { bytes in
      guard let dot = bytes.lastIndex(of: UInt8(ascii: ".")), !bytes[dot...].contains(UInt8(ascii: "/"))
      else { return nil }
      return type(of: String(decoding: bytes[dot...], as: UTF8.self))
    }
  }

  /// The extension of `name` with its dot; empty without one.
  package static func fileExtension(of name: String) -> Substring {
    for index in name.utf8.indices.reversed() {
      switch name.utf8[index] {
      case UInt8(ascii: "."): return name[index...]
      case UInt8(ascii: "/"): return ""
      default: continue
      }
    }
    return ""
  }

  private static let table: [String: String] = {
    var table: [String: String] = [:]
    for (type, extensions) in types {
      for name in extensions.split(separator: " ") { table[".\(name)"] = type }
    }
    return table
  }()

  private static let types: [(type: String, extensions: String)] = [
    ("application/gzip", "gz"),
    ("application/javascript", "js mjs"),
    ("application/json", "json"),
    ("application/msword", "doc"),
    ("application/octet-stream", "bin com exe"),
    ("application/pdf", "pdf"),
    ("application/postscript", "ai eps ps"),
    ("application/rdf+xml", "rdf"),
    ("application/rtf", "rtf"),
    ("application/vnd.android.package-archive", "apk"),
    ("application/vnd.ms-excel", "xls"),
    ("application/vnd.ms-powerpoint", "ppt"),
    ("application/vnd.openxmlformats-officedocument.presentationml.presentation", "pptx"),
    ("application/vnd.openxmlformats-officedocument.spreadsheetml.sheet", "xlsx"),
    ("application/vnd.openxmlformats-officedocument.wordprocessingml.document", "docx"),
    ("application/wasm", "wasm"),
    ("application/x-7z-compressed", "7z"),
    ("application/x-bzip2", "bz2"),
    ("application/x-rar-compressed", "rar"),
    ("application/x-tar", "tar"),
    ("application/xhtml+xml", "xht xhtml"),
    ("application/xml", "xml"),
    ("application/zip", "zip"),
    ("audio/aac", "aac"),
    ("audio/flac", "flac"),
    ("audio/mp4", "m4a"),
    ("audio/mpeg", "mp3"),
    ("audio/ogg", "oga ogg opus"),
    ("audio/wav", "wav"),
    ("audio/webm", "weba"),
    ("image/apng", "apng"),
    ("image/avif", "avif"),
    ("image/bmp", "bmp"),
    ("image/gif", "gif"),
    ("image/jpeg", "jfif jpeg jpg pjp pjpeg"),
    ("image/png", "png"),
    ("image/svg+xml", "svg"),
    ("image/tiff", "tif tiff"),
    ("image/webp", "webp"),
    ("image/x-icon", "ico"),
    ("image/x-xbitmap", "xbm"),
    ("message/rfc822", "eml"),
    ("text/calendar; charset=utf-8", "ics"),
    ("text/css; charset=utf-8", "css"),
    ("text/csv; charset=utf-8", "csv"),
    ("text/html; charset=utf-8", "ehtml htm html shtml"),
    ("text/markdown; charset=utf-8", "markdown md"),
    ("text/plain; charset=utf-8", "text txt"),
    ("text/sql; charset=utf-8", "sql"),
    ("text/typescript; charset=utf-8", "ts"),
    ("text/vtt; charset=utf-8", "vtt"),
    ("text/x-c++; charset=utf-8", "c++ cc cpp cxx"),
    ("text/x-c-header; charset=utf-8", "h hpp"),
    ("text/x-c; charset=utf-8", "c"),
    ("text/x-go; charset=utf-8", "go"),
    ("text/x-java; charset=utf-8", "java"),
    ("text/x-perl; charset=utf-8", "pl"),
    ("text/x-python; charset=utf-8", "py"),
    ("text/x-ruby; charset=utf-8", "rb"),
    ("text/x-rust; charset=utf-8", "rs"),
    ("text/x-scala; charset=utf-8", "scala"),
    ("text/x-shellscript; charset=utf-8", "sh"),
    ("text/xml; charset=utf-8", "xsl"),
    ("text/yaml; charset=utf-8", "yaml yml"),
    ("video/mp4", "mp4"),
    ("video/ogg", "ogv"),
    ("video/quicktime", "mov"),
    ("video/webm", "webm"),
    ("video/x-flv", "flv"),
    ("video/x-ms-wmv", "wmv"),
    ("video/x-msvideo", "avi"),
  ]
}
