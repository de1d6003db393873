import Core
import HTTP
import HTTPServer
import TablesClientAsset

/// The file `varve.js`, with which pages and programs in JavaScript use the port.
enum ClientLibrary {
  private static let text = ByteBuffer(String(cString: tables_client_library()))

  static var response: HTTPResponse {
    HTTPResponse(contentType: "text/javascript; charset=utf-8", body: text)
  }
}
