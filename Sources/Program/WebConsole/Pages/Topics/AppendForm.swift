import AdminGateway
import CommandLine
import Core
import EventLog
import JSON
import Node
import Operations

/// The form that appends a record. Given an event as a model, it has a field for each of that event's fields.
enum AppendForm {
  private static let fieldsMaximum = 50

  static let action = Action("append-record", "Append a record", SearchOperations.appendEvent) {
    request, form in
    let topic = try request.required("topic")
    form.title = "Append to \(topic)"
    form.submit = "Append"
    var model: SearchAPI.Details?
    if request["offset"] != nil {
      model = try await request.call(SearchOperations.record, RecordPage.address(request))
    }
    let members = model.flatMap(members(of:))
    // The ID and the time of a CloudEvent belong to the model alone.
    let headers = model?.headers.filter { ![EventPayloads.typeHeader, "ce_id", "ce_time"].contains($0.name) }
    // A binary or very long key is shown in a form that would be another key.
    let key = model?.keyFilter?.hasPrefix("key:\"") == true ? model?.key : nil

    form.fields = [
      .text(
        "key", "Key", value: key, help: "Records with the same key go to the same partition.")
    ]
    if let members {
      form.fields += members.enumerated().map { field($0, $1, in: model) }
    } else {
      let text = model?.isTextComplete == true ? model?.text : nil
      form.fields.append(
        .lines("value", "Value", value: text, help: "Text or JSON.", placeholder: #"{"total": 12}"#))
    }
    form.fields += [
      .text(
        "type", "Event type",
        value: model?.headers.first { $0.name.hasSameBytes(as: EventPayloads.typeHeader) }?.value,
        help:
          "Optional; the header `ce_type`. If it names a protobuf message, the value is stored as protobuf."),
      .lines(
        "headers", "Headers", value: headers?.map { "\($0.name)=\($0.value ?? "")" }.joined(separator: "\n"),
        placeholder: "name=value"),
      .number("target", "Partition", placeholder: "chosen by the key"),
    ]
    if members == nil {
      form.fields.append(
        .checkbox("tombstone", "Append a tombstone, which deletes the key in a compacted topic"))
    }
    form.request = {
      try event(in: topic, value: members.map { try value(of: $0, request) } ?? request["value"], request)
    }
    form.done = {
      Done(
        "The record has been appended as \(topic)-\($0.partition)@\($0.offset + 1).",
        at: Link("topics", topic))
    }
  }

  static func button(like model: SearchAPI.Address, _ request: PageCall) -> Markup {
    let parameters = [
      "topic": model.topic, "partition": String(model.partition), "offset": String(model.offset),
    ]
    return request.button(action, parameters, label: "Append a similar event")
  }

  private static func event(in topic: String, value: String?, _ request: PageCall) throws -> SearchAPI.Event {
    let isTombstone = request.field("tombstone") != nil
    guard isTombstone == (value == nil) else {
      throw FieldError(
        "value", isTombstone ? "A tombstone has no value." : "Enter a value, or append a tombstone.")
    }
    var event = SearchAPI.Event(topic: topic, value: value)
    event.key = request["key"]
    event.type = request["type"]
    event.partition = try request.integer("target")
    event.headers = try (request["headers"] ?? "").split(separator: "\n").map { line in
      let parts = line.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
      guard parts.count == 2 else {
        throw FieldError("headers", "Write each header on its own line, as `name=value`.")
      }
      return SearchAPI.Header(name: String(parts[0]), value: String(parts[1]))
    }
    return event
  }

  // MARK: The fields of a model

  /// The members of the model's value, and those of its schema that it has not set; nil if it is not a small object.
  private static func members(of model: SearchAPI.Details) -> [JSONObject.Member]? {
    guard let object = model.json?.object else { return nil }
    let unset = model.fields.filter { $0.depth == 0 && $0.value == "null" && object[$0.name] == nil }
    let members = object.members + unset.map { JSONObject.Member(key: $0.name, value: .null) }
    return (1...fieldsMaximum).contains(members.count) ? members : nil
  }

  private static func field(_ index: Int, _ member: JSONObject.Member, in model: SearchAPI.Details?) -> Field
  {
    let name = "field\(index)"
    let value = member.value
    let help = model?.fields.first { $0.depth == 0 && $0.name == member.key }?.description
    switch value {
    case .bool(let isOn):
      return .choice(
        name, member.key, [("true", "true"), ("false", "false")], value: String(isOn), help: help)
    case .null: return .text(name, member.key, help: help, placeholder: "JSON, or nothing for null")
    case .array, .object: return .lines(name, member.key, value: value.text(), help: help)
    case .string(let text) where text.contains(where: \.isNewline):
      return .lines(name, member.key, value: text, help: help)
    default: return .text(name, member.key, value: value.string ?? value.text(), help: help)
    }
  }

  private static func value(of members: [JSONObject.Member], _ request: PageCall) throws -> String {
    var members = members
    for index in members.indices {
      guard let text = request.field("field\(index)") else { continue }
      do {
        let isString = members[index].value.string != nil
        members[index].value = isString ? .string(text) : text.isEmpty ? .null : try JSONValue(parsing: text)
      } catch {
        throw FieldError(
          "field\(index)",
          members[index].value.number == nil ? "This is not JSON: \(error)" : "This is not a number.")
      }
    }
    return JSONValue.object(JSONObject(members)).text()
  }
}
