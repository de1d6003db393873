import AdminGateway
import CommandLine
import Core
import Crypto
import HTTP
import JSON
import Node
import Operations

/// A form for an operation. It has an address of its own, which is a page without script and a dialog with it.
struct Action: Sendable {
  let name, label: String
  let route: OperationRoute
  private let respond: Route.PageHandler

  /// - Parameter describe: fills in the form, both to show it and when it is submitted.
  init<Request, Response>(
    _ name: String, _ label: String, _ operation: NodeOperation<Request, Response>,
    _ describe: @escaping @Sendable (PageCall, inout Form<Request, Response>) async throws -> Void
  ) {
    self.name = name
    self.label = label
    route = operation.route
    respond = { request in
      var form = Form<Request, Response>(title: label, submit: label)
      try await describe(request, &form)
      var page = FormPage(form, operation, request)
      return try await page.respond()
    }
  }

  var routes: [Route] {
    [HTTPMethod.get, .post].map { Route(method: $0, pattern: "/actions/\(name)", handler: .page(respond)) }
  }
}

struct Form<Request, Response> {
  var title: String
  /// The label of the button.
  var submit: String
  var text = Markup()
  var fields: [Field] = []
  /// The arguments of `varve` that do the same, with names of fields in braces: `cluster node drain {node} --reason={reason}`.
  var command: String?
  /// A name that must be typed first.
  var confirmation: String?
  var isDestructive = false
  /// The reason why the action is not possible now.
  var refusal: Markup?
  /// Replaces the fields if the task has to be done outside the console.
  var instructions: Markup?
  /// Asks again if the `value` of a field has changed since the form was shown.
  var detectsChanges = false
  /// The thing that the form deletes, and its size. The form asks again if it has been replaced or has grown since it was shown.
  var loss: (id: String, amount: Int)?
  /// By default, the request is decoded from the fields.
  var request: (() async throws -> Request)?
  /// The lines for an operation that reads some.
  var input: (() async throws -> ByteBuffer)?
  /// The consequences, which are shown before the form can be submitted.
  var preview: ((Request) async throws -> Markup)?
  /// Replaces the call of the operation.
  var perform: ((Request) async throws -> Done)?
  var done: ((Response) async throws -> Done)?
  /// By default, a job leads to its page.
  var started: ((Job) async throws -> Done)?
}

/// The end of an action.
enum Done {
  case redirect(String, Link?)
  case report(Markup)

  /// - Parameter link: by default the page on which the action was chosen.
  init(_ message: String, at link: Link? = nil) { self = .redirect(message, link) }

  /// For a result that no page can show later, such as a secret.
  init(showing markup: Markup) { self = .report(markup) }
}

extension PageCall {
  /// A button that opens the form of an action.
  func button(
    _ action: Action, _ parameters: [String: String] = [:], label: String? = nil, style: ButtonStyle = .plain
  ) -> Markup {
    let label = label ?? action.label
    guard visitor.allows(action.route, topic: parameters["topic"]) else {
      let right = action.route.right.rawValue
      return
        "<button class='button \(style.rawValue)' disabled>\(label) <small>needs \(right)</small></button>"
    }
    return
      "<a class='button \(style.rawValue)' href='\(link(to: action, parameters))' data-dialog>\(label)</a>"
  }

  /// A button that submits the form of an action at once.
  func submitButton(
    _ action: Action, _ parameters: [String: String] = [:], label: String? = nil, style: ButtonStyle = .plain
  ) -> Markup {
    guard visitor.allows(action.route, topic: parameters["topic"]) else {
      return button(action, parameters, label: label, style: style)
    }
    return """
      <form method='post' action='\(link(to: action, parameters))' data-action>\(formFields)\
      <button class='button \(style.rawValue)'>\(label ?? action.label)</button></form>
      """
  }

  private func link(to action: Action, _ parameters: [String: String]) -> Link {
    let sorted = parameters.sorted { $0.key < $1.key }
    let target = sorted.reduce(Link("actions", action.name)) { $0.with($1.key, $1.value) }
    return target.with("on", parameters["on"] ?? (action.route.concernsOneNode ? node : nil)).with(
      "_back", self["_back"] ?? link.target)
  }

  /// The session's token, and the key by which a form that is sent twice is recognized.
  fileprivate var formFields: Markup {
    let key = field("_key") ?? String(UInt64.random(in: 0 ... .max), radix: 36)
    return "\(tokenField)<input type='hidden' name='_key' value='\(key)'>"
  }
}

/// One request for the form of an action.
private struct FormPage<Request: Codable & Sendable, Response: Codable & Sendable> {
  private let form: Form<Request, Response>
  private let operation: NodeOperation<Request, Response>
  private let request: PageCall
  /// The values of the fields that are not empty.
  private var values: [String: String] = [:]
  private var view: View
  private var fieldError: FieldError?
  private var preview: Markup?
  private var acceptsGrowth = false

