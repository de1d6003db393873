import Foundation
import Glibc

/// A running nginx on a Unix socket, which serves one file.
public final class NginxServer {
  private static let program = ["/usr/sbin/nginx", "/usr/local/sbin/nginx", "/usr/bin/nginx"].first {
    FileManager.default.isExecutableFile(atPath: $0)
  }

  private let folder: TemporaryFolder
  private let process: Subprocess

  /// The path of the Unix socket.
  public var socket: String { folder.path("socket") }

  /// Starts an nginx that serves `text` as a file with a modification time, and waits until it listens.
  public init(file: String, text: String, modifiedSeconds: Int64) throws {
    guard let program = Self.program else {
      throw TestFailure("nginx is missing: see scripts/dependencies.txt")
    }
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
    let log = folder.path("log")
    let process = try Subprocess(
      program, ["-p", folder.path, "-c", folder.path("nginx.conf"), "-e", "stderr"], input: .null,
      output: .null, errors: .file(log))
    self.process = process
    // The log reports the first worker; the socket exists before that.
    try blockUntil {
      let text = try String(contentsOfFile: log, encoding: .utf8)
      guard process.isRunning else { throw TestFailure("nginx ended: \(text)") }
      return text.contains("start worker process")
    }
  }

  // The worker would survive SIGKILL to the master.
  deinit { process.kill(SIGTERM) }
}
