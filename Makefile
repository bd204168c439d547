# Tasks for developers. `verify` never writes, `fix` does. Tasks that need more than a line of cargo are in
# crates/xtask or a script.
#
#   CARGO_TARGET_DIR   where cargo builds, target/ if unset
#   SCENARIOS=10000    how many random scenarios of each kind `oracle` compares with OTP
#   SEEDS=200          how many seeds `sim` and `power` run; `sim` from FROM=1 on, and SEED=n runs that one alone
#   TIME=60            seconds for each target of `fuzz`; FUZZ="net_hello .." takes these alone
#   TEST_BUILD=whole   `test` uses the build of `test-slow`, so that both need one build
#   DEMO_EXIT=1        the demo exits when it is done; status 0 only if every total is exact
#   BINARY=FILE        a static binary for `image` and `testbed-up`, which otherwise build one
#   GB=10              gigabytes that `retention` writes and `restart` keeps
#   NODES=5            how many nodes `testbed-up` starts, 5 to 15

.DEFAULT_GOAL := help
TARGET := $(or $(CARGO_TARGET_DIR),target)
SCENARIOS ?= 10000
SEEDS ?= 200
FROM ?= 1
TIME ?= 60
FUZZ ?=
NODES ?= 5
GB ?= 10
MODELS_PYTHON := ORT_DISABLE_TELEMETRY=1 target/tools/models/python/bin/python
# Everything that users of the crate `tiebeam` can enable, so that all its examples are compiled.
FEATURES := tiebeam/node,tiebeam/docker,tiebeam/protobuf,tiebeam/graph,tiebeam/onnx,tiebeam/rabbitmq,tiebeam/schemas,tiebeam/wasm
# The tests enable this feature too. With it, rustdoc reuses the dependencies that clippy has checked.
DOC_FEATURES := $(FEATURES),tracing-subscriber/default
# The packages that clippy checks: all but the exempt ones of the testbed. The fuzz targets are no member of the workspace.
LINTED := --workspace $(shell sed -nE '/fuzz/d; s|^testbed/(.*)/Cargo.toml$$|--exclude \1|p' crates/xtask/unlinted.txt)
# Builds a program of the testbed. Naming the command too enables its features, so that the program can reuse its build.
build-testbed = cargo build --release --locked -p tiebeam-cli -p $(1) --bin $(1)

##@ Every day
.PHONY: help verify fix test test-slow build-tests doc demo

help: ## list these targets
	@sed -nE 's/^##@ (.*)$$/\n\1/p; s/^([a-z-]+):.*## (.*)$$/  make \1\t\2/p' Makefile | expand -t 25

verify: ## check format, lints, project rules, docs and dependencies; writes nothing but build output
	cargo fmt --all --check
	cargo clippy $(LINTED) --all-targets --no-deps --features $(FEATURES) --locked -- -D warnings
	@# With --bin instead of -p, xtask shares its compiled dependencies with the tests.
	cargo run -q --locked --bin xtask -- tidy
	cargo run -q --locked --bin xtask -- lint
	RUSTDOCFLAGS="-D warnings" cargo doc --features $(DOC_FEATURES) --no-deps --locked
	@# Rustdoc links only to crates that it has documented before, and `surface` follows those links.
	rm -r "$(TARGET)/doc/tiebeam"
	RUSTDOCFLAGS="-D warnings" cargo doc --features $(DOC_FEATURES) --no-deps --locked
	cargo run -q --locked --bin xtask -- surface
	cargo run -q --locked --bin xtask -- policy
	@# Without lock files, which nobody who installs a library reads, and which take a minute to resolve.
	cargo package --no-verify --allow-dirty --exclude-lockfile -q
	cargo update --workspace --locked -q --manifest-path testbed/fuzz/Cargo.toml

fix: ## format, and fix what clippy can fix
	cargo clippy $(LINTED) --all-targets --no-deps --features $(FEATURES) --fix --allow-dirty --allow-staged
	cargo fmt --all

test: ## run the quick tests, which need no large library and no foreign client; some of them with ARGS=NAME
	@FEATURES=$(FEATURES) scripts/test.sh quick $(ARGS)

test-slow: ## compile the integrations, install foreign clients, and run all other tests
	@FEATURES=$(FEATURES) scripts/test.sh slow $(ARGS)

build-tests: ## compile the tests of both tiers without running them
	@FEATURES=$(FEATURES) scripts/test.sh build $(ARGS)

