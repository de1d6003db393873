import Core
import HTTP
import HTTPServer

/// The page on which one chooses a user. It loads nothing.
enum LoginPage {
  static func response(_ status: HTTPStatus, _ content: String) -> HTTPResponse {
    let page = """
      <!doctype html>
      <html lang="en">
      <meta charset="utf-8">
      <meta name="viewport" content="width=device-width">
      <title>Log in</title>
      <style>
        body { font: 1rem/1.5 system-ui, sans-serif; max-width: 24rem; margin: 4rem auto; padding: 0 1rem }
        input, button { font: inherit; padding: .3rem .8rem; margin: .2rem 0 }
        .problem { color: #b00020 }
        @media (prefers-color-scheme: dark) { html { color-scheme: dark } .problem { color: #ff8a80 } }
      </style>
      \(content)
      </html>

      """
    var response = HTTPResponse(status, contentType: "text/html; charset=utf-8", body: ByteBuffer(page))
    response.fields.append("Cache-Control", "no-store")
    // Other pages must not show this one in a frame, over which they could place their own buttons.
    response.fields.append(
      "Content-Security-Policy",
      "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; frame-ancestors 'none'")
    return response
  }

  static func error(_ text: String) -> String {
    "<h1>The app cannot log in</h1>\n<p class=\"problem\">\(text.escapedForHTML)</p>"
  }

  /// - Parameter users: names that need no escaping.
  static func form(client: String, users: [String], problem: String?) -> String {
    let buttons = users.map { "<button name=\"user\" value=\"\($0)\">\($0)</button>" }
    // Without an action the form is sent to the URL of the page, which has the app's parameters.
    return """
      <h1>Log in to \(client.escapedForHTML)</h1>
      <p>Trial accounts have no password. Choose any name.</p>
      \(problem.map { "<p class=\"problem\">\($0.escapedForHTML)</p>" } ?? "")
      <form method="post">
        <input name="user" aria-label="Name" placeholder="Name" required maxlength="32" autofocus autocapitalize="none" autocomplete="username">
        <button>Log in</button>
      </form>
      \(buttons.isEmpty ? "" : "<form method=\"post\">\n\(buttons.joined(separator: "\n"))\n</form>")
      """
  }
}
