import Protobuf

/// Converts a CodeGeneratorRequest into a CodeGeneratorResponse.
enum Generator {
  /// The bit that announces support for `optional` in proto3.
  private static let features: UInt64 = 1

  /// Errors are part of the response.
  static func response(
    to request: Google_Protobuf_Compiler_CodeGeneratorRequest
  ) -> Google_Protobuf_Compiler_CodeGeneratorResponse {
    var response = Google_Protobuf_Compiler_CodeGeneratorResponse()
    response.supportedFeatures = features
    do throws(GeneratorError) {
      let options = try GeneratorOptions(parsing: request.parameter)
      let schema = try Schema(request.protoFile, comments: options.comments)
      // The schema clears its types on deinit, so it must outlive the last file.
      defer { withExtendedLifetime(schema) {} }
      for name in request.fileToGenerate {
        guard let file = schema.files[name] else { throw .missingFile(name) }
        var output = Google_Protobuf_Compiler_CodeGeneratorResponse.File()
        output.name = options.outputPath(for: name)
        output.content = try FileWriter(file: file, schema: schema, options: options).content()
        response.file.append(output)
      }
    } catch {
      response.file = []
      response.error = error.description
    }
    return response
  }
}

/// Options of the plug-in, from `--varve_opt=` or the part of `--varve_out=` before the colon.
struct GeneratorOptions: Equatable {
  /// Access level of generated declarations.
  enum Visibility: String, CaseIterable {
    case `public` = "Public"
    case `internal` = "Internal"

    /// The modifier with a trailing space; empty for internal.
    var modifier: String { self == .public ? "public " : "" }
  }

  /// Generated code for services.
  enum Services: String, CaseIterable {
    case none = "None"
    case server = "Server"
    case client = "Client"
    case both = "Both"

    var includesServers: Bool { self == .server || self == .both }
    var includesClients: Bool { self == .client || self == .both }
  }

  var visibility = Visibility.internal
  /// The module that the generated code belongs to, which it must not import.
  var module: String?
  /// Copies comments of the .proto file to documentation comments.
  var comments = true
  var services = Services.both
  /// Additional modules to import, with the messages of imported files.
  var imports: [String] = []

  /// Parses `Name=Value,Name=Value`.
  init(parsing parameter: String) throws(GeneratorError) {
    for option in parameter.split(separator: ",") {
      let parts = option.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
      let value = parts.count == 2 ? String(parts[1]) : ""
      switch parts[0] {
      case "Visibility": visibility = try Self.parse(option, value)
      case "Module": module = value
      case "Comments": comments = try Self.parseSwitch(option, value)
      case "Services": services = try Self.parse(option, value)
      case "Import": imports.append(value)
      default:
        throw .option(
          String(option), accepted: "Visibility, Module, Comments, Services, Import")
      }
    }
  }

  private static func parseSwitch(_ option: Substring, _ value: String) throws(GeneratorError) -> Bool {
    guard let isOn = Bool(value) else { throw .option(String(option), accepted: "true, false") }
    return isOn
  }

  private static func parse<Choice: CaseIterable & RawRepresentable<String>>(
    _ option: Substring, _ value: String
  ) throws(GeneratorError) -> Choice {
    guard let choice = Choice(rawValue: value) else {
      let accepted = Choice.allCases.map(\.rawValue).joined(separator: ", ")
      throw .option(String(option), accepted: accepted)
    }
    return choice
  }

  /// `a/b/c.proto` becomes `c.pb.swift`.
  func outputPath(for path: String) -> String {
    let stem = path.hasSuffix(".proto") ? String(path.dropLast(6)) : path
    return (stem.split(separator: "/").last.map(String.init) ?? stem) + ".pb.swift"
  }
}

/// Error in a schema or in the plug-in's options. protoc prints the description.
enum GeneratorError: Error, Equatable, CustomStringConvertible {
  case option(String, accepted: String)
  /// A file to generate that the request does not contain.
  case missingFile(String)
  case unknownType(String, field: String)
  /// Groups exist only in proto2.
  case group(field: String)
  case defaultValue(field: String)
  /// A generated name of a service or method conflicts with another one.
  case nameTaken(String, by: String, service: String)
  /// The Protobuf module cannot contain services, because their code imports it.
  case servicesInsideProtobuf(String)
  case descriptors(String, ProtobufError)

  var description: String {
    switch self {
    case .option(let option, let accepted): "option '\(option)' is not understood; accepted: \(accepted)"
    case .missingFile(let name): "\(name): not in the request"
    case .unknownType(let type, let field): "\(field): type \(type) is not defined"
    case .group(let field): "\(field): groups are not supported, use a message field"
    case .defaultValue(let field): "\(field): custom default values are not supported"
    case .nameTaken(let name, let owner, let service):
      "\(service): the generated name \(name) conflicts with \(owner); rename one of them"
    case .servicesInsideProtobuf(let file):
      "\(file): services cannot be part of module Protobuf: set Services=None or omit Module"
    case .descriptors(let file, let error): "\(file): its descriptors cannot be encoded: \(error)"
    }
  }
}