  init(_ form: Form<Request, Response>, _ operation: NodeOperation<Request, Response>, _ request: PageCall) {
    self.form = form
    self.operation = operation
    self.request = request
    view = View(form.title)
    // Browsers leave out a checkbox that is off, while a `submitButton` has no fields at all.
    let wasShown = request.field("_shown") != nil
    for field in form.fields {
      // A link must not be able to replace a value that the user cannot see.
      let initial = field.isHidden ? field.value ?? request[field.name] : request[field.name] ?? field.value
      let value = request.field(field.name) ?? (wasShown && field.isCheckbox ? nil : initial)
      if value != "" { values[field.name] = value }
    }
  }

  private var back: Link { request["_back"].flatMap { Link(target: $0) } ?? Link() }

  /// The digest of the values.
  private var fingerprint: String {
    let parts = form.fields.map { JSONValue.string(values[$0.name] ?? "") }
    return "\(SHA256.hash(ByteBuffer(JSONValue.array(parts).text())))"
  }

  mutating func respond() async throws -> View {
    if let substitute = form.refusal.map({ .notice(.warning, $0) }) ?? form.instructions {
      if request.posted != nil { view.status = 409 }
      return report(form.text + substitute)
    }
    var (done, notice): (Done?, Markup?)
    do {
      if request.posted != nil && request.field("_describe") == nil {
        notice = unannouncedLoss() ?? conflicts()
        if notice == nil { done = try await submit() }
      }
    } catch {
      guard let problem = Problem(describing: error, requestID: request.id) else { throw error }
      problem.log(request.head.path, to: request.logger)
      view.status = HTTPStatus(problem.status)
      fieldError = locate(error, problem)
      if fieldError == nil { notice = .problem(problem) }
    }
    switch done {
    case .redirect(let message, let link): throw request.redirect(to: link ?? back, message: message)
    case .report(let markup): return report(markup)
    case nil:
      view.body = markup(notice: notice, equivalents: await equivalents())
      return view
    }
  }

  // MARK: Submitting

  /// Returns nil if the user has yet to see the preview.
  private mutating func submit() async throws -> Done? {
    if let missing = form.fields.first(where: { $0.isRequired && values[$0.name] == nil }) {
      throw FieldError(missing.name, "This field is required.")
    }
    let typed = try await typedRequest()
    let isConfirmed = form.confirmation == nil || request.field("_confirmation") == typedConfirmation
    let isPreviewed = request.field("_previewed") == fingerprint
    if let consequences = form.preview, !isPreviewed || !isConfirmed {
      preview = try await consequences(typed)
      if !isPreviewed { return nil }
    }
    guard isConfirmed else { throw FieldError("_confirmation", "Type the name exactly as it is shown.") }
    request.beginChanges(
      key: request.field("_key").map { "\(String($0.unicodeScalars.prefix(13)))-\(fingerprint)" })
    if let perform = form.perform { return try await perform(typed) }
    if operation.route.kind == .job {
      let job = try await request.start(operation, typed)
      return try await form.started?(job) ?? Done("The job has started.", at: Link("jobs", job.id))
    }
    var lines = try await form.input?()
    let response = try await request.call(operation, typed) { lines.take() }
    return try await form.done?(response) ?? Done("\(form.title): done.")
  }

  /// The confirmation as the page shows it, since control characters cannot be typed.
  private var typedConfirmation: String? { form.confirmation?.visible.filter { !$0.isNewline && $0 != "\t" } }

  private func typedRequest() async throws -> Request {
    if let make = form.request { return try await make() }
    func set(_ path: ArraySlice<Substring>, to value: String, in parent: JSONValue?) -> JSONValue {
      guard let name = path.first.map(String.init) else { return .string(value) }
      var object = parent?.object ?? JSONObject()
      object[name] = set(path.dropFirst(), to: value, in: object[name])
      return .object(object)
    }
    var members = JSONValue.object(JSONObject())
    for field in form.fields {
      guard let value = values[field.name] ?? (field.isCheckbox ? "false" : nil) else { continue }
      members = set(field.name.split(separator: ".")[...], to: value, in: members)
    }
    return try members.decoded(as: Request.self)
  }

  /// A warning if the form would delete more than it has announced.
  private mutating func unannouncedLoss() -> Markup? {
    guard let loss = form.loss, let id = request.field("_loss_id") else { return nil }
    let announced = request.field("_loss_amount").flatMap { Int($0) } ?? 0
    if id == loss.id && loss.amount <= announced { return nil }
    // Growth is reported only once, or a topic that is being written could never be deleted.
    view.status = 409
    acceptsGrowth = id == loss.id
    let reason: Markup =
      acceptsGrowth
      ? "more was added while the form was open. Submit again to delete it all, including what is added until then."
      : "it was replaced by another of the same name while the form was open. Submit again to delete the new one."
    return .notice(.warning, "Nothing was deleted, because \(reason)")
  }