doc: ## build the documentation, warnings as errors
	RUSTDOCFLAGS="-D warnings" cargo doc --features $(DOC_FEATURES) --no-deps --locked

.PHONY: book
book: ## build the manual as a site with navigation and search in target/book; a broken link or a page outside the navigation fails
	scripts/setup-book.sh
	target/tools/book/bin/mkdocs build --config-file docs/book/mkdocs.yml

demo: ## build what the demo needs, start five nodes, stream the flights, kill nodes on the way, print a table that is exact
	@scripts/demo.sh

##@ Deeper checks of the code
.PHONY: sim power oracle loom sanitize mutations fuzz advisories

sim: ## run SEEDS seeds of clusters with actors, keys, topics, workflows and durable actors on virtual time, under faults, or one SEED again
	cargo build --release -q --locked -p tiebeam-sim
	$(TARGET)/release/tiebeam-sim $(if $(SEED),--seed $(SEED),--seeds $(SEEDS) --from $(FROM)) $(ARGS)

power: ## simulate a power loss at every write of SEEDS random workloads, and check the recovery
	POWER_SEEDS=$(SEEDS) cargo test --release --locked -p tiebeam-storage --test it power -- --nocapture
	cargo test --release --locked -p tiebeam-topics power

oracle: ## run SCENARIOS random scenarios of each kind on real OTP and on Tiebeam, and compare what can be seen
	scripts/setup-tests.sh
	ORACLE_SCENARIOS=$(SCENARIOS) cargo test -p tiebeam-actor --locked --test oracle -- --nocapture

loom: ## test the lock-free types of tiebeam-actor with all interleavings of their threads
	cargo test -p tiebeam-actor --locked --test loom

sanitize: ## run the actors' tests under AddressSanitizer and ThreadSanitizer and with at most 1 GB of memory
	scripts/sanitize.sh $(TARGET)/sanitize $(ARGS)

mutations: ## let the program make one deliberate mistake after the other, and show that a test notices each
	scripts/mutations.py

fuzz: ## hand arbitrary bytes to every decoder, each for TIME seconds and with at most 1 GB of memory
	scripts/fuzz.sh $(abspath $(TARGET))/fuzz $(TIME) $(FUZZ)

advisories: ## look for security advisories about the dependencies; needs the internet
	scripts/setup-lints.sh
	target/tools/lints/cargo-deny --locked check advisories

##@ Tests of running nodes
.PHONY: backup-integration dashboard api-test kafka-conformance workflow-cases histories rolling workflow-kills

.PHONY: test-integrations alerts-integration docker-integration kafka-integration services-integration

test-integrations: alerts-integration backup-integration docker-integration kafka-integration services-integration ## run the tests that need large real parts, and install those

alerts-integration: ## cause the fault of each alert on real nodes, and see it fire in a real Prometheus
	scripts/setup-tests.sh
	cargo build --locked -p tiebeam-cli
	scripts/alerts-test.py --binary $(TARGET)/debug/tiebeam $(ARGS)

.PHONY: rabbitmq-integration rabbitmq-scale
test-integrations: rabbitmq-integration rabbitmq-scale
rabbitmq-integration: ## test the bridges against a real RabbitMQ, and move 100,000 messages through a topic under faults
	cargo build --locked -p tiebeam-cli
	if scripts/setup-rabbitmq.sh; then \
		scripts/rabbitmq_server.py cargo test --locked -p tiebeam-rabbitmq -- --test-threads 1 && \
		scripts/rabbitmq-bridge.py --binary $(TARGET)/debug/tiebeam --messages 100000 --rounds 0; \
		else echo "skipped: bridges to RabbitMQ, because there is no broker"; fi

rabbitmq-scale: ## move 1,000,000 messages from RabbitMQ through a topic and back under faults, and compare the rate with its shovel
	scripts/setup-rabbitmq.sh
	cargo build --release --locked -p tiebeam-cli
	scripts/rabbitmq-bridge.py --binary $(TARGET)/release/tiebeam $(ARGS)

.PHONY: mirror-integration graph-integration schemas-integration
test-integrations: mirror-integration graph-integration schemas-integration
schemas-integration: ## write and read records with the protobuf and JSON serializers of confluent-kafka
	cargo build --locked -p tiebeam-cli
	python3 -m venv target/tools/schemas
	target/tools/schemas/bin/pip install -q --disable-pip-version-check 'confluent-kafka[schemaregistry,protobuf,json]>=2.10,<3'
	target/tools/schemas/bin/python scripts/schema-serializers.py $(TARGET)/debug/tiebeam

