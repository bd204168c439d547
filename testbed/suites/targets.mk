# The Makefile includes this file, so paths begin at the repository's root.

##@ Tests of running nodes

dashboard: ## click through the dashboard in headless Chromium; screenshots in target/screenshots
	testbed/suites/dashboard/setup-browser.sh
	cargo build --locked -p tiebeam-cli
	testbed/suites/dashboard/dashboard-test.py --binary $(TARGET)/debug/tiebeam $(ARGS)
	testbed/suites/dashboard/dashboard-resources.py --binary $(TARGET)/debug/tiebeam
	testbed/suites/dashboard/dashboard-faults.py --binary $(TARGET)/debug/tiebeam

chat-test: ## use the chat of the examples in a browser and with 200 clients, through kills, a split and an update; needs root
	testbed/suites/dashboard/setup-browser.sh
	cargo build --locked -p tiebeam-cli -p tiebeam --features tiebeam/node --bin tiebeam --example chat --example chat_updated
	testbed/suites/live/chat-test.py --binary $(TARGET)/debug/tiebeam --chat $(TARGET)/debug/examples/chat --updated $(TARGET)/debug/examples/chat_updated $(ARGS)

api-test: ## send a node what its OpenAPI description allows and what it doesn't, and 1,000 requests at once; use a generated Python client
	cargo build --locked -p tiebeam-cli
	testbed/suites/api/python-client.py --binary $(TARGET)/debug/tiebeam
	testbed/suites/api/api-test.py --binary $(TARGET)/debug/tiebeam $(ARGS)

apply-test: ## apply, export and prune an application with every kind, also through kills; compare 10,000 resources
	cargo build --locked --release -p tiebeam-cli
	testbed/suites/api/apply-test.py --binary $(TARGET)/release/tiebeam $(ARGS)

hosts-come-and-go: ## install five hosts in network namespaces as the manual says, then let 200 temporary edges come and go; needs root; ARGS="--edges 6 --at-once 3"
	cargo build --locked --release -p tiebeam-cli
	testbed/suites/cluster/hosts-come-and-go.py --bin $(TARGET)/release/tiebeam $(ARGS)

kafka-conformance: ## run the integration tests of kafka-python and librdkafka on real nodes; table of passed and failed; ARGS=--quick
	cargo build --release --locked -p tiebeam-cli
	testbed/suites/kafka/setup-kafka-suites.sh
	target/tools/kafka-clients/bin/python testbed/suites/kafka/kafka-conformance.py --binary $(TARGET)/release/tiebeam $(ARGS)

WORKFLOW_CASES = have_the_recorded_ as_recorded the_reference_implementation the_reference_validators workflows::samples
workflow-cases: ## run the recorded executions of AWS Step Functions in the folder ASL_CASES; table of passed and total, each miss with its reason
	@test -n "$$ASL_CASES" || { echo "ASL_CASES must name the folder with the recorded cases"; exit 1; }
	@scripts/setup-tests.sh >/dev/null
	@# With these options, it runs the programs that `make test-slow` has compiled.
	@cargo test --features $(FEATURES) --locked -q --tests -- --nocapture --test-threads 1 $(WORKFLOW_CASES) \
		> $(TARGET)/workflow-cases.txt || { cat $(TARGET)/workflow-cases.txt; exit 1; }
	@echo '| file                   | total | passed | the others, by reason |'
	@grep '^|' $(TARGET)/workflow-cases.txt

##@ Tests with other systems

# These share two builds: the program with all features, and the tests. BINARY names another program with all features.
# Most of them wait much of the time, so JOBS of them run at once, the longest first. Bounds on speed are in `bench-integrations`.
JOBS ?= 3
INTEGRATIONS := kubernetes-integration map-integration backup-integration alerts-integration mirror-integration docker-integration \
	kafka-integration services-integration hosting-integration site-integration rabbitmq-integration graph-integration small-programs package-integration \
	modules-integration models-integration map-scale new-test python-first-minute schemas-integration upgrade-integration actionlint
