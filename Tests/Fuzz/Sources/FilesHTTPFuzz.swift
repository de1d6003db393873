import Core
import FilesHTTP
import FilesProtocol
import HTTP
import Runtime
import XML

/// Bodies of WebDAV requests: a property is stored by writing it, so it must be read as the same again.
let webDAVXMLFuzz = FuzzTarget(name: "webdav-xml") { bytes in
  guard let node = try? XMLNode(parsing: ByteBuffer(copying: bytes)) else { return }
  let document = node.document
  if document.count > XMLNode.Limit.bytes { return }
  law((try? XMLNode(parsing: document)) == node, "written and read, it is another document")
}

/// The paths and header fields of the file system's HTTP and gRPC ports.
let filesHTTPFieldsFuzz = FuzzTarget(name: "files-http-fields") { bytes in
  let text = String(decoding: bytes, as: UTF8.self)
  if let path = try? ResourcePath(reference: text, authority: "node") {
    for name in path.names.map({ [UInt8]($0) }) {
      law(
        ![[], [46], [46, 46]].contains(name) && !name.contains(47) && !name.contains(0), "not a name: \(name)"
      )
    }
    law((try? ResourcePath(parsing: path.href())) == path, "written and read, it is another path")
  }
  if let header = try? IfHeader(parsing: text) {
    let counts = header.lists.map(\.conditions.count)
    law(counts.min() ?? 0 > 0, "If without a condition")
    law(counts.reduce(0, +) <= IfHeader.conditionsMaximum, "If with too many conditions")
  }
  let handles = Set(HandleNotice.handles(in: text))
  law(Set(HandleNotice.handles(in: HandleNotice.text(of: handles))) == handles, "a notice loses handles")
  if let credentials = BasicCredentials(parsing: text) {
    law(!credentials.name.utf8.contains(UInt8(ascii: ":")), "the name has a part of the password")
  }
  if let time = Timestamp(parsingSeconds: text), let seconds = Double(text) {
    law(abs(Double(time.nanoseconds) / 1e9 - seconds) < 0.001, "another time than the seconds say")
  }
  if let part = try? UploadPart(parsing: text) {
    law(
      (try? UploadPart(parsing: part.description))?.description == part.description,
      "written and read, it is another part")
  }
  if let metadata = try? UploadMetadata(parsing: text) {
    law(metadata.values[""] == nil, "metadata with an empty key")
  }
}
