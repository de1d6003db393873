import AdminGateway
import HTTP
import Node
import Observability
import Operations

/// The contents of a page.
struct View: Sendable {
  var title: String
  /// One sentence that explains what the page shows.
  var summary: Markup
  /// The pages between the menu's entry and this one.
  var parents: [(String, Link)] = []
  var state: Markup?
  var actions: [Markup] = []
  /// A notice above the heading that applies to the whole page.
  var band: Markup?
  var body = Markup()
  /// The interval at which the open page fetches itself again.
  var refreshSeconds: Int?
  /// The names of further modules of JavaScript.
  var scripts: [String] = []
  var status: HTTPStatus = 200

  init(_ title: String, summary: Markup = "") {
    self.title = title
    self.summary = summary
  }

  /// The page that stands in for one that has failed.
  init(_ problem: Problem, entry: MenuEntry?, health: HealthReport) {
    if problem.code == "starting" {
      self.init("The node is starting", summary: "The page will appear as soon as the node is ready.")
      // `/readyz` shows the same to everybody.
      let waiting = health.components.compactMap { component -> (String, Markup)? in
        guard case .notReady(let reason) = component.state else { return nil }
        return (component.name, .text(reason))
      }
      state = .state(.busy, "starting")
      body = .panel("Progress", .facts(waiting))
    } else {
      self.init(
        problem.status == 403 ? "Not allowed" : problem.status == 404 ? "Not found" : "The request failed")
      let back = entry ?? .overview
      body = .problem(problem) + .buttons([.button("Go to \(back.label)", to: back.link)])
    }
    status = HTTPStatus(problem.status)
    if problem.status == 503 { refreshSeconds = 1 }
  }
}

/// The document around a view. Without a visitor it has no menu.
struct Layout {
  let view: View
  let entry: MenuEntry?
  let visitor: Visitor?
  let head: HTTPRequestHead
  var isInsecure = false
  /// The outcome of the action that has led here.
  var message: String?

  private var parents: [(String, Link)] {
    guard let entry, entry != .overview, entry.label != view.title else { return view.parents }
    return [(entry.label, entry.link)] + view.parents.filter { $0.1 != entry.link }
  }

  var document: Markup {
    let title = ([view.title] + parents.reversed().map(\.0) + ["Varve"]).joined(separator: " · ")
    let scripts = (["live", "dialog", "console"] + view.scripts).map { name -> Markup in
      "<script type='module' src='\(Assets.link(name + ".js"))'></script>"
    }
    let brand: Markup = "<a class='brand' href='\(Link())'><img src='\(Assets.icons)' alt=''>Varve</a>"
    return """
      <!doctype html>
      <html lang='en' data-theme='\(head.cookie("varve-theme"))'><head><meta charset='utf-8'>
      <meta name='viewport' content='width=device-width, initial-scale=1'><title>\(title)</title>
      <link rel='icon' href='\(Assets.icons)'><link rel='stylesheet' href='\(Assets.link("console.css"))'>
      \(scripts)</head>
      <body class='\(visitor == nil ? "bare" : "")' data-csrf='\(visitor?.csrfToken)'>
      <header class='side'><a class='skip button' href='#heading'>Skip to the contents</a>\
      \(brand)\(visitor.map(menu))</header>
      <div class='content'><aside id='notices' aria-label='Notices'>\(notices)</aside>
      \(main)</div>
      \(Self.preferences)</body></html>

      """
  }

  var main: Markup {
    let links = parents.map { Markup.link(.text($0.0), to: $0.1) }.joined(separator: " ")
    let trail = Markup.when(!links.isEmpty, "<nav class='trail' aria-label='Parent pages'>\(links)</nav>")
    let band = view.band.map { band -> Markup in "<div class='band'>\(band)</div>" }
    return """
      <main data-refresh='\(view.refreshSeconds ?? 0)' data-status='\(view.status.code)'>\(band)\
      <div class='title'><div>\(trail)<div class='row'><h1 id='heading' tabindex='-1'>\(view.title)</h1> \
      <span id='page-state' role='status'>\(view.state)</span></div><p>\(view.summary)</p></div>\
      \(Markup.buttons(view.actions))</div>
      <div class='stack'>\(view.body)</div></main>
      """
  }

  private var notices: Markup {
    let warning: Markup = """
      This connection is not encrypted, so others on the network can read it and take over the session. \
      Set <code>tls</code>, or use a proxy with HTTPS.
      """
    let done = message.map { message -> Markup in
      """
      <div class='notice good' role='status'><div id='done'>\(prose: message)</div>\
      <button class='button small needs-script' data-dismiss>Dismiss</button></div>
      """
    }
    return """
      \(Markup.when(isInsecure, .notice(.warning, warning)))\(done)\
      <div id='announcer' class='hidden-label' aria-live='polite'></div>
      """
  }

  private func menu(for visitor: Visitor) -> Markup {
    var links = Markup()
    for group in MenuEntry.groups {
      if let heading = group.heading { links += "<p>\(heading)</p>" }
      for item in group.entries {
        let mark = Markup.when(item == entry, " aria-current='page'")
        links += "<a href='\(item.link)'\(mark)>\(Markup.icon(item.rawValue))\(item.label)</a>"
      }
    }
    let right = visitor.caller.seesPrivateData ? "has full access" : "may \(visitor.right)"
    let signOut: Markup = """
      <form method='post' action='\(Link("sign-out"))'>\(visitor.tokenField)\
      <button class='button small'>Sign out</button></form>
      """
    return """
      <button class='button' popovertarget='menu'>Menu</button>\
      <div id='menu' popover><nav aria-label='Pages'>\(links)</nav><div class='visitor'>\
      <p><strong>\(visitor.name)</strong> <small>\(right)</small></p><div class='row'>\
      <button class='button small needs-script' data-preferences>Preferences</button>\
      \(Markup.when(visitor.canSignOut, signOut))</div></div></div>
      """
  }

  /// A template, so that its fields and links are not part of the page until the dialog opens.
  private static let preferences: Markup = {
    let fields: [Field] = [
      .choice("theme", "Theme", [("", "Same as the system"), ("light", "Light"), ("dark", "Dark")]),
      .choice("zone", "Time zone", [("", "UTC"), ("local", "Local time")]),
      .choice("keys", "Keyboard shortcuts", [("", "On"), ("off", "Off")]),
    ]
    let keys = MenuEntry.keys.map { key, entry -> Markup in
      "<li><kbd>g</kbd> <kbd>\(key)</kbd> <a data-key='\(key)' href='\(entry.link)'>\(entry.label)</a></li>"
    }
    return """
      <template id='preferences'><h2>Preferences</h2><form class='stack' method='dialog'>\
      \(fields.map { $0.markup(nil, form: "preference") })\
      <ul class='keys'><li><kbd>/</kbd> Search</li><li><kbd>?</kbd> This dialog</li>\(keys)</ul>\
      <div class='row'><button class='button primary'>Close</button></div></form></template>
      """
  }()
}