# Runs the tests of one package. With -p, cargo would compile their dependencies again, with fewer features.
test-package = cargo nextest run --locked --tests --features $(FEATURES) -E 'package($(1))'
export PATH := $(PATH):$(CURDIR)/target/tools/nextest/bin
PREVIOUS_RELEASE := f10d5a0
PREVIOUS := target/releases/$(PREVIOUS_RELEASE)/target/debug/tiebeam

test-integrations: packages test-tools build-tests $(PREVIOUS) ## run all of the following, which install their large real parts; a part that can't be installed fails
	@testbed/suites/run-integrations.sh $(JOBS) $(INTEGRATIONS)

$(PREVIOUS):
	testbed/suites/release/build-previous.sh $(PREVIOUS_RELEASE)

test-tools:
	scripts/setup-tests.sh

alerts-integration: program test-tools ## cause the fault of each alert on real nodes, and see it fire in a real Prometheus
	testbed/suites/monitoring/alerts-test.py --binary $(PROGRAM) $(ARGS)

backup-integration: packages test-tools $(PREVIOUS) ## back up under load to a real S3 server, also from the image over HTTPS; restore, and compare
	testbed/suites/backup/setup-s3.sh
	testbed/suites/backup/backup-test.py --bin $(PROGRAM) --gb 0.1 --workflows 1000 --cores 1 3
	target/tools/kafka-clients/bin/python testbed/suites/backup/https-backup-test.py --bin $(PROGRAM) --previous $(PREVIOUS) \
		--image "tiebeam:$$($(PROGRAM) --version | awk 'NR == 1 { print $$2 }')"

upgrade-integration: program $(PREVIOUS) ## upgrade three cores from the previous release under load, and take one back on the way
	testbed/suites/release/upgrade-test.py --bin $(PROGRAM) --previous $(PREVIOUS) $(ARGS)

docker-integration: test-tools ## supervise containers on the real Docker Engine: kills, lack of memory, crash loops, adoption, outages
	testbed/suites/services/test-image.sh tiebeam-test-$$$$ $(call test-package,tiebeam-docker)

map-integration: program ## add up the flights and ten times as many with a distributed map, while cores are killed; ARGS="--flights 30000"
	testbed/suites/workflows/map-flights.py $(PROGRAM) $(ARGS)

map-scale: program ## run a map over 1 GB and a million items, kill its core, and check the totals and the journal; ARGS="--cores 3 --kills 3"
	testbed/suites/workflows/map-flights.py $(PROGRAM) --flights 1000000 --copies 1 --wide --cores 1 --kills 1 $(ARGS)

graph-integration: program test-tools ## test queries against a real graph database, and write the flights to it under kills; ARGS="--flights 50000"
	testbed/suites/bridges/setup-graph.sh
	testbed/suites/bridges/graph_server.py $(call test-package,tiebeam-graph)
	testbed/suites/bridges/graph-flights.py $(PROGRAM) $(ARGS)

site-integration: program ## host Django and PostgreSQL on confined edges behind HTTPS from Pebble; update, renew and restart under load; needs root
	testbed/suites/cluster/setup-site.sh
	testbed/suites/cluster/hosted-site.py --bin $(PROGRAM) $(ARGS)

hosting-integration: program ## deploy JupyterLab, Redis, a private image and a Rust program, update them and restart all nodes under load; ARGS="--parts redis"
	cargo build --locked -p tiebeam --features durable --example getting_started
	testbed/suites/services/setup-hosting.sh
	testbed/suites/services/hosting-test.py --bin $(PROGRAM) --rust-program $(TARGET)/debug/examples/getting_started $(ARGS)

kafka-integration: program ## run Kafka's Java client, Kafka Connect, Quix Streams and Faust on real nodes; one part with ARGS=connect
	testbed/suites/kafka/setup-kafka-apps.sh
	target/tools/kafka-apps/bin/python testbed/suites/kafka/kafka-integration.py $(PROGRAM) $(ARGS)

