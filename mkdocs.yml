# The site of `make docs`. It works from files, and loads nothing from other sites.
site_name: Varve
# A warning fails the build.
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false
  icon: {logo: material/layers-triple}
  palette: {primary: blue grey}
  features: [navigation.tabs, navigation.sections, navigation.footer, content.code.copy]
plugins:
  # A configuration key is one word. Each word of a query is a prefix, so the shortest words would match every page.
  - search: {separator: '[\s\-,:=/()"]+|\.(?!\w)|\b(?:a|an|the|to|of|in|on)\b'}
  - offline
extra_css: [assets/site.css]
extra:
  generator: false
  polyfills: [assets/iframe-worker.js]

markdown_extensions:
  - pymdownx.superfences
  - sane_lists
  - toc:
      permalink: true
      # This gives our headings the anchors that GitHub makes, which a test checks.
      slugify: !!python/name:markdown.extensions.toc.slugify_unicode

nav:
  - Get started:
      - Home: README.md
      - start/first-table.md
      - start/concepts.md
      - start/application.md
      - start/three-nodes.md
      - Before you rely on Varve:
          - guarantees.md
          - limits.md
          - comparison.md
          - operating/performance.md
  - Guides:
      - Tables:
          - guides/tables/declaring.md
          - guides/tables/reading.md
          - guides/tables/users.md
          - guides/tables/timers.md
          - guides/tables/combining.md
          - guides/console.md
      - Kafka and MySQL:
          - guides/kafka/clients.md
          - guides/kafka/bridge.md
          - guides/kafka/as-log.md
          - guides/capture.md
      - Files:
          - guides/files/overview.md
          - guides/files/mount.md
          - guides/files/snapshots.md
          - guides/files/from-wormfs.md
      - Other gateways:
          - guides/sync/server.md
          - guides/sync/proxies.md
          - guides/volume-server/server.md
          - guides/bangumi/api.md
          - guides/bangumi/workers.md
  - Operations:
      - Set up:
          - operating/sizing.md
          - operating/install.md
          - operating/containers.md
          - operating/configuration.md
          - operating/load-balancers.md
          - operating/postgres.md
      - Secure:
          - operating/security.md
          - operating/access.md
      - Run:
          - operating/cluster.md
          - operating/disks.md
          - operating/log.md
          - operating/projections.md
          - operating/history.md
          - operating/upgrade.md
      - Monitor and recover:
          - operating/observing.md
          - operating/tracing.md
          - operating/runbooks.md
          - operating/backup.md
          - operating/recovery.md
  - Reference:
      - The node:
          - reference/glossary.md
          - reference/command-line.md
          - reference/configuration-keys.md
          - reference/configuration-values.md
          - reference/combinations.md
          - reference/process.md
          - reference/timelines.md
          - reference/rights.md
          - reference/metrics.md
          - reference/http-limits.md
      - Tables and events:
          - reference/declarations.md
          - reference/signatures.md
          - reference/sql.md
          - reference/views.md
          - reference/events.md
          - reference/record-search.md
      - Gateways:
          - reference/kafka.md
          - reference/capture.md
          - reference/sync-server.md
          - reference/volume-server.md
          - reference/bangumi.md
          - reference/wormfs.md
      - Protocols:
          - reference/admin-api.md
          - reference/protocols/tables-http.md
          - reference/javascript.md
          - reference/protocols/files-http.md
          - reference/protocols/files-grpc.md
          - reference/protocols/sync.md
          - reference/protocols/volume-http.md
          - reference/protocols/volume-grpc.md
      - Formats:
          - reference/formats/log-directory.md
          - reference/formats/segment.md
          - reference/formats/kafka-log.md
          - reference/formats/export.md
          - reference/formats/moments.md
          - reference/formats/settings.md
          - reference/formats/audit.md
          - reference/formats/sessions.md
          - reference/formats/read-models.md
          - reference/formats/baselines.md
          - reference/formats/declared-projections.md
          - reference/formats/chunks.md
          - reference/formats/packs.md
          - reference/formats/log-copy.md
          - reference/formats/needle-volume.md
          - reference/formats/erasure-volume.md
          - reference/formats/backup.md
          - reference/formats/cluster.md
          - reference/formats/damage.md
          - reference/formats/access-key.md
          - reference/formats/trial-accounts.md
          - reference/formats/interrupted-pulls.md
  - Internals:
      - Working on Varve:
          - internals/architecture.md
          - internals/building.md
          - internals/testing.md
          - internals/fault-testing.md
          - internals/benchmarks.md
          - internals/packaging.md
      - Extending a node:
          - internals/features.md
          - internals/writing-a-domain.md
          - internals/admin-operations.md
          - internals/console.md
      - The log and the tables:
          - internals/commands-and-tables.md
          - internals/declared-life-cycle.md
          - internals/state-outside-the-log.md
          - internals/log-rounds.md
          - internals/replication.md
          - internals/kafka-log.md
          - internals/partitions.md
          - internals/bounded-history.md
          - internals/backup.md
          - internals/databases.md
          - internals/postgres-client.md
      - Storage:
          - internals/files.md
          - internals/small-files.md
          - internals/packs.md
          - internals/large-content.md
          - internals/snapshots.md
          - internals/needles.md
          - internals/erasure-coding.md
      - Sync server:
          - internals/sync-spaces.md
          - internals/sync-connections.md
          - internals/sync-access.md
      - Platform:
          - internals/platform/runtime.md
          - internals/platform/disk.md
          - internals/platform/crypto.md
          - internals/platform/configuration.md
          - internals/platform/logging.md
          - internals/platform/lifecycle.md
      - Network protocols:
          - internals/platform/tls.md
          - internals/platform/http-server.md
          - internals/platform/http-client.md
          - internals/platform/websocket.md
          - internals/platform/grpc.md
          - internals/platform/s3.md
          - internals/platform/libp2p.md
          - internals/platform/etcd.md
      - Encodings:
          - internals/platform/json.md
          - internals/platform/cbor.md
          - internals/platform/protobuf.md
          - internals/platform/text-and-checksums.md
