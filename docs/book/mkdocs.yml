# The site of the manual; `make book` builds it. hooks.py reads the pages, so extensions of Python-Markdown have no effect.
site_name: Tiebeam
docs_dir: ..
site_dir: ../../target/book
exclude_docs: /book/
hooks: [hooks.py]
# With this, the pages also open as files.
use_directory_urls: false

# Each of these warnings fails the build.
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  # The theme's fonts would come from another host.
  font: false
  features: [content.code.copy, navigation.footer, navigation.sections, navigation.tabs, search.highlight]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }

markdown_extensions:
  - toc: { permalink: true }

nav:
  - Start:
      - Overview: README.md
      - tour.md
      - first-python-program.md
      - getting-started.md
  - Concepts:
      - concepts/cores-and-edges.md
      - concepts/what-to-use-when.md
      - guarantees.md
      - known-issues.md
      - concepts/glossary.md
  - Build:
      - In any language:
          - guides/applications.md
          - guides/services.md
          - guides/site.md
          - guides/models.md
          - guides/keys.md
          - guides/topics.md
          - guides/schemas.md
          - guides/transactions.md
          - guides/consumer-groups.md
          - guides/queues.md
          - guides/routes.md
          - guides/bridges.md
          - guides/graph-databases.md
          - guides/workflows.md
          - guides/schedules.md
          - guides/retries.md
          - guides/admin-clients.md
      - In Python: guides/python.md
      - In Rust:
          - guides/actors.md
          - guides/clusters.md
          - guides/broadcasts.md
          - guides/durable-actors.md
          - guides/live-applications.md
          - guides/programs.md
          - guides/workflows-in-rust.md
          - guides/pipelines.md
          - guides/crdts-and-gossip.md
          - guides/modules.md
          - guides/ports.md
          - guides/containers.md
  - Coming from:
      - guides/from-erlang.md
      - guides/from-tokio.md
      - guides/kafka.md
      - guides/workflows-from-aws.md
  - Operate:
      - Set up:
          - operations/install.md
          - operations/install-from-files.md
          - operations/kubernetes.md
          - operations/checklist.md
      - Secure:
          - SECURITY.md
          - operations/confined-edges.md
          - operations/certificates.md
          - operations/rights.md
          - operations/https.md
      - Monitor:
          - guides/dashboard.md
          - guides/watching.md
          - operations/supervision.md
          - operations/programs.md
          - operations/workflows.md
      - Change and scale:
          - operations/nodes.md
          - operations/disks.md
          - operations/resources.md
          - operations/upgrades.md
      - Repair:
          - operations/troubleshooting.md
          - operations/backups.md
          - operations/recovery.md
      - Test:
          - operations/measuring.md
          - operations/faults.md
  - Reference:
      - Interfaces:
          - reference/conventions.md
          - reference/command-line.md
          - reference/configuration.md
          - reference/http.md
      - Topics:
          - reference/topics.md
          - reference/topic-settings.md
          - reference/schema-formats.md
          - Routes in detail: reference/routes.md
          - Bridges in detail: reference/bridges.md
          - reference/kafka.md
      - Workflows:
          - Workflows in detail: reference/workflows.md
          - reference/bindings.md
          - reference/step-functions.md
      - Services and actors:
          - reference/deployments.md
          - reference/ingress.md
          - reference/models.md
          - reference/messages.md
          - reference/sdk-protocol.md
      - Monitoring:
          - reference/metrics.md
          - reference/events.md
          - reference/alert-rules.md
          - reference/problems.md
      - Sizes and speed:
          - reference/limits.md
          - benchmarks.md
  # hooks.py leaves the pages of this tab out of the search, and knows it by its title.
  - For contributors:
      - CONTRIBUTING.md
      - architecture.md
      - invariants.md
      - protocols.md
      - failures.md
      - Decisions:
          - Index: adr/README.md
          - adr/0001-openraft.md
          - adr/0007-mutual-tls-and-cookie.md
          - adr/0012-kafka-record-batches.md
          - adr/0013-workflows-are-functions-with-a-journal.md
          - adr/0018-one-access-to-the-runtime.md
          - adr/0019-one-log-three-uses.md
          - adr/0021-dependencies.md
          - adr/0025-processes-are-cells.md
          - adr/0026-delta-crdts.md
          - adr/0027-simulation-of-whole-nodes.md
          - adr/0030-quic-driven-by-hand.md
          - adr/0032-leases-of-a-majority-without-a-disk.md
          - adr/0033-edges-keep-to-cores.md
          - adr/0034-services-and-splits.md
          - adr/0035-replicas-with-empty-disks.md
          - adr/0038-layout-is-a-key.md
          - adr/0039-large-batches-are-written-once.md
          - adr/0040-a-controller-places-replicas.md
          - adr/0041-backups-are-named-pieces.md
          - adr/0042-recovery-from-a-lost-majority.md
          - adr/0043-a-pure-planner-assigns-instances.md
          - adr/0044-events-are-two-topics-with-an-index.md
          - adr/0045-each-node-keeps-its-own-samples.md
          - adr/0046-queues-are-state-of-partitions.md
          - adr/0047-state-on-disk-is-files-that-never-change.md
          - adr/0048-durable-actors-are-rows-of-workflow-partitions.md
          - adr/0049-each-node-keeps-its-budget-for-models.md
          - adr/0050-each-node-has-a-stateful-set.md
          - adr/0051-each-actor-of-a-module-is-an-instance.md
          - adr/0052-ids-count-from-the-epoch.md
          - adr/0053-cores-relay-around-broken-links.md
          - adr/0054-hosts-sign-for-their-programs.md
          - adr/0055-tunnels-share-one-lane.md
          - adr/0056-items-keep-their-identity.md
          - adr/0057-the-node-runs-the-engines-for-other-languages.md
          - adr/0058-cores-check-each-request-of-a-confined-edge.md
          - adr/0059-groups-and-connections-stay-on-one-thread.md
