import CommandLine
import Core
import Disk
package import EventFields
import Protobuf

extension ProjectionsConfiguration {
  /// A definition is one record, which has the descriptors besides the text of the file.
  private static let descriptorBytesMaximum = 512 << 10

  /// Reads the files of `projections.descriptors`. It blocks.
  package func eventSchemas() throws -> EventSchemas {
    var schemas = EventSchemas.builtIn
    let hint =
      "write it with `protoc --include_imports --descriptor_set_out=FILE`, from the files with events only"
    for path in descriptors {
      do {
        try schemas.add(
          try LocalFileSystem().contents(of: FilePath(path), bytesMaximum: Self.descriptorBytesMaximum))
      } catch {
        throw CommandFailure(.configuration, "projections.descriptors: \(path): \(error)", hint: hint)
      }
    }
    guard schemas.descriptorSets.reduce(0, { $0 + $1.count }) <= Self.descriptorBytesMaximum else {
      throw CommandFailure(
        .configuration,
        "projections.descriptors: the files have more than \(Self.descriptorBytesMaximum >> 10) KiB together",
        hint: "leave out the types that are not used in events")
    }
    return schemas
  }
}
