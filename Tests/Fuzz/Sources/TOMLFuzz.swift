// Settings in TOML from made-up bytes. What is read is written again, a line for each setting, and must be read as the
// same; what is refused is refused with a line that is there and words that cannot steer a terminal.

import Configuration

private func written(_ value: TOMLValue) -> String {
  switch value {
  case .string(let text):
    var quoted = "\""
    for scalar in text.unicodeScalars {
      let digits = String(scalar.value, radix: 16)
      quoted += "\\U" + String(repeating: "0", count: 8 - digits.count) + digits
    }
    return quoted + "\""
  case .integer(let number): return "\(number)"
  case .number(let number):
    return number.isFinite ? "\(number)" : number.isNaN ? "nan" : number < 0 ? "-inf" : "inf"
  case .boolean(let truth): return "\(truth)"
  case .array(let values): return "[" + values.map(written).joined(separator: ",") + "]"
  }
}

/// A TOML document.
let tomlFuzz = FuzzTarget(name: "toml") { bytes in
  let text = String(decoding: bytes, as: UTF8.self)
  do throws(TOMLError) {
    let document = try TOMLDocument(text)
    for (name, value) in document.settings {
      let line = "\(written(.string(name))) = \(written(value))"
      guard let again = try? TOMLDocument(line) else { return law(false, "\(line) is refused") }
      // Not a number is not itself.
      law(again.settings.keys.first == name && again.settings[name].map(written) == written(value), line)
    }
  } catch {
    law(error.line >= 1 && error.line <= 1 + text.utf8.count { $0 == 0x0a }, "\(error)")
    law(!error.reason.unicodeScalars.contains { $0.properties.generalCategory == .control }, error.reason)
  }
}
