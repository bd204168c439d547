# The Makefile includes this file, so paths begin at the repository's root.

# Prefers the Erlang of `bench-peers`, and prints the release that is measured.
WITH_ERLANG = export PATH="$(CURDIR)/target/tools/erlang/bin:$$PATH"; \
	erl -noshell -eval 'io:format("Erlang/OTP ~s~n", [erlang:system_info(otp_release)]), halt().';

##@ Benchmarks

bench-peers: ## install what the benchmarks compare with, where that is allowed
	testbed/bench/bench-peers.sh

bench-command: program ## measure the command over HTTP and Kafka, and at rest; table, and target/bench/command.json; ARGS="--before OLD"
	scripts/setup-tests.sh
	-testbed/suites/modules/build-modules.sh
	testbed/bench/command/bench-command.py $(PROGRAM) $(ARGS)

bench-latencies: program ## measure with delayed links and slow syncs, as root; table, and target/bench/latencies.json; ARGS="--core-ms 1 --sync-ms 1"
	scripts/setup-tests.sh
	-testbed/suites/modules/build-modules.sh
	testbed/bench/latencies/bench-latencies.py $(PROGRAM) $(ARGS)

bench-actor: ## measure actors beside BEAM, bare tokio, ractor, kameo and tellus; table, and target/bench/actor.json
	-testbed/suites/modules/build-modules.sh
	$(call build-testbed,bench-actor) --features bench-actor/mimalloc
	$(WITH_ERLANG) $(TARGET)/release/bench-actor $(ARGS)

bench-net: ## measure actors across two nodes beside distributed Erlang over TLS and tellus; table, and target/bench/net.json
	$(call build-testbed,bench-net)
	$(WITH_ERLANG) $(TARGET)/release/bench-net $(ARGS)

bench-kv: program ## measure keys on three nodes beside etcd; table, and target/bench/kv.json
	$(call build-testbed,bench-kv)
	BENCH_PROGRAM=$(PROGRAM) $(TARGET)/release/bench-kv $(ARGS)

bench-topics: program ## measure topics beside JetStream and Redis streams; table, and target/bench/topics.json
	$(call build-testbed,bench-topics)
	BENCH_PROGRAM=$(PROGRAM) $(TARGET)/release/bench-topics $(ARGS)

bench-kafka: program ## measure Kafka's client librdkafka beside the disk; table, and target/bench/kafka.json
	scripts/setup-tests.sh
	$(call build-testbed,bench-kafka)
	BENCH_PROGRAM=$(PROGRAM) $(TARGET)/release/bench-kafka $(ARGS)

bench-pipeline: ## measure pipelines beside tokio tasks and a stream of futures; table, and target/bench/pipeline.json
	$(call build-testbed,bench-pipeline)
	$(TARGET)/release/bench-pipeline --rounds 15

bench-workflow: ## measure workflows of five steps, on a core and on an edge, beside PostgreSQL; table, and target/bench/workflow.json
	$(call build-testbed,bench-workflow)
	$(TARGET)/release/bench-workflow $(ARGS)

bench-durable: ## measure durable actors beside keys and PostgreSQL; table, and target/bench/durable.json; 10 million actors with ARGS=scale
	$(call build-testbed,bench-durable)
	$(TARGET)/release/bench-durable $(ARGS)

bench-python: program ## measure workflows and durable calls in Python beside DBOS; table, and target/bench/python.json; ARGS="--seconds 1"
	testbed/bench/python/bench-python.py $(PROGRAM) $(ARGS)

bench-foundation: ## measure settings, events and metrics; table, and target/bench/foundation.json; memory with ARGS="--soak 10" or ARGS="--idle OLD NEW"
	$(call build-testbed,bench-foundation)
	$(TARGET)/release/bench-foundation $(ARGS)

bench-models: program ## measure a model beside its bare engine: the time of a request, the rate, and deadlines at twice that rate
	testbed/suites/models/setup-models.sh
	$(MODELS_PYTHON) testbed/suites/models/models-speed.py $(PROGRAM)

