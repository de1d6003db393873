import CommandLine
import Core
import FilesProtocol
import GRPC
import Node
import Operations

/// The way to the contents of files. A `file` is a path or an id.
enum FileTransfer {
  case grpc(FilesOptions.Client)
  case operations(OperationSession)

  func attributes(of file: String) async throws -> (size: UInt64, mode: UInt32) {
    var request = Wormfs_GetAttrRequest()
    request.ref = try Wormfs_Ref(naming: file)
    switch self {
    case .grpc(let client):
      let found = try await client.getAttr(request).attr
      return (found.size, found.mode)
    case .operations(let node):
      let found = try await node.call(ContentOperations.size, .init(file: file))
      return (found.size, found.mode)
    }
  }

  func retrieve(_ file: String, write: (ByteBuffer) throws -> Void) async throws {
    switch self {
    case .grpc(let client):
      var request = Wormfs_RetrieveFileRequest()
      request.ref = try Wormfs_Ref(naming: file)
      for try await response in try await client.retrieveFile(request) { try write(response.data) }
    case .operations(let node):
      try await node.receive(ContentOperations.retrieve, .init(file: file)) {
        try write(try ContentLines.decode($0))
      }
    }
  }

  /// - Parameter next: returns at most `partBytes` of the content; nil at its end.
  func store(_ file: FilesAPI.NewFile, next: () throws(GRPCStatus) -> ByteBuffer?) async throws
    -> FilesAPI.StoredFile
  {
    switch self {
    case .grpc(let client):
      let first = try Wormfs_StoreFileRequest(file)
      let stored = try await client.storeFile { requests throws(GRPCStatus) in
        try await requests.send(first)
        var request = Wormfs_StoreFileRequest()
        while let part = try next() {
          request.data = part
          try await requests.send(request)
        }
      }
      return FilesAPI.StoredFile(stored, path: file.path)
    case .operations(let node):
      return try await node.send(ContentOperations.store, file) {
        do throws(GRPCStatus) { return try next().map { ContentLines.encode($0) } } catch {
          throw CommandFailure(error)
        }
      }
    }
  }

  static let partBytes = 1 << 20
}
