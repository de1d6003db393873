import Core
import Declarations

/// A declaration and, after a form feed, its test file. Errors have a place in the input, and comments do not change a fingerprint.
let declarationFuzz = FuzzTarget(name: "declaration") { bytes in
  do throws(DeclarationError) {
    let files = try Declaration.text(of: ByteBuffer(copying: bytes), name: "fuzz")
      .split(separator: "\u{C}", omittingEmptySubsequences: false).map(String.init)
    let declaration = try Declaration(name: "fuzz", text: files[0])
    _ = declaration.warnings(compactedTopics: Set(declaration.topics))
    if bytes.count < Declaration.bytesMaximum / 2 {
      let commented = try? Declaration(name: "fuzz", text: files[0] + "\n\n/* ; */")
      law(commented?.fingerprint == declaration.fingerprint, "a comment changes the declaration")
    }
    if files.count > 1 { _ = try TestFile(files[1], of: declaration) }
  } catch {
    law(
      !error.description.isEmpty && error.diagnostics.allSatisfy { $0.line + $0.column <= bytes.count + 2 },
      "\(error)")
  }
}