mirror-integration: ## mirror topics from and to Tansu and between two clusters under kills; compiles librdkafka; ARGS="--rounds 5"
	cargo clippy --locked -p tiebeam-kafka-mirror --features librdkafka --all-targets -- -D warnings
	cargo test --locked -p tiebeam-kafka-mirror --features librdkafka
	@# The released programs name types that only this feature has.
	cargo check --locked -p tiebeam --test it --features kafka-bridge
	cargo build --locked -p tiebeam-cli --features kafka-bridge
	if scripts/setup-tansu.sh; then target/tools/tansu/bin/python scripts/kafka-mirror.py $(TARGET)/debug/tiebeam $(ARGS); \
		else echo "skipped: mirrors of running nodes, because there is no Tansu or no client"; fi

graph-integration: ## test queries against a real graph database, and write the flights to it under kills; ARGS="--flights 50000"
	cargo build --locked -p tiebeam-cli
	if scripts/setup-graph.sh; then \
		scripts/graph_server.py cargo test --locked -p tiebeam-graph && \
		scripts/graph-flights.py $(TARGET)/debug/tiebeam $(ARGS); \
		else echo "skipped: the graph database, because there is no server"; fi

.PHONY: models-integration bench-models
test-integrations: models-integration bench-models
models-integration: ## use real models through OpenAI's SDK, with too little room and while an edge is killed
	cargo build --release --locked -p tiebeam-cli
	if scripts/setup-models.sh; then $(MODELS_PYTHON) scripts/models-test.py $(TARGET)/release/tiebeam; \
		else echo "skipped: real models, because their engines or files can't be installed"; fi

bench-models: ## measure a model beside its bare engine: the time of a request, the rate, and deadlines at twice that rate
	cargo build --release --locked -p tiebeam-cli
	if scripts/setup-models.sh; then $(MODELS_PYTHON) scripts/models-speed.py $(TARGET)/release/tiebeam; \
		else echo "skipped: the speed of models, because their engines or files can't be installed"; fi

.PHONY: modules-integration module-upgrades
test-integrations: modules-integration
modules-integration: ## follow the guide of modules with a compiler for WebAssembly, and upgrade and break 10,000 actors on real nodes
	cargo build --release --locked -p tiebeam-cli
	if scripts/setup-wasm.sh; then scripts/build-modules.sh && scripts/modules-test.py $(TARGET)/release/tiebeam; \
		else echo "skipped: modules in Rust, because there is no compiler for WebAssembly"; fi

module-upgrades: ## upgrade 10,000 actors of a module under calls and roll them back, 50 times; pauses and memory
	scripts/build-modules.sh
	$(call build-testbed,bench-actor) --features bench-actor/mimalloc
	$(TARGET)/release/bench-actor --upgrades 50

.PHONY: kubernetes-integration
test-integrations: kubernetes-integration
kubernetes-integration: ## take a cluster through its life on a real Kubernetes, under load and killing the operator; needs root
	cargo build --release --locked -p tiebeam-cli
	cargo build --release --locked -p tiebeam-operator
	@# The previous release, from which the cluster is upgraded.
	mkdir -p target/previous && git archive 51780a2 | tar -x -C target/previous
	cd target/previous && cargo build --locked -p tiebeam-cli --no-default-features --target-dir target
	if [ "$$(id -u)" = 0 ] && [ -d /sys/fs/cgroup/memory ] && command -v containerd >/dev/null && command -v micromamba >/dev/null; then \
		scripts/kubernetes-test.py --operator $(TARGET)/release/tiebeam-operator --binary $(TARGET)/release/tiebeam \
		--previous target/previous/target/debug/tiebeam $(ARGS); \
		else echo "skipped: Kubernetes, because it needs root, cgroup v1, containerd and micromamba"; fi

.PHONY: actionlint
test-integrations: actionlint
actionlint: ## check the workflows of GitHub Actions; needs micromamba
	scripts/setup-lints.sh
	test -x target/tools/actionlint/bin/actionlint || micromamba create -q -y -p $(CURDIR)/target/tools/actionlint -c conda-forge actionlint
	target/tools/actionlint/bin/actionlint -shellcheck target/tools/lints/shellcheck

backup-integration: ## back up a small cluster under load to a real S3 server, restore it with another size, and compare
	cargo build --locked -p tiebeam-cli
	if scripts/setup-s3.sh; then scripts/backup-test.py --bin $(TARGET)/debug/tiebeam --gb 0.1 --workflows 1000 --cores 1 3; \
		else echo "skipped: backups to S3, because there is no server"; fi