  /// Compares the values that another user has changed with those that were typed; nil if there are none.
  private mutating func conflicts() -> Markup? {
    var rows: [(field: Field, typed: String)] = []
    for field in form.fields where form.detectsChanges {
      let current = field.value ?? ""
      let typed = values[field.name] ?? ""
      guard let shown = request.field("_was.\(field.name)"), shown != current, typed != current else {
        continue
      }
      rows.append((field, typed))
      // Submitting again must not undo a change to a field that this user has not touched.
      if typed == shown { values[field.name] = field.value }
    }
    if rows.isEmpty { return nil }
    view.status = 409
    var table = Table<(field: Field, typed: String)>("Conflicting changes")
    table.column("Field") { .text($0.field.label) }
    table.column("Current value") { "\($0.field.value)" }
    table.column("Your value") { .text($0.typed) }
    return .notice(
      .warning, "Someone changed this while the form was open. Check the values and submit again.")
      + table.markup(rows)
  }

  /// Finds the field that an error is about: the only one whose name, or else whose value, is a word of its message.
  private func locate(_ error: any Error, _ problem: Problem) -> FieldError? {
    let fields = form.fields.filter { !$0.isHidden }
    if let error = error as? FieldError {
      return error.name == "_confirmation" || fields.contains { $0.name == error.name } ? error : nil
    }
    guard ["invalid_request", "refused", "exists"].contains(problem.code) else { return nil }
    let words = Set(problem.detail.split(whereSeparator: " ,:;\"'`".contains).map(String.init))
    let byName = fields.filter { words.contains($0.name) }
    let byValue = fields.filter { values[$0.name].map(words.contains) ?? false }
    guard let field = [byName, byValue].first(where: { $0.count == 1 })?.first else { return nil }
    return FieldError(field.name, problem.failure.description)
  }

  // MARK: Showing

  private func report(_ body: Markup) -> View {
    var view = view
    view.body = """
      <div class='form stack'>\(body)<div class='row'><a class='button' href='\(back)' data-close>Close</a></div></div>
      """
    return view
  }

  private func markup(notice: Markup?, equivalents: Markup) -> Markup {
    var body = request.formFields
    func add(_ field: Field, _ value: String?) {
      body += field.markup(
        value, form: "form", error: fieldError?.name == field.name ? fieldError?.message : nil)
    }
    add(.hidden("_shown"), "true")
    if let loss = form.loss {
      add(.hidden("_loss_id"), loss.id)
      add(.hidden("_loss_amount"), String(acceptsGrowth ? Int.max : loss.amount))
    }
    if let notice { body += "<div class='stack' role='alert'>\(notice)</div>" }
    if !form.text.isEmpty { body += "<div class='prose'>\(form.text)</div>" }
    // The parameters of the button stay in the address, where browsers do not rewrite line breaks.
    for field in form.fields where !field.isHidden || field.value != nil {
      add(field, values[field.name])
      if form.detectsChanges && !field.isHidden { add(.hidden("_was.\(field.name)"), field.value) }
    }
    if let preview {
      body += "<div class='preview prose' tabindex='-1'>\(preview)</div>"
      add(.hidden("_previewed"), fingerprint)
    }
    let isLastStep = form.preview == nil || preview != nil
    let isDestructive = isLastStep && (form.isDestructive || form.confirmation != nil)
    if isLastStep, let name = typedConfirmation {
      add(.text("_confirmation", "Type \(name) to confirm", isRequired: true), request.field("_confirmation"))
    }
    return """
      <form class='form stack' method='post' action='\(request.link)' data-action data-confirm='\(typedConfirmation)'>\
      \(body)<div class='row'><button class='button primary \(isDestructive ? "danger" : "")' data-submit>\
      \(isLastStep ? form.submit : "Preview")</button> <a class='button' href='\(back)' data-close>Cancel</a></div>\
      <details data-equivalents><summary>Do the same from a shell</summary><div class='stack'>\(equivalents)</div>\
      </details></form>
      """
  }

  /// The command and the request that do the same as the form.
  private func equivalents() async -> Markup {
    // A command would act on the node on whose machine it runs.
    let command = (request.node == nil ? form.command : nil).map { template in
      Markup.block(ShellCommand.varve(template, fields: form.fields, values: values) { request[$0] })
    }
    // A form with its own steps is more than one request, and a secret must not come back.
    if form.perform != nil && command != nil || form.fields.contains(where: \.isSecret) {
      return "\(command)"
    }
    do {
      let members = try JSONValue(encoding: try await typedRequest())
      let lines = try await form.input?()
      let curl =
        try ShellCommand.curl(operation.route, members, lines: lines, origin: request.origin)
        + (request.node.map { " -H \("X-Varve-Node: \($0)".quotedForShell)" } ?? "")
      return "\(command)\(Markup.block(curl))"
    } catch {
      return "\(command)<small>The request to the API appears here once the fields are valid.</small>"
    }
  }
}
