import HTTP
import HTTPServer
import Node
import Operations

/// The routes and actions of one folder of Pages/. docs/internals/console.md shows how to add one.
struct Section: Sendable {
  static let all: [Section] = [
    AccessPage.section,
    AuditPage.section,
    ClusterPage.section,
    IntegrityPage.section,
    PoliciesPage.section,
    FilesPage.section,
    SyncPage.section,
    BangumiPage.section,
    SignInPage.section,
    StripesPage.section,
    VolumesPage.section,
    TopicsPage.section,
    ProjectionsPage.section,
    JobsPage.section,
    Tour.section,
    ConsumersPage.section,
    OverviewPage.section, ConnectionsPage.section, ChartsPage.section, LogsPage.section,
    ConfigurationPage.section,
    Assets.section,
  ]

  let entry: MenuEntry?
  let routes: [Route]

  init(_ entry: MenuEntry?, routes: [Route], actions: [Action] = []) {
    self.entry = entry
    self.routes = routes + actions.flatMap(\.routes)
  }
}

/// An entry of the menu. Its name is also that of its address and of its icon.
enum MenuEntry: String, Sendable {
  case overview, topics, projections, consumers, files, sync, catalogue, cluster, policies, stripes, integrity
  case volumes, jobs, connections, charts, logs, configuration, access, audit

  static let groups: [(heading: String?, entries: [MenuEntry])] = [
    (nil, [.overview]),
    ("Data", [.topics, .projections, .consumers, .files, .sync, .catalogue]),
    ("Storage", [.cluster, .policies, .stripes, .integrity, .volumes]),
    ("Node", [.jobs, .connections, .charts, .logs, .configuration, .access, .audit]),
  ]

  /// The keys that open a page after `g`.
  static let keys: KeyValuePairs<String, MenuEntry> = [
    "o": .overview, "t": .topics, "p": .projections, "c": .consumers, "f": .files, "n": .cluster, "j": .jobs,
    "l": .logs,
  ]

  var label: String { rawValue.prefix(1).uppercased() + rawValue.dropFirst() }
  var link: Link { self == .overview ? Link() : Link(rawValue) }
}

struct Route: Sendable {
  typealias PageHandler = @Sendable (PageCall) async throws -> View
  typealias StreamHandler = @Sendable (PageCall, EventStream) async throws -> Void
  typealias RawHandler = @Sendable (PageCall, inout Exchange) async throws -> Void
  typealias OpenHandler = @Sendable (ConsoleGate, inout Exchange) async throws -> Void

  enum Handler {
    case page(PageHandler)
    case stream(StreamHandler)
    case raw(RawHandler)
    case open(OpenHandler)
  }

  let method: HTTPMethod
  let pattern: String
  let handler: Handler

  static func page(_ pattern: String, _ handler: @escaping PageHandler) -> Route {
    Route(method: .get, pattern: pattern, handler: .page(handler))
  }

  static func stream(_ pattern: String, _ handler: @escaping StreamHandler) -> Route {
    Route(method: .get, pattern: pattern, handler: .stream(handler))
  }

  /// A download or an upload, which runs on the loop of its connection.
  static func raw(_ method: HTTPMethod, _ pattern: String, _ handler: @escaping RawHandler) -> Route {
    Route(method: method, pattern: pattern, handler: .raw(handler))
  }

  /// A route that needs no sign-in.
  static func open(_ method: HTTPMethod, _ pattern: String, _ handler: @escaping OpenHandler) -> Route {
    Route(method: method, pattern: pattern, handler: .open(handler))
  }

  /// The values of the pattern's parameters. That of `{name...}` is the rest of the path.
  func parameters(_ context: RouteContext) -> [String: String] {
    var values: [String: String] = [:]
    for part in pattern.split(separator: "/") where part.hasPrefix("{") {
      let name = String(part.dropFirst().prefix { !".:}".contains($0) })
      values[name] = part.hasSuffix("...}") ? context.rest(name).joined(separator: "/") : context[name]
    }
    return values
  }
}