docker-integration: ## supervise containers on the real Docker Engine: kills, lack of memory, crash loops, adoption, outages
	if docker version >/dev/null 2>&1; then scripts/test-image.sh tiebeam-test-$$$$ cargo test --locked -p tiebeam-docker; \
		else echo "skipped: containers, because no Docker Engine answers"; fi

kafka-integration: ## run Kafka's Java client, Kafka Connect, Quix Streams and Faust on real nodes; one part with ARGS=connect
	scripts/setup-kafka-apps.sh
	cargo build --locked -p tiebeam-cli
	target/tools/kafka-apps/bin/python scripts/kafka-integration.py $(TARGET)/debug/tiebeam $(ARGS)

services-integration: ## deploy containers on whole nodes and the real Docker Engine, and kill them and their edge
	cargo build --locked -p tiebeam-cli
	if docker version >/dev/null 2>&1; then scripts/test-image.sh tiebeam-test-$$$$ scripts/service-containers.py --bin $(TARGET)/debug/tiebeam; \
		else echo "skipped: deployed containers, because no Docker Engine answers"; fi

dashboard: ## click through the dashboard in headless Chromium; screenshots in target/screenshots
	scripts/setup-browser.sh
	cargo build --locked -p tiebeam-cli
	scripts/dashboard-test.py --binary $(TARGET)/debug/tiebeam $(ARGS)

api-test: ## send a node what its OpenAPI description allows and what it doesn't, and 1,000 requests at once; use a generated Python client
	cargo build --locked -p tiebeam-cli
	scripts/python-client.py --binary $(TARGET)/debug/tiebeam
	scripts/api-test.py --binary $(TARGET)/debug/tiebeam $(ARGS)

kafka-conformance: ## run the integration tests of kafka-python and librdkafka on real nodes; table of passed and failed; ARGS=--quick
	cargo build --release --locked -p tiebeam-cli
	scripts/setup-kafka-suites.sh
	target/tools/kafka-clients/bin/python scripts/kafka-conformance.py --binary $(TARGET)/release/tiebeam $(ARGS)

WORKFLOW_CASES = have_the_recorded_ as_recorded the_reference_implementation the_reference_validators workflows::samples
workflow-cases: ## run the recorded executions of AWS Step Functions in the folder ASL_CASES; table of passed and total, each miss with its reason
	@test -n "$$ASL_CASES" || { echo "ASL_CASES must name the folder with the recorded cases"; exit 1; }
	@scripts/setup-tests.sh >/dev/null
	@# With these options, it runs the programs that `make test-slow` has compiled.
	@cargo test --features $(FEATURES) --locked -q --tests -- --nocapture --test-threads 1 $(WORKFLOW_CASES) \
		> $(TARGET)/workflow-cases.txt || { cat $(TARGET)/workflow-cases.txt; exit 1; }
	@echo '| file                   | total | passed | the others, by reason |'
	@grep '^|' $(TARGET)/workflow-cases.txt

histories: ## inject faults into the key store, and check that it is linearizable; ARGS="--minutes 60"
	$(call build-testbed,histories)
	$(TARGET)/release/histories $(ARGS)

rolling: ## restart five nodes one after the other under load; ARGS="--deaths 50": show how soon all know of a death
	$(call build-testbed,rolling)
	$(TARGET)/release/rolling $(ARGS)

workflow-kills: ## kill the owner of running workflows 20 times; show pauses, losses and repeated effects; ARGS="--count 5"
	$(call build-testbed,bench-workflow)
	$(TARGET)/release/bench-workflow kills $(ARGS)

##@ Containers
.PHONY: image prometheus-image testbed-up testbed-down testbed-check service-faults chaos kafka-chaos

image: ## build the container image tiebeam:latest, FROM scratch
ifndef BINARY
	@# Small: without the demo and its data, with one copy of equal functions, and with packed relocations (glibc 2.36 or newer).
	cargo rustc --release --locked -p tiebeam-cli --no-default-features --bin tiebeam -- \
		-C target-feature=+crt-static -C link-arg=-Wl,--icf=all,--pack-dyn-relocs=relr
endif
	scripts/image.sh $(or $(BINARY),$(TARGET)/release/tiebeam)

