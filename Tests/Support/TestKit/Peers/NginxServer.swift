import Foundation
import Glibc

/// A running nginx on a Unix socket, which serves one file.
public final class NginxServer {
  private static let program = ["/usr/sbin/nginx", "/usr/local/sbin/nginx", "/usr/bin/nginx"].first {
    FileManager.default.isExecutableFile(atPath: $0)
  }

  /// True when nginx is installed.
  public static var isInstalled: Bool { program != nil }

  private let folder: TemporaryFolder
  private let process = Process()
  private let log = Pipe()

  /// The path of the Unix socket.
  public var socket: String { folder.path("socket") }

  /// Starts an nginx that serves `text` as a file with a modification time, and waits until it listens.
  public init(file: String, text: String, modifiedSeconds: Int64) throws {
    guard let program = Self.program else { throw InteropProgram.Failure("nginx is not installed") }
    folder = try TemporaryFolder()
    try Data(text.utf8).write(to: folder.url(file))
    try FileManager.default.setAttributes(
      [.modificationDate: Date(timeIntervalSince1970: TimeInterval(modifiedSeconds))],
      ofItemAtPath: folder.path(file))
    // The workers need access to the folder, which only its owner has.
    let configuration = """
      \(getuid() == 0 ? "user root;" : "")
      daemon off; worker_processes 1; pid \(folder.path("pid")); error_log stderr notice;
      events { worker_connections 64; }
      http {
        types { text/plain txt; }
        access_log off; if_modified_since before; max_ranges 16;
        client_body_temp_path \(folder.path("a")); proxy_temp_path \(folder.path("b"));
        fastcgi_temp_path \(folder.path("c")); uwsgi_temp_path \(folder.path("d"));
        scgi_temp_path \(folder.path("e"));
        server { listen unix:\(folder.path("socket")); root \(folder.path); }
      }
      """
    try Data(configuration.utf8).write(to: folder.url("nginx.conf"))
    process.executableURL = URL(fileURLWithPath: program)
    process.arguments = ["-p", folder.path, "-c", folder.path("nginx.conf"), "-e", "stderr"]
    process.standardError = log
    try InteropProgram.start(process)
    // The log reports the first worker; the socket exists before that.
    var output = Data()
    while output.range(of: Data("start worker process".utf8)) == nil {
      let more = log.fileHandleForReading.available()
      guard !more.isEmpty else {
        throw InteropProgram.Failure("nginx ended: \(String(decoding: output, as: UTF8.self))")
      }
      output.append(more)
    }
  }

  deinit {
    process.terminate()
    // Otherwise nginx would wait until its log is read.
    log.fileHandleForReading.readabilityHandler = { _ = $0.available() }
    process.waitUntilExit()
    log.fileHandleForReading.readabilityHandler = nil
  }
}
