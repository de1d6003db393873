import CommandLine
import Core
import JSON

extension Console {
  /// Prints an object on a line of its own.
  func printJSON(_ body: (inout JSONWriter) -> Void) throws(CommandLineError) {
    var buffer = ByteBuffer()
    buffer.appendJSON { (writer: inout JSONWriter) in body(&writer) }
    buffer.append("\n")
    try write(buffer.readable)
  }

  /// Prints a table, cut to the width of the terminal.
  func print(_ table: TextTable) throws(CommandLineError) {
    try write(
      table.text(
        width: outputTraits.isTerminal ? outputTraits.width : nil, hasColor: outputTraits.hasColor))
  }
}

extension JSONWriter {
  /// Writes a member of an object; nil as `null`.
  mutating func member(_ name: String, _ value: String?) {
    key(name)
    if let value { string(value) } else { null() }
  }

  /// Writes a member of an object; nil as `null`.
  mutating func member(_ name: String, _ value: (some FixedWidthInteger)?) {
    key(name)
    if let value { integer(value) } else { null() }
  }

  mutating func member(_ name: String, _ value: Bool) {
    key(name)
    bool(value)
  }
}

extension JSONValue {
  /// The value for a table: a string without its quotes.
  var plainText: String { string ?? text() }
}
