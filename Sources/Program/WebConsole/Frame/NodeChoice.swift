import AdminGateway
import Node
import Operations
import Runtime

/// The nodes of a cluster, for the pages of what each node has for itself. The parameter `on` chooses one.
struct NodeChoice {
  private let request: PageCall
  /// Empty unless there are several.
  private var names: [String] = []
  private var own: String?

  init(_ request: PageCall) async throws {
    self.request = request
    guard request.allows(NodeOperations.overview) else { return }
    let overview = try await request.call(NodeOperations.overview, Nothing())
    if overview.dataNodes.count > 1 {
      names = overview.dataNodes
      own = overview.name
    }
  }

  /// True if `collect` combines several nodes.
  var showsAll: Bool { request.node == nil && !names.isEmpty }

  /// - Parameter offersAll: true if the page shows all nodes by default, rather than the one that serves it.
  func links(offersAll: Bool) -> Markup {
    let (choices, current): ([String?], String?) =
      offersAll ? ([nil] + names, request.node) : (names, request.node ?? own)
    let links = choices.map { name -> Markup in
      let link = request.link.with("cursor", nil).with("on", name)
      let mark = Markup.when(name == current, " aria-current='true'")
      return "<a class='button small' href='\(link)'\(mark)>\(name ?? "All nodes")</a> "
    }
    return .when(!names.isEmpty, "<nav class='row' aria-label='Choice of node'>\(links)</nav>")
  }

  /// Returns the items of the chosen node or of all, and a warning for each node that is missing.
  func collect<Item: Sendable>(_ list: @escaping @Sendable (PageCall) async throws -> [Item]) async throws
    -> (rows: [(node: String?, item: Item)], missing: Markup)
  {
    guard showsAll else {
      let items = try await list(request)
      return (items.map { (request.node, $0) }, "")
    }
    let results = await withTaskGroup(of: (String, Result<[Item], any Error>).self) { [request] group in
      for name in names {
        group.addTask {
          var request = request
          request.node = name
          let result = await Result<[Item], any Error> { try await list(request) }
          return (name, result)
        }
      }
      var results: [(String, Result<[Item], any Error>)] = []
      for await result in group { results.append(result) }
      return results.sorted { $0.0 < $1.0 }
    }
    var rows = [(node: String?, item: Item)]()
    var missing = Markup()
    for (name, result) in results {
      do { rows += try result.get().map { (name, $0) } } catch  where name != own {
        missing += .notice(.warning, "This list leaves out \(name): \(prose: request.problem(error).detail).")
      }
    }
    return (rows, missing)
  }
}
