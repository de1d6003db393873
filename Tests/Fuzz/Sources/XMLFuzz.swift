import Core
import S3
import XML

/// Answers of services that speak S3: what is read is written, and must be read as the same; what is refused is refused at a place that is
/// there.
let xmlFuzz = FuzzTarget(name: "xml") { bytes in
  do throws(XMLError) {
    let element = try XMLElement(parsing: ByteBuffer(copying: bytes))
    guard let again = try? XMLElement(parsing: element.document) else {
      return law(false, "its own document is refused")
    }
    law(again == element, "written and read, it is another one")
  } catch {
    law(error.offset <= bytes.count && !error.reason.isEmpty, "\(error)")
  }
}
