/// A field of a form. Its name is that of a member of the operation's request, where a dot leads into an object.
struct Field: Sendable {
  enum Kind {
    case hidden, text, number, lines, secret, checkbox
    case choice([(String, String)])
  }

  let kind: Kind
  let name: String
  var label = ""
  var value, help, placeholder: String?
  var isRequired = false

  static func hidden(_ name: String, value: String? = nil) -> Field {
    Field(kind: .hidden, name: name, value: value)
  }

  static func text(
    _ name: String, _ label: String, value: String? = nil, help: String? = nil, placeholder: String? = nil,
    isRequired: Bool = false
  ) -> Field {
    Field(
      kind: .text, name: name, label: label, value: value, help: help, placeholder: placeholder,
      isRequired: isRequired)
  }

  static func number(
    _ name: String, _ label: String, value: String? = nil, help: String? = nil, placeholder: String? = nil,
    isRequired: Bool = false
  ) -> Field {
    Field(
      kind: .number, name: name, label: label, value: value, help: help, placeholder: placeholder,
      isRequired: isRequired)
  }

  static func lines(
    _ name: String, _ label: String, value: String? = nil, help: String? = nil, placeholder: String? = nil,
    isRequired: Bool = false
  ) -> Field {
    Field(
      kind: .lines, name: name, label: label, value: value, help: help, placeholder: placeholder,
      isRequired: isRequired)
  }

  /// A field whose value is never sent back to the browser.
  static func secret(_ name: String, _ label: String, help: String? = nil) -> Field {
    Field(kind: .secret, name: name, label: label, help: help)
  }

  /// - Parameter choices: each value with its label.
  static func choice(
    _ name: String, _ label: String, _ choices: [(String, String)], value: String? = nil, help: String? = nil
  ) -> Field {
    Field(kind: .choice(choices), name: name, label: label, value: value ?? choices.first?.0, help: help)
  }

  static func checkbox(_ name: String, _ label: String, isOn: Bool = false, help: String? = nil) -> Field {
    Field(kind: .checkbox, name: name, label: label, value: isOn ? "true" : nil, help: help)
  }

  var isHidden: Bool { if case .hidden = kind { true } else { false } }
  var isSecret: Bool { if case .secret = kind { true } else { false } }
  var isCheckbox: Bool { if case .checkbox = kind { true } else { false } }

  /// - Parameter form: distinguishes the IDs of a dialog's fields from those of the page behind it.
  func markup(_ value: String?, form: String, error: String? = nil) -> Markup {
    let id = "\(form)-\(name)"
    let value = value ?? ""
    var attributes: Markup = "id='\(id)' name='\(value: name)'"
    var notes: Markup = ""
    if isRequired { attributes += " required" }
    if let placeholder { attributes += " placeholder='\(placeholder)'" }
    if let error {
      attributes += " aria-invalid='true' autofocus"
      notes += "<strong>\(prose: error)</strong> "
    }
    if let help { notes += "\(prose: help)" }
    if !notes.isEmpty {
      attributes += " aria-describedby='\(id)-notes'"
      notes = "<small id='\(id)-notes'>\(notes)</small>"
    }
    let verbatim: Markup = "autocomplete='off' autocapitalize='off' spellcheck='false'"
    let control: Markup
    switch kind {
    case .hidden: return "<input type='hidden' name='\(value: name)' value='\(value: value)'>"
    case .text: control = "<input \(attributes) \(verbatim) value='\(value: value)'>"
    // Browsers round the values of `type=number` to 53 bits.
    case .number: control = "<input \(attributes) \(verbatim) inputmode='numeric' value='\(value: value)'>"
    // Browsers drop the first line break.
    case .lines: control = "<textarea \(attributes) \(verbatim) rows='4'>\n\(value: value)</textarea>"
    case .secret: control = "<input \(attributes) type='password' autocomplete='off'>"
    case .checkbox:
      control =
        "<input \(attributes) type='checkbox' value='true'\(Markup.when(value == "true", " checked"))>"
    case .choice(let choices):
      let options = choices.map { choice, label -> Markup in
        "<option value='\(value: choice)'\(Markup.when(choice == value, " selected"))>\(label)</option>"
      }
      control = "<select \(attributes)>\(options)</select>"
    }
    return "<div class='field'><label for='\(id)'>\(label)</label>\(control)\(notes)</div>"
  }
}

/// An error that is shown at a field.
struct FieldError: Error {
  let name, message: String

  init(_ name: String, _ message: String) {
    self.name = name
    self.message = message
  }
}
