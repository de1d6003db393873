import Backup
import Core

/// The manifest of a backup. The input gets a valid checksum, so that it reaches the fields.
let backupManifestFuzz = FuzzTarget(name: "backup-manifest") { bytes in
  var input = ByteBuffer(Array(bytes))
  let checksum = CRC32C.checksum(of: input.readable)
  input.append(bigEndian: checksum)
  // Most inputs are refused.
  guard let manifest = try? Manifest(parsing: input) else { return }
  law((try? Manifest(parsing: manifest.encoded())) == manifest, "the manifest was written otherwise")
  law(BackupID("\(manifest.id)") == manifest.id, "the name of the backup was written otherwise")
  law(
    manifest.entries.allSatisfy { !$0.key.name.split(separator: "/").contains("..") },
    "a name leads out of its directory")
}
