import Backup
import Core
import EventLog

/// The fields of a manifest. With a valid checksum, the input is also read as the file of a manifest or an increment, and as `last-backup`.
let backupManifestFuzz = FuzzTarget(name: "backup-manifest") { bytes in
  var input = ByteBuffer(Array(bytes))
  let checksum = CRC32C.checksum(of: input.readable)
  input.append(bigEndian: checksum)
  // Most inputs are refused.
  _ = try? BackupCodec(key: Secret(BackupCodec.noKey)).manifest(
    in: input, of: BackupID(milliseconds: 0), at: "", bytesMaximum: 1 << 20)
  _ = try? BackupCodec(key: Secret(BackupCodec.noKey)).increment(0, ending: input, bytesMaximum: 1 << 20)
  if let last = LastBackup(parsing: input) { law(last.time >= 0 && last.verified >= 0, "a time is negative") }
  guard let manifest = try? Manifest(parsing: ByteBuffer(Array(bytes))) else { return }
  law((try? Manifest(parsing: manifest.encoded())) == manifest, "the manifest was written otherwise")
  law(BackupID("\(manifest.id)") == manifest.id, "the name of the backup was written otherwise")
  var chain = BackupChain(Manifest(id: BackupID(milliseconds: 0), source: .node))
  if chain.add(manifest) {
    law(chain.manifest.partitions.allSatisfy { $0.first <= $0.end }, "a partition ends before it begins")
  }
  law(
    manifest.entries.allSatisfy { !$0.key.name.split(separator: "/").contains("..") },
    "a name leads out of its directory")
}
