import AdminGateway
import Core
import EventLog
import HTTP
import JSON
import Node
import Operations
import Projections

/// A newcomer's first steps, on the sample data. The browser remembers which of them are done.
enum Tour {
  static let section = Section(
    nil, routes: [Route(method: .post, pattern: "/tour", handler: .page(toggle))],
    actions: [createSample, placeOrder, removeSample])

  enum Step: String, CaseIterable {
    case sample, write, watch, travel, verify

    fileprivate var title: String {
      switch self {
      case .sample: "Make sample data"
      case .write: "Write an event"
      case .watch: "See a table change"
      case .travel: "Go back in time"
      case .verify: "Verify the tables"
      }
    }

    fileprivate var text: String {
      switch self {
      case .sample: "Ten days of a small shop: a topic of orders, and two tables."
      case .write: "Every change is an event that is appended to the log."
      case .watch: "A projection applies each event to its tables."
      case .travel: "The log has the past, so any moment can be computed again."
      case .verify: "A replay of all events must give the same rows."
      }
    }
  }

  private static func completed(_ request: PageCall) -> [Step] {
    (request.preference("steps") ?? "").split(separator: "-").compactMap { Step(rawValue: String($0)) }
  }

  static func complete(_ step: Step, _ request: PageCall) {
    let steps = completed(request)
    if !steps.contains(step) {
      request.setPreference("steps", (steps + [step]).map(\.rawValue).joined(separator: "-"))
    }
  }

  // MARK: Showing

  private static func isShown(_ request: PageCall) -> Bool {
    request.allows(ProjectionOperations.verify) && request.preference("tour") != "hidden"
  }

  /// The steps that are left, and the position of the sample data.
  private static func progress(_ request: PageCall) async -> (left: [Step], position: ConsistencyToken?)? {
    guard isShown(request) else { return nil }
    do {
      guard let position = try await SampleData.position(request) else { return (Step.allCases, nil) }
      let done =
        completed(request) + (position.next.value > SampleData.eventCount ? [.sample, .write] : [.sample])
      return (Step.allCases.filter { !done.contains($0) }, position)
    } catch {
      // A node whose tables cannot be read has no tour. The page around it reports the reason.
      return nil
    }
  }

  /// The button that hides the tour, or shows it again.
  private static func toggleButton(_ label: String, to state: String, _ request: PageCall, style: ButtonStyle)
    -> Markup
  {
    """
    <form method='post' action='\(Link("tour").with("state", state))'>\(request.tokenField)\
    <button class='button \(style.rawValue)'>\(label)</button></form>
    """
  }

  private static func toggle(_ request: PageCall) async throws -> View {
    request.setPreference("tour", request["state"] == "hidden" ? "hidden" : "shown")
    throw Redirect(Link())
  }

  /// Adds all steps to the overview.
  static func add(to view: inout View, _ request: PageCall) async {
    guard let (left, position) = await progress(request) else {
      if request.preference("tour") == "hidden" {
        view.actions.append(toggleButton("Take the tour", to: "shown", request, style: .plain))
      }
      return
    }
    let items = Step.allCases.map { step -> Markup in
      let state: Markup =
        step == left.first ? " aria-current='step'" : left.contains(step) ? "" : " data-done"
      var end = Markup.when(!left.contains(step), .state(.good, "done"))
      if step == left.first { end = button(for: step, at: position, request) }
      return "<li\(state)><h3>\(step.title)</h3><small>\(step.text)</small><div>\(end)</div></li>"
    }
    var actions = [toggleButton("Hide the tour", to: "hidden", request, style: .small)]
    if position != nil {
      let events = Markup.button("Sample events", to: Link("topics", SampleData.topic), style: .small)
      actions = [events, request.button(removeSample, style: .small)] + actions
    }
    let panel = Markup.panel("Varve in one minute", "<ol class='tour'>\(items)</ol>", actions: actions)
    // With an ID, it keeps the focus when another panel appears above it.
    view.body += "<div id='tour'>\(panel)</div>"
  }

  /// The next step, for the pages to which the tour leads.
  static func hint(_ request: PageCall) async -> Markup {
    guard let (left, position) = await progress(request), position != nil else { return "" }
    var text: Markup =
      "<strong>The tour is complete.</strong> Your own topics and tables work in the same way."
    var buttons = [
      request.button(removeSample), toggleButton("Hide the tour", to: "hidden", request, style: .plain),
    ]
    if let next = left.first {
      text = "<strong>Next in the tour: \(next.title.lowercased()).</strong> \(next.text)"
      buttons = [button(for: next, at: position, request)]
    }
    return .notice(.info, "<div class='row spread'><p>\(text)</p>\(Markup.buttons(buttons))</div>")
  }

