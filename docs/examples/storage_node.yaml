# A configuration in the form of WormFS, for: varve serve -c storage_node.yaml
# docs/guides/files/from-wormfs.md has the meaning of the keys. Paths are relative to the working directory.
node_id: "550e8400-e29b-41d4-a716-446655440000"
metadata_db_path: "data/metadata.db"
max_file_size: 107374182400

storage_config:
  disks:
    - disk_id: "primary"
      path: "data/chunks/disk1"
      min_free_space: 1073741824
    - disk_id: "secondary"
      path: "data/chunks/disk2"
    - disk_id: "tertiary"
      path: "data/chunks/disk3"

# A stripe needs a disk for each shard.
erasure_config:
  data_shards: 2
  parity_shards: 1
  stripe_size: 1048576

chunk_placement:
  allow_degraded_placement: false

disk_monitoring:
  check_interval_seconds: 30
  failure_threshold_consecutive: 3

scrub:
  max_bytes_per_sec: 10485760

grpc:
  listen: "127.0.0.1:4002"

# Keys like these have no effect, and are listed in a warning.
networking:
  listen_address: "/ip4/0.0.0.0/tcp/4001"