kubernetes-integration: program $(PREVIOUS) ## take a cluster through its life on a real Kubernetes, under load and killing the operator
	@[ "$$(id -u)" = 0 ] && [ -d /sys/fs/cgroup/memory ] && command -v containerd >/dev/null && command -v micromamba >/dev/null || \
		{ echo "error: Kubernetes needs root, cgroup v1, containerd and micromamba" >&2; exit 1; }
	$(call build-testbed,tiebeam-operator) --all-features
	testbed/suites/kubernetes/kubernetes-test.py --operator $(TARGET)/release/tiebeam-operator --binary $(PROGRAM) --previous $(PREVIOUS) $(ARGS)

mirror-integration: program test-tools ## mirror topics from and to Tansu and between two clusters under kills; ARGS="--rounds 5"
	@# This also checks the released programs that name types of this feature.
	cargo clippy $(LINTED) --all-targets --no-deps --features $(FEATURES),tiebeam/kafka-bridge --locked -- -D warnings
	$(call test-package,tiebeam-kafka-mirror) --features librdkafka
	testbed/suites/bridges/setup-tansu.sh
	target/tools/tansu/bin/python testbed/suites/bridges/kafka-mirror.py $(PROGRAM) $(ARGS)

MODELS_PYTHON := ORT_DISABLE_TELEMETRY=1 target/tools/models/python/bin/python
models-integration: program ## use real models through OpenAI's SDK, with too little room and while an edge is killed
	testbed/suites/models/setup-models.sh
	$(MODELS_PYTHON) testbed/suites/models/onnx-test.py $(PROGRAM)
	$(MODELS_PYTHON) testbed/suites/models/models-test.py $(PROGRAM)

modules-integration: program ## follow the guide of modules with a compiler for WebAssembly, and upgrade and break 10,000 actors on real nodes
	testbed/suites/modules/build-modules.sh
	testbed/suites/modules/modules-test.py $(PROGRAM)

new-test: program ## run the YAML and Rust applications of `tiebeam new`, the latter with the newest dependencies; use a context whose first node fails
	testbed/suites/manual/new-application.py $(PROGRAM)
	testbed/suites/manual/new-application.py $(PROGRAM) --language rust --target-dir target/new-application

python-first-minute: $(if $(WHEELS),,packages) ## install the wheels without Rust, and time the way to a finished workflow; WHEELS=DIR has other wheels
	testbed/suites/python/first-minute.py $(or $(WHEELS),$(TARGET)/dist)

rabbitmq-integration: program test-tools ## test the bridges against a real RabbitMQ, and move 300,000 messages through a topic under faults
	testbed/suites/bridges/setup-rabbitmq.sh
	testbed/suites/bridges/rabbitmq_server.py $(call test-package,tiebeam-rabbitmq) --test-threads 1
	testbed/suites/bridges/rabbitmq-bridge.py --binary $(PROGRAM) --messages 300000 --rounds 0

schemas-integration: program ## write and read records with the Avro, protobuf and JSON serializers of confluent-kafka
	python3 -m venv target/tools/schemas
	target/tools/schemas/bin/pip install -q --disable-pip-version-check 'confluent-kafka[schemaregistry,avro,protobuf,json]>=2.10,<3'
	target/tools/schemas/bin/python testbed/suites/topics/schema-serializers.py $(PROGRAM)

services-integration: program ## deploy containers on whole nodes and the real Docker Engine, and kill them and their edge
	testbed/suites/services/test-image.sh tiebeam-test-$$$$ testbed/suites/services/service-containers.py --bin $(PROGRAM)

package-integration: packages ## install the Debian package on a system without Rust, and run a node and the demo there; needs root
	testbed/suites/release/package-test.sh $(TARGET)/dist $(ARGS)

small-programs: program ## run programs with the features `cluster` and `durable` alone, as edges of whole cores, and with what they must refuse
	@# The workspace enables the whole node, so the smaller features need runs of their own.
	cargo clippy -p tiebeam -p tiebeam-node --no-default-features --features tiebeam/cluster --no-deps --locked -- -D warnings
	cargo clippy -p tiebeam -p tiebeam-node --no-default-features --features tiebeam/durable --no-deps --locked -- -D warnings
	testbed/suites/features/small-programs.sh $(PROGRAM)