  private static func button(for step: Step, at position: ConsistencyToken?, _ request: PageCall) -> Markup {
    let tables = Link("projections", SampleData.projection)
    switch step {
    case .sample: return request.submitButton(createSample, label: "Start the tour", style: .primary)
    case .write: return request.button(placeOrder, style: .primary)
    case .watch:
      let link = tables.with("tab", "changes").with("as_of", position?.description)
      return .button("See what changed", to: link, style: .primary)
    case .travel:
      return .button("Go back a week", to: tables.with("as_of", SampleData.weekAgo), style: .primary)
    case .verify:
      let parameters = ["projection": SampleData.projection]
      return request.submitButton(
        ProjectionActions.verify, parameters, label: "Replay and compare", style: .primary)
    }
  }

  // MARK: Actions

  static let createSample = Action("create-sample", "Make sample data", TopicOperations.create) {
    request, form in
    let exists = try await SampleData.position(request) != nil
    let names = "the topic `\(SampleData.topic)` and the projection `\(SampleData.projection)`"
    form.text = "<p>This creates \(prose: names).</p>"
    form.request = { LogAPI.TopicSettingsRequest(topic: SampleData.topic, TopicChange()) }
    form.perform = { _ in
      if !exists { try await SampleData.create(request) }
      request.setPreference("steps", "")
      return Done("The sample data is in \(names).")
    }
  }

  private static let placeOrder = Action("place-order", "Place an order", RecordOperations.append) {
    request, form in
    guard let position = try await SampleData.position(request) else {
      return form.refusal = "There is no sample data."
    }
    form.text =
      "<p>This appends an event of the type <code>OrderPlaced</code> to \(Markup.code(SampleData.topic)).</p>"
    form.submit = "Append the event"
    form.fields = [
      .hidden("id", value: "\(position.next.value + 1)"),
      .text("customer", "Customer", value: "Ada", isRequired: true),
      .choice("product", "Product", SampleData.products.map { ($0.0, $0.0) }),
      .number("quantity", "Quantity", value: "2", isRequired: true),
    ]
    form.request = { LogAPI.Append(topic: SampleData.topic, partition: 0) }
    form.input = {
      guard let quantity = try request.integer("quantity"), (1...1000).contains(quantity) else {
        throw FieldError("quantity", "Order from 1 to 1,000 pieces.")
      }
      guard let product = SampleData.products.first(where: { $0.0 == request["product"] }) else {
        throw FieldError("product", "Choose a product from the list.")
      }
      let id = try request.integer("id").map(Int64.init) ?? position.next.value + 1
      let event = SampleData.order(id, by: try request.required("customer"), of: product, quantity: quantity)
      let line: JSONValue = ["key": .string("\(id)"), "value": .string(event.text())]
      return ByteBuffer(line.text() + "\n")
    }
    form.done = {
      Done("Your order is in the log, at offset \($0.partitions[0].firstOffset) of `\($0.topic)`.")
    }
  }

  private static let removeSample = Action("remove-sample", "Remove the sample data", DeclaredOperations.drop)
  { request, form in
    guard let position = try await SampleData.position(request) else {
      return form.refusal = "There is no sample data."
    }
    form.text = """
      <p>This deletes the projection \(Markup.code(SampleData.projection)) with its tables, and the topic \
      \(Markup.code(SampleData.topic)) with its \(number: position.next.value) events.</p>
      """
    // Names alone do not prove that this is ours to delete.
    if try await StatusTabs.revisions(of: SampleData.projection, request).first?.text
      != SampleData.declaration
    {
      form.refusal =
        "This is not the sample's declaration. Drop the projection and delete the topic on their own pages."
    }
    form.submit = "Remove"
    form.loss = (SampleData.topic, Int(position.next.value))
    form.isDestructive = true
    form.command =
      "projections drop \(SampleData.projection) --tables && log topic delete \(SampleData.topic) --yes"
    form.request = { DeclaredAPI.Drop(projection: SampleData.projection, tables: true, topics: false) }
    form.perform = { drop in
      try await request.call(DeclaredOperations.drop, drop)
      try await request.call(TopicOperations.delete, LogAPI.TopicRequest(topic: SampleData.topic))
      return Done("The sample data has been removed.", at: Link())
    }
  }
}
