# The Makefile includes this file, so paths begin at the repository's root.

##@ Faults

testbed-check: image ## start that cluster, split it, run all procedures of the manual on it, and remove it
	scripts/testbed.sh up 5
	testbed/faults/split/run.sh && testbed/suites/manual/procedures/run.sh; status=$$?; scripts/testbed.sh down; exit $$status

chaos: ## inject faults into the testbed under load, and check what clients saw; ARGS="--seed 7 --minutes 15 --only kill"
	cargo rustc --release --locked -p chaos -- -C target-feature=+crt-static
	$(TARGET)/release/chaos $(ARGS)
	@# Transactions follow on a cluster of their own, unless the arguments ask for something that only the testbed has.
	$(if $(filter --load% --check% --links --healthy --ignore% %-disk cut %=cut,$(ARGS)),,$(MAKE) kafka-chaos)

cut-links: image ## cut each link among three cores and two edges in turn under load; show the longest wait and the reported problem
	scripts/testbed.sh up 3
	$(MAKE) chaos ARGS="--links $(ARGS)"; status=$$?; scripts/testbed.sh down; exit $$status

stays-healthy: image ## run three cores and two edges under load without faults, and fail on any problem; ARGS="--minutes 15"
	scripts/testbed.sh up 3
	$(MAKE) chaos ARGS="--healthy $(ARGS)"; status=$$?; scripts/testbed.sh down; exit $$status

kafka-chaos: ## run only the last workload of `chaos`, transactions of Kafka's clients, which needs no testbed; ARGS="--seed 7 --minutes 15"
	scripts/setup-tests.sh
	cargo build --release --locked -p tiebeam-cli
	target/tools/kafka-clients/bin/python testbed/suites/kafka/kafka-faults.py $(TARGET)/release/tiebeam $(ARGS)

endless-workflow: ## send 100,000 signals to a workflow that continues as new 1,000 times, and kill its core ten times
	ENDLESS_WORKFLOW_FULL=1 cargo test --locked -p tiebeam --features node --test it endless_workflow::

histories: ## inject faults into the key store, and check that it is linearizable; ARGS="--minutes 60"
	$(call build-testbed,histories)
	$(TARGET)/release/histories $(ARGS)

rolling: ## restart five nodes one after the other under load; ARGS="--deaths 50": show how soon all know of a death
	$(call build-testbed,rolling)
	$(TARGET)/release/rolling $(ARGS)

workflow-kills: ## kill the owner of running workflows 20 times; show pauses, losses and repeated effects; ARGS="--count 5"
	$(call build-testbed,bench-workflow)
	$(TARGET)/release/bench-workflow kills $(ARGS)

python-flights: program ## send all flights through actors and sagas in Python, under kills and an update; exact totals; ARGS="--flights 10000"
	testbed/faults/python/python-flights.py $(PROGRAM) $(ARGS)

service-faults: ## call deployments in a testbed while they are updated, nodes are killed and the network is split
	cargo build --release --locked -p tiebeam-cli
	testbed/suites/services/service-faults.py --bin $(TARGET)/release/tiebeam $(ARGS)

route-faults: ## route a topic to a webhook that fails while cores are killed; ARGS="--records 20000 --kills 10"
	cargo build --release --locked -p tiebeam-cli
	testbed/suites/topics/route-faults.py $(TARGET)/release/tiebeam $(ARGS)

queue-faults: ## let 50 workers take jobs while workers and nodes are killed; each job takes effect or is a dead letter
	cargo build --release --locked -p tiebeam-cli
	testbed/suites/topics/queue-faults.py $(TARGET)/release/tiebeam $(ARGS)

zone-failures: ## kill each zone of six cores in three zones in turn; how soon keys, topics and workflows serve again
	cargo build --release --locked -p tiebeam-cli
	testbed/suites/cluster/zone-failures.py --bin $(TARGET)/release/tiebeam $(ARGS)

grow-and-shrink: ## grow one core to three and six, and shrink to three, under load and killing the controller; balance and waits
	cargo build --release --locked -p tiebeam-cli
	testbed/suites/cluster/grow-and-shrink.py --bin $(TARGET)/release/tiebeam $(ARGS)

events-after-chaos: ## kill, pause and cut off nodes, run chaos mode, restart all, and find each fault among the events; needs root
	cargo build --release --locked -p tiebeam-cli
	testbed/suites/monitoring/events-after-chaos.py $(TARGET)/release/tiebeam
