import CommandLine
package import Configuration
package import Disk
import Features
import Glibc

/// Everything from which the configuration of a node is loaded. A running node hands it to the commands beside it, which then work
/// with the same settings.
package struct ConfigurationSources: Codable, Sendable {
  package struct Flag: Codable, Sendable {
    let spelling: String
    let key: String
    let value: String
  }

  /// The directory to which relative paths refer.
  let directory: String
  let filePath: String?
  let fileBytes: [UInt8]
  let environment: [String: String]
  let flags: [Flag]

  init(file: ConfigurationFile?, environment: [String: String], flags: [ConfigurationFlag]) {
    directory = Self.workingDirectory
    filePath = file?.path
    fileBytes = file?.bytes ?? []
    // The node's token for other nodes is no part of its configuration.
    self.environment = environment.filter {
      $0.key.hasPrefix(NodeConfiguration.environmentPrefix)
        && $0.key != ConfigurationOptions.tokenVariable
    }
    self.flags = flags.compactMap { flag in
      flag.value.map { Flag(spelling: flag.spelling, key: flag.key, value: $0) }
    }
  }

  /// Loads the configuration in another process, whose working directory may differ.
  package func load() throws -> NodeConfiguration {
    func load(_ overrides: [ConfigurationFlag]) throws -> LoadedConfiguration<NodeConfiguration> {
      let keys = Set(overrides.map(\.key))
      let own = flags.filter { !keys.contains($0.key) }.map {
        ConfigurationFlag($0.spelling, key: $0.key, value: $0.value)
      }
      return try NodeConfiguration.schema.load(
        file: filePath.map { ConfigurationFile(path: $0, bytes: fileBytes) }, environment: environment,
        flags: own + overrides
      ) { path throws(ConfigurationError) in
        try ConfigurationFile.read(Self.absolute(path, in: directory).string).bytes
      }
    }
    do {
      let loaded = try load([])
      if directory == Self.workingDirectory { return loaded.value }
      return try load(
        loaded.entries.compactMap { entry in
          guard ["path", "directory"].contains(entry.description.type), case .text(let path) = entry.value
          else { return nil }
          return ConfigurationFlag(
            "the node", key: entry.description.key, value: Self.absolute(path, in: directory).string)
        }
      ).value
    } catch let error as ConfigurationError {
      throw CommandFailure(
        .configuration, messages: error.lines,
        hint: "this is the configuration of the running node; --config names another")
    }
  }

  /// Loads the configuration in the node itself, from the current contents of its files. Blocks.
  func reload(with reader: ConfigurationReader) throws -> LoadedConfiguration<NodeConfiguration> {
    let file = try filePath.map { path in
      // A pipe can be read only once.
      guard Self.canReadAgain(path) else { return ConfigurationFile(path: path, bytes: fileBytes) }
      let file = try reader.file(path)
      return try WormFSConfiguration.translate(file)?.file ?? file
    }
    return try NodeConfiguration.schema.load(
      file: file, environment: environment,
      flags: flags.map { ConfigurationFlag($0.spelling, key: $0.key, value: $0.value) },
      readSecret: reader.secret)
  }

  private static func canReadAgain(_ path: String) -> Bool {
    var status = stat()
    return stat(path, &status) != 0 || status.st_mode & S_IFMT == S_IFREG
  }

  package static var workingDirectory: String {
    guard let path = getcwd(nil, 0) else { return "." }
    defer { free(path) }
    return String(cString: path)
  }

  package static func absolute(_ path: String, in directory: String) -> FilePath {
    FilePath(
      path.beginsWithSlash ? path : "\(directory)/\(path.hasPrefix("./") ? String(path.dropFirst(2)) : path)")
  }
}

/// The configuration with which a node was started.
package struct StartedConfiguration: Sendable {
  package let loaded: LoadedConfiguration<NodeConfiguration>
  package let sources: ConfigurationSources
  var files: ConfigurationReader.Kept
  /// True if a former image of this process has passed `files` on.
  var hasRestarted = false

  package var value: NodeConfiguration { loaded.value }
}