.PHONY: operator-image kubernetes-manifests
operator-image: ## build the image of the Kubernetes operator, tiebeam-operator:latest, FROM scratch
	cargo rustc --release --locked -p tiebeam-operator -- -C target-feature=+crt-static
	scripts/image.sh $(TARGET)/release/tiebeam-operator tiebeam-operator:latest

kubernetes-manifests: ## write the operator's resource definitions and its plain manifests again; needs helm
	cargo run -q --locked -p tiebeam-operator -- crds >$(TARGET)/crds.json
	mv $(TARGET)/crds.json cluster/kubernetes/chart/crds/tiebeam.json
	helm template tiebeam cluster/kubernetes/chart --namespace tiebeam >cluster/kubernetes/operator.yaml

prometheus-image: ## build the image tiebeam-prometheus:latest from Debian's package
	scripts/prometheus-image.sh

testbed-up: image ## start a cluster of NODES containers; cut it, kill nodes and heal it with scripts/partition.sh
	scripts/testbed.sh up $(NODES)

testbed-down: ## remove that cluster with all its data
	scripts/testbed.sh down

testbed-check: image ## start that cluster, split it, run all procedures of the manual on it, and remove it
	scripts/testbed.sh up 5
	testbed/split/run.sh && testbed/procedures/run.sh; status=$$?; scripts/testbed.sh down; exit $$status

service-faults: ## call deployments in a testbed while they are updated, nodes are killed and the network is split
	cargo build --release --locked -p tiebeam-cli
	scripts/service-faults.py --bin $(TARGET)/release/tiebeam $(ARGS)

chaos: ## inject faults into the testbed under load, and check what clients saw; ARGS="--seed 7 --minutes 15 --only kill"
	cargo rustc --release --locked -p chaos -- -C target-feature=+crt-static
	$(TARGET)/release/chaos $(ARGS)
	@# Transactions follow on a cluster of their own, unless the arguments ask for something that only the testbed has.
	$(if $(filter --load% --check% %fill-disk,$(ARGS)),,$(MAKE) kafka-chaos)

kafka-chaos: ## run only the last workload of `chaos`, transactions of Kafka's clients, which needs no testbed; ARGS="--seed 7 --minutes 15"
	scripts/setup-tests.sh
	cargo build --release --locked -p tiebeam-cli
	target/tools/kafka-clients/bin/python scripts/kafka-faults.py $(TARGET)/release/tiebeam $(ARGS)

##@ Benchmarks
.PHONY: bench-peers bench-actor bench-net bench-kv bench-topics bench-kafka bench-pipeline bench-workflow bench-durable bench-foundation

bench-peers: ## install what the benchmarks compare with, where that is allowed
	scripts/bench-peers.sh

bench-actor: ## measure actors beside BEAM, bare tokio, ractor, kameo and tellus; table, and target/bench/actor.json
	-scripts/build-modules.sh
	$(call build-testbed,bench-actor)
	$(TARGET)/release/bench-actor

bench-net: ## measure actors across two nodes beside distributed Erlang over TLS and tellus; table, and target/bench/net.json
	$(call build-testbed,bench-net)
	$(TARGET)/release/bench-net

bench-kv: ## measure keys on three nodes beside etcd; table, and target/bench/kv.json
	$(call build-testbed,bench-kv)
	$(TARGET)/release/bench-kv

bench-topics: ## measure topics beside JetStream and Redis streams; table, and target/bench/topics.json
	$(call build-testbed,bench-topics)
	$(TARGET)/release/bench-topics $(ARGS)

bench-kafka: ## measure Kafka's client librdkafka beside the disk; table, and target/bench/kafka.json
	scripts/setup-tests.sh
	$(call build-testbed,bench-kafka)
	$(TARGET)/release/bench-kafka $(ARGS)

bench-pipeline: ## measure pipelines beside tokio tasks and a stream of futures; table, and target/bench/pipeline.json
	$(call build-testbed,bench-pipeline)
	$(TARGET)/release/bench-pipeline --rounds 15

bench-workflow: ## measure workflows of five steps, on a core and on an edge, beside Temporal's development server; table, and target/bench/workflow.json
	$(call build-testbed,bench-workflow)
	$(TARGET)/release/bench-workflow

bench-durable: ## measure durable actors beside keys and PostgreSQL; table, and target/bench/durable.json; 10 million actors with ARGS=scale
	$(call build-testbed,bench-durable)
	$(TARGET)/release/bench-durable $(ARGS)

bench-foundation: ## measure settings, events and metrics; table, and target/bench/foundation.json; memory with ARGS="--soak 10" or ARGS="--idle OLD NEW"
	$(call build-testbed,bench-foundation)
	$(TARGET)/release/bench-foundation $(ARGS)

