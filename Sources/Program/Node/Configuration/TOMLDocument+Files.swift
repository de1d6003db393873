import CommandLine
import Configuration
package import Disk

extension TOMLDocument {
  /// Reads the configuration file of another program.
  package init(reading path: FilePath, _ files: any FileSystem) throws {
    let text: String
    do {
      text = try files.contents(of: path, bytesMaximum: ConfigurationLimits.fileBytesMaximum)
        .withReadableBytes { String(decoding: $0, as: UTF8.self) }
    } catch {
      throw CommandFailure(.configuration, "\(error)")
    }
    do {
      self = try TOMLDocument(text)
    } catch {
      throw CommandFailure(.configuration, "\(path): \(error)")
    }
  }
}

extension TOMLValue {
  /// The value as text, an array separated by commas; nil if it is empty.
  package var text: String? {
    switch self {
    case .string(let text): return text.isEmpty ? nil : text
    case .integer(let number): return String(number)
    case .number(let number): return String(number)
    case .boolean(let truth): return String(truth)
    case .array(let values):
      let texts = values.compactMap { if case .string(let text) = $0 { text } else { nil } }
      return texts.isEmpty ? nil : texts.joined(separator: ",")
    }
  }
}
