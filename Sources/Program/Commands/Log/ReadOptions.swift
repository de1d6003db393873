import CommandLine
import Configuration
import Core
import Disk
import EventLog
import Node
import Operations
import Protobuf
import RecordStreams
import Runtime

/// The options of `cat` and `tail`: the selection of records and the output format.
struct ReadOptions: ArgumentGroup {
  var selection = LogSelection<LogTargetOptions>()
  var from: ReadBound?
  var to: ReadBound?
  var isFollowing = false
  var limit: Int?
  var key: String?
  var keyPrefix: String?
  var headers: [HeaderField] = []
  var event: EventTypeName?
  var search: RecordQuery?
  var isJSON = false
  var isValueOnly = false
  var isRaw = false
  var descriptors: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.selection)
    arguments.option(
      "from", \.from, .readBound, "First record to print; for a time, the first record at or after it.")
    arguments.option("to", \.to, .readBound, "Print only records before this one.")
    arguments.flag("follow", short: "f", \.isFollowing, "Wait for new records.")
    arguments.option("limit", short: "l", \.limit, .integer(1...Int.max), "Maximum number of records.")
    arguments.option("key", short: "k", \.key, .anyText, "Print only records with this key.")
    arguments.option("key-prefix", \.keyPrefix, .anyText, "Print only records whose key has this prefix.")
    arguments.repeatedOption(
      "header", \.headers, .header, "Print only records with this header; with several, all must match.")
    arguments.option(
      "event", short: "e", \.event, .eventType,
      "Print only events of this type, such as varve.log.TopicSet.v1.")
    arguments.option(
      "search", \.search, .search, "Print only records that match a search, as in the console.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per record.")
    arguments.flag("value-only", \.isValueOnly, "Print only the values, one per line, without tombstones.")
    arguments.flag("raw", \.isRaw, "Print the bytes of the values without separators.")
    arguments.option(
      "descriptors", \.descriptors, .path.placeholder("FILE"),
      "Descriptors of further event types: a FileDescriptorSet from `protoc --descriptor_set_out`.")
    arguments.rule("--node excludes --partition-dir") {
      $0.selection.location.node.url == nil || $0.selection.partitionDirectory == nil
    }
    arguments.rule("--json, --value-only and --raw exclude each other") {
      [$0.isJSON, $0.isValueOnly, $0.isRaw].count { $0 } <= 1
    }
  }

  private static let descriptorBytesMaximum = 64 << 20

  func output(_ console: Console) throws -> RecordOutput {
    RecordOutput(console, formatter: try formatter(), filter: filter, query: search, limit: limit)
  }

  private func formatter() throws -> RecordFormatter {
    let kind: RecordFormatter.Kind = isJSON ? .json : isValueOnly ? .value : isRaw ? .raw : .line
    guard let descriptors else { return RecordFormatter(kind, payloads: EventPayloads()) }
    let bytes = try LocalFileSystem().contents(
      of: FilePath(descriptors), bytesMaximum: Self.descriptorBytesMaximum)
    do {
      return RecordFormatter(
        kind, payloads: EventPayloads(try ProtobufDescriptors(fileDescriptorSet: bytes.readable)))
    } catch {
      throw CommandFailure(
        .data, "\(descriptors): \(error)",
        hint: "`protoc --include_imports --descriptor_set_out=FILE` writes such a file")
    }
  }

  var filter: RecordFilter {
    var filter = RecordFilter()
    filter.key = key.map { ByteBuffer($0) }
    filter.keyPrefix = keyPrefix.map { ByteBuffer($0) }
    filter.headers = headers.map(\.header)
    filter.eventType = event
    return filter
  }
}

extension ValueFormat where Value == EventTypeName {
  /// `varve.log.TopicSet.v1`, or the name of the message: `varve.log.v1.TopicSet`.
  static var eventType: ValueFormat {
    ValueFormat(
      name: "event type", accepted: "a type such as varve.log.TopicSet.v1", placeholder: "TYPE",
      read: { text throws(ValueFormatError) in
        do throws(EventTypeNameError) {
          return try EventTypeName(parsing: text)
        } catch {
          do throws(EventTypeNameError) {
            return try EventTypeName(messageName: text)
          } catch {
            throw .malformed("is not an event type")
          }
        }
      },
      write: \.description)
  }
}

extension ValueFormat where Value == RecordQuery {
  static var search: ValueFormat {
    ValueFormat(
      name: "search", accepted: "words and terms such as key:anna or total>10", placeholder: "TERMS",
      read: { text throws(ValueFormatError) in
        do throws(RecordQuery.Mistake) { return try RecordQuery(parsing: text) } catch {
          throw .malformed("has a mistake \(error)")
        }
      },
      write: \.text)
  }
}

/// A record header on the command line.
struct HeaderField: Hashable, Sendable {
  let name: String
  let value: String

  var header: RecordHeader { RecordHeader(key: name, value: ByteBuffer(value)) }
}

extension ValueFormat where Value == HeaderField {
  /// A name, an equals sign, and a value, which may be empty.
  static var header: ValueFormat {
    ValueFormat(
      name: "header", accepted: "a name, = and a value", placeholder: "NAME=VALUE",
      read: { text throws(ValueFormatError) in
        guard let equals = text.firstIndex(of: "="), equals != text.startIndex else {
          throw .malformed("has no name and =")
        }
        return HeaderField(
          name: String(text[..<equals]), value: String(text[text.index(after: equals)...]))
      },
      write: { "\($0.name)=\($0.value)" })
  }
}
