import AdminGateway
import CommandLine
import Configuration
import Core
import EventLog
import Node
import Operations

/// The forms that create, change and delete a topic.
enum TopicActions {
  static let all = [create, change, applyRetention, compact, delete]

  static let create = Action("create-topic", "Create a topic", TopicOperations.create) { request, form in
    form.submit = "Create"
    form.fields = [
      .text("topic", "Name", help: "Letters, digits, dots, dashes and underscores.", isRequired: true),
      .number(
        "partitions", "Partitions",
        help: "Records keep their order within a partition. You can add more later.", placeholder: "default"),
      .text(
        "retention_age", "Keep records for", help: "A duration such as `7d`, or `forever`.",
        placeholder: "default"),
      .choice(
        "cleanup", "Cleanup",
        [
          ("", "default"), ("delete", "delete old records"),
          ("compact", "keep the latest record of each key"),
        ]),
    ]
    form.command =
      "log topic create {topic} --partitions={partitions} --retention-age={retention_age} --cleanup={cleanup}"
    form.request = {
      let name = try request.required("topic")
      do { _ = try TopicName(name) } catch { throw FieldError("topic", "\(error)") }
      return LogAPI.TopicSettingsRequest(
        topic: name, try settings(["partitions", "retention_age", "cleanup"], request))
    }
    form.done = { _ in
      Done("The topic \(try request.required("topic")) has been created.", at: Link("topics"))
    }
  }

  static let change = Action("change-topic", "Change", TopicOperations.alter) { request, form in
    let topic = try await TopicsPage.usage(request)
    guard
      let (key, meaning, accepted) = TopicChange.descriptions.first(where: { $0.key == request["setting"] })
    else {
      throw CommandFailure.notFound("topics have no such setting")
    }
    form.title = "Change a setting of \(topic.topic)"
    form.text = "<p>\(meaning)</p>"
    form.fields = [
      .text(key, key, value: topic.settings[key], help: "Accepts \(accepted).", isRequired: true)
    ]
    form.detectsChanges = true
    let command = "log topic alter {topic} --\(key.replacing("_", with: "-"))={\(key)}"
    form.command = command
    form.request = {
      LogAPI.TopicSettingsRequest(
        topic: topic.topic, try settings([key], request), acceptLoss: request["accept_loss"] == "true")
    }
    form.done = { _ in Done("\(key) of \(topic.topic) has been changed.") }
    var assumed = UsageOperations.ExpiryRequest(topic: topic.topic)
    switch key {
    case "cleanup": assumed.cleanup = request[key]
    case "retention_age": assumed.retentionAge = request[key]
    case "retention_bytes": assumed.retentionBytes = request[key]
    case "partitions":
      form.text +=
        "<p>Keys will map to other partitions, so old and new records of a key may be read out of order.</p>"
      return
    default: return
    }
    form.fields.append(
      .checkbox("accept_loss", "Change it even if declared projections can no longer be rebuilt"))
    form.command = command + " --accept-loss={accept_loss}"
    form.preview = { _ in
      let compacts = try settings([key], request).cleanup?.compacts == true
      return try await expiry(assumed, request) + .when(compacts, compaction)
    }
  }

  static let applyRetention = Action("apply-retention", "Apply retention now", TopicOperations.applyRetention)
  { request, form in
    form.text = try await expiry(.init(topic: request.required("topic")), request)
    form.title = "Apply the retention of \(try request.required("topic"))"
    form.fields = [.hidden("topic")]
    form.isDestructive = true
    form.command = "log retention {topic}"
  }

  static let compact = Action("compact-topic", "Compact now", TopicOperations.compact) { request, form in
    form.title = "Compact \(try request.required("topic"))"
    form.text = compaction
    form.fields = [.hidden("topic")]
    form.command = "log compact {topic}"
  }

  static let delete = Action("delete-topic", "Delete the topic", TopicOperations.delete) { request, form in
    let topic = try await TopicsPage.usage(request)
    form.title = "Delete \(topic.topic)"
    form.text =
      "<p>This deletes \(amount(topic.records, topic.bytes, topic.remoteRecords)). It cannot be undone.</p>"
    form.text += await request.part {
      var first = UsageOperations.Request(topic: topic.topic)
      first.limit = 10
      let consumers = try await request.call(ConsumerOperations.list, first)
      let names = consumers.items.map { Markup.code($0.consumer) }.joined(separator: ", ")
      let others = Markup.when(
        consumers.next != nil, " and \(number: consumers.total - consumers.items.count) more")
      return .when(
        consumers.total > 0, "<p>These consumers lose their positions in it: \(names)\(others).</p>")
    }
    form.fields = [.hidden("topic")]
    form.confirmation = topic.topic
    form.loss = (topic.id ?? topic.topic, topic.records)
    form.command = "log topic delete {topic}"
    form.done = { _ in Done("The topic \(topic.topic) has been deleted.", at: Link("topics")) }
  }

  private static let compaction: Markup =
    "<p>Compaction deletes each record for which there is a later one with the same key.</p>"

  /// Parses the fields one by one, so that an error is shown at its field.
  private static func settings(_ keys: [String], _ request: PageCall) throws -> TopicChange {
    var texts = [String: String]()
    var change = TopicChange()
    for setting in TopicChange.descriptions where keys.contains(setting.key) {
      texts[setting.key] = request[setting.key]
      do { change = try TopicChange(texts: texts) } catch {
        throw FieldError(setting.key, "This value \(error.phrase). It must be \(setting.accepted).")
      }
    }
    return change
  }

  private static func expiry(_ assumed: UsageOperations.ExpiryRequest, _ request: PageCall) async throws
    -> Markup
  {
    let expiry = try await request.call(UsageOperations.expiry, assumed)
    let held = Markup.when(
      expiry.bytesHeldBack > 0,
      " Another \(bytes: expiry.bytesHeldBack) remain until consumers have processed them.")
    let outside = expiry.records == 0 ? 0 : try await TopicsPage.usage(request).remoteRecords
    let remote = Markup.when(
      expiry.remoteRecords > 0,
      " It may also delete <strong>up to \(number: expiry.remoteRecords) older records</strong> that only Kafka has."
    )
    return """
      <p>Retention will delete \(amount(expiry.records, expiry.bytes, outside)) now.\(remote)\(held)</p>\
      <p>It deletes whole segments, so expired records in the newest segment of a partition follow later.</p>
      """
  }

  private static func amount(_ records: Int, _ bytes: Int, _ remoteRecords: Int) -> Markup {
    "<strong>\(number: records) \(records == 1 ? "record" : "records")</strong> (\(Markup.size(bytes, without: remoteRecords)))"
  }
}