##@ Tests at scale
.PHONY: backup-scale crowd large-store many-partitions planner-scale deployments-scale port-round-trip grow-and-shrink zone-failures route-faults events-after-chaos service-scaling restart retention workflow-scale workflow-store

backup-scale: ## back up 5 GB and 100,000 workflows under load to a real S3 server, restore and compare; ARGS="--gb 1"
	scripts/setup-s3.sh
	cargo build --release --locked -p tiebeam-cli
	scripts/backup-test.py --bin $(TARGET)/release/tiebeam $(ARGS)

crowd: ## show a million actors and a tree of 100,000 start and end, and a flood at each kind of full mailbox
	$(call build-testbed,bench-actor)
	MALLOC_ARENA_MAX=1 $(TARGET)/release/bench-actor --crowd --flood

large-store: ## write 200,000 and 2,000,000 keys to three nodes, restart one, and start it with an empty disk; time and memory
	cargo build --release --locked -p tiebeam-cli
	scripts/large-store.py --binary $(TARGET)/release/tiebeam $(ARGS)

many-partitions: ## create 4,000 partitions on three nodes, let them idle, and kill a node; time, memory and processor
	cargo build --release --locked -p tiebeam-cli
	scripts/many-partitions.py --bin $(TARGET)/release/tiebeam $(ARGS)

planner-scale: ## plan the moves of 50,000 replicas on 100 cores after growth, loss, drain and new zones; time and moves
	cargo run --release --locked -p tiebeam-layout --example planner_scale

deployments-scale: ## simulate 500 edges with 10,000 instances under faults; ARGS="SEEDS FIRST_SEED EDGES"
	cargo run --release --locked -p tiebeam-deployments --example deployments_scale -- $(ARGS)

port-round-trip: ## time a call through a port and the round trip of a bare pipe
	cargo run --release --locked -p tiebeam-ports --example round_trip

grow-and-shrink: ## grow one core to three and six, and shrink to three, under load and killing the controller; balance and waits
	cargo build --release --locked -p tiebeam-cli
	scripts/grow-and-shrink.py --bin $(TARGET)/release/tiebeam $(ARGS)

route-faults: ## route a topic to a webhook that fails while cores are killed; ARGS="--records 20000 --kills 10"
	cargo build --release --locked -p tiebeam-cli
	scripts/route-faults.py $(TARGET)/release/tiebeam $(ARGS)

zone-failures: ## kill each zone of six cores in three zones in turn; how soon keys, topics and workflows serve again
	cargo build --release --locked -p tiebeam-cli
	scripts/zone-failures.py --bin $(TARGET)/release/tiebeam $(ARGS)

.PHONY: queue-faults
queue-faults: ## let 50 workers take jobs while workers and nodes are killed; each job takes effect or is a dead letter
	cargo build --release --locked -p tiebeam-cli
	scripts/queue-faults.py $(TARGET)/release/tiebeam $(ARGS)

events-after-chaos: ## kill, pause and cut off nodes, run chaos mode, restart all, and find each fault among the events; needs root
	cargo build --release --locked -p tiebeam-cli
	scripts/events-after-chaos.py $(TARGET)/release/tiebeam

service-scaling: ## let a deployment follow a rising and falling lag; table, and target/service-scaling.svg
	scripts/setup-tests.sh
	cargo build --release --locked -p tiebeam-cli
	scripts/service-scaling.py --bin $(TARGET)/release/tiebeam --plot $(TARGET)/service-scaling.svg $(ARGS)

restart: ## keep GB gigabytes beside a topic that keeps little, kill the node, and print what its disk and its start take
	$(call build-testbed,bench-topics)
	$(TARGET)/release/bench-topics --restart $(GB)

retention: ## write GB gigabytes to a topic that keeps little, kill its node on the way, and print what it needs
	$(call build-testbed,bench-topics)
	$(TARGET)/release/bench-topics --retention $(GB)

workflow-scale: ## have 10,000 workflows run and 1,000,000 wait on three nodes; ARGS="--waiting 100000 --start-within 90"
	$(call build-testbed,bench-workflow)
	$(TARGET)/release/bench-workflow scale $(ARGS)

workflow-store: ## keep 3 million workflows on three nodes; memory, restarts, old histories and searches; ARGS="--finished 200000"
	$(call build-testbed,bench-workflow)
	$(TARGET)/release/bench-workflow store $(ARGS)