bench-integrations: program ## run the integration tests that take times one at a time, and fail if a time misses its target
	@JUDGE_SPEED=1 testbed/suites/run-integrations.sh 1 modules-integration map-integration new-test

##@ Tests at scale

backup-scale: ## back up 5 GB and 100,000 workflows under load to a real S3 server, restore and compare; ARGS="--gb 1"
	testbed/suites/backup/setup-s3.sh
	cargo build --release --locked -p tiebeam-cli
	testbed/suites/backup/backup-test.py --bin $(TARGET)/release/tiebeam $(ARGS)

crowd: ## show a million actors and a tree of 100,000 start and end, and a flood at each kind of full mailbox
	$(call build-testbed,bench-actor)
	MALLOC_ARENA_MAX=1 $(TARGET)/release/bench-actor --crowd --flood

deployments-scale: ## simulate 500 edges with 10,000 instances under faults; ARGS="SEEDS FIRST_SEED EDGES"
	cargo run --release --locked -p tiebeam-deployments --example deployments_scale -- $(ARGS)

large-store: ## write 200,000 and 2,000,000 keys to three nodes, restart one, and start it with an empty disk; time and memory
	cargo build --release --locked -p tiebeam-cli
	testbed/suites/cluster/large-store.py --binary $(TARGET)/release/tiebeam $(ARGS)

many-partitions: ## create 4,000 partitions on three nodes, let them idle, and kill a node; time, memory and processor
	cargo build --release --locked -p tiebeam-cli
	testbed/suites/topics/many-partitions.py --bin $(TARGET)/release/tiebeam $(ARGS)

module-upgrades: ## upgrade 10,000 actors of a module under calls and roll them back, 50 times; pauses and memory
	testbed/suites/modules/build-modules.sh
	$(call build-testbed,bench-actor) --features bench-actor/mimalloc
	$(TARGET)/release/bench-actor --upgrades 50

planner-scale: ## plan the moves of 50,000 replicas on 100 cores after growth, loss, drain and new zones; time and moves
	cargo run --release --locked -p tiebeam-layout --example planner_scale

port-round-trip: ## time a call through a port and the round trip of a bare pipe
	cargo run --release --locked -p tiebeam-ports --example round_trip

rabbitmq-scale: program ## move 1,000,000 messages from RabbitMQ through a topic and back under faults, and compare the rate with its shovel
	testbed/suites/bridges/setup-rabbitmq.sh
	testbed/suites/bridges/rabbitmq-bridge.py --binary $(PROGRAM) $(ARGS)

restart: ## keep GB gigabytes beside a topic that keeps little, kill the node, and print what its disk and its start take
	$(call build-testbed,bench-topics)
	$(TARGET)/release/bench-topics --restart $(GB)

retention: ## write GB gigabytes to a topic that keeps little, kill its node on the way, and print what it needs
	$(call build-testbed,bench-topics)
	$(TARGET)/release/bench-topics --retention $(GB)

service-scaling: ## let a deployment follow a rising and falling lag; table, and target/service-scaling.svg
	scripts/setup-tests.sh
	cargo build --release --locked -p tiebeam-cli
	testbed/suites/services/service-scaling.py --bin $(TARGET)/release/tiebeam --plot $(TARGET)/service-scaling.svg $(ARGS)

service-proxy: ## pass 1 GB and 5,000 WebSockets through two nodes, and compare the ingress with nginx; needs wrk and nginx
	cargo build --release --locked -p tiebeam-cli
	testbed/suites/services/service-proxy.py --bin $(TARGET)/release/tiebeam $(ARGS)

workflow-scale: ## have 10,000 workflows run and 1,000,000 wait on three nodes; ARGS="--waiting 100000 --start-within 90"
	$(call build-testbed,bench-workflow)
	$(TARGET)/release/bench-workflow scale $(ARGS)

workflow-store: ## keep 3 million workflows on three nodes; memory, restarts, old histories and searches; ARGS="--finished 200000"
	$(call build-testbed,bench-workflow)
	$(TARGET)/release/bench-workflow store $(ARGS)
