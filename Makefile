# Tasks for developers. `verify` never writes, `fix` does. Tasks that need more than a line of cargo are in
# crates/dev/xtask or a script. The tasks of the testbed are in the files that are included at the end.
#
#   CARGO_TARGET_DIR   where cargo builds, target/ if unset
#   SCENARIOS=10000    how many random scenarios of each kind `oracle` compares with OTP
#   SEEDS=200          how many seeds `sim` and `power` run; `sim` from FROM=1 on, and SEED=n runs that one alone
#   TIME=60            seconds for each target of `fuzz`; FUZZ="net_hello .." takes these alone
#   TEST_BUILD=whole   `test` uses the build of `test-slow`, so that both need one build
#   DEMO_EXIT=1        the demo exits when it is done; status 0 only if every total is exact
#   BINDIR=DIR         where `install-demo` puts the program, cargo's ~/.cargo/bin if unset
#   BINARY=FILE        the program for `packages` and the tests with other systems, or a static one for `image` and `testbed-up`
#   WHEEL_BINARY=FILE  the program for `packages` and `wheels`, without the feature kafka-bridge
#   GB=10              gigabytes that `retention` writes and `restart` keeps
#   NODES=5            how many nodes `testbed-up` starts, 3 to 15

.DEFAULT_GOAL := help
TARGET := $(or $(CARGO_TARGET_DIR),target)
PROGRAM := $(or $(BINARY),$(TARGET)/release/tiebeam)
WHEEL_PROGRAM := $(or $(WHEEL_BINARY),$(TARGET)/release/tiebeam-for-wheel)
SCENARIOS ?= 10000
SEEDS ?= 200
FROM ?= 1
TIME ?= 60
FUZZ ?=
NODES ?= 5
GB ?= 10
BINDIR ?= $(or $(CARGO_HOME),$(HOME)/.cargo)/bin
# Everything that users of the crate `tiebeam` can enable, so that all its examples are compiled.
FEATURES := tiebeam/node,tiebeam/docker,tiebeam/protobuf,tiebeam/graph,tiebeam/onnx,tiebeam/rabbitmq,tiebeam/schemas,tiebeam/wasm
# The tests enable this feature too. With it, rustdoc reuses the dependencies that clippy has checked.
DOC_FEATURES := $(FEATURES),tracing-subscriber/default
# The packages that clippy checks: all but the exempt ones of the testbed. The fuzz targets are no member of the workspace.
UNLINTED_MANIFESTS := $(shell sed -n '/fuzz/d; /Cargo.toml$$/p' crates/dev/xtask/unlinted.txt)
LINTED := --workspace $(shell sed -snE '1,/^name = /s/^name = "(.*)"/--exclude \1/p' $(UNLINTED_MANIFESTS) </dev/null)
# Builds a program of the testbed. Naming the command too enables its features, so that the program can reuse its build.
build-testbed = cargo build --release --locked -p tiebeam-cli -p $(1) --bin $(1)

##@ Every day

demo: ## build what the demo needs, start five nodes, stream the flights, kill nodes on the way, print a table that is exact
	@scripts/demo.sh

install-demo: ## put the program of `make demo` on the PATH as `tiebeam`, which is enough for the tour
	@scripts/demo.sh --install "$(BINDIR)"

test: ## run the quick tests, which need no large library and no foreign client; some of them with ARGS=NAME
	@FEATURES=$(FEATURES) scripts/test.sh quick $(ARGS)

test-slow: ## compile the integrations, install foreign clients, and run all other tests
	@FEATURES=$(FEATURES) scripts/test.sh slow $(ARGS)

test-python: ## run the tests of the Python package on Python 3.11 and on the newest one; options of pytest in ARGS
	@FEATURES=$(FEATURES) scripts/test.sh python $(ARGS)

verify: ## check format, lints, project rules, docs, dependencies and the generated reference; writes nothing but build output
	cargo fmt --all --check
	cargo clippy $(LINTED) --all-targets --no-deps --features $(FEATURES) --locked -- -D warnings
	@# With --bin instead of -p, xtask shares its compiled dependencies with the tests.
	cargo run -q --locked --bin xtask -- tidy
	cargo run -q --locked --bin xtask -- lint
	@# The flags differ from those of `doc`, so that cargo doesn't take these pages for the whole documentation.
	RUSTDOC=$(CURDIR)/scripts/rustdoc-pages.sh RUSTDOCFLAGS="-D warnings --cfg pages_only" \
		cargo doc --features $(DOC_FEATURES) --no-deps --locked
	cargo run -q --locked --bin xtask -- surface
	cargo run -q --locked --bin xtask -- policy
	@# Without lock files, which nobody who installs a library reads, and which take a minute to resolve.
	cargo package --no-verify --allow-dirty --exclude-lockfile -q
	cargo update --workspace --locked -q --manifest-path testbed/fuzz/Cargo.toml
	@$(MAKE) --no-print-directory build-tests ARGS=
	cargo run -q --locked --bin xtask -- reference --check --program $(TARGET)/debug/tiebeam

reference: ## generate the pages of docs/reference from the code; it builds the program as the tests do
	@$(MAKE) --no-print-directory build-tests ARGS=
	cargo run -q --locked --bin xtask -- reference --program $(TARGET)/debug/tiebeam

fix: ## format, and fix what clippy can fix
	cargo clippy $(LINTED) --all-targets --no-deps --features $(FEATURES) --fix --allow-dirty --allow-staged
	cargo fmt --all

doc: ## build the documentation, warnings as errors
	RUSTDOCFLAGS="-D warnings" cargo doc --features $(DOC_FEATURES) --no-deps --locked

book: ## build the manual as a site with navigation and search in target/book; a broken link or a page outside the navigation fails
	testbed/suites/manual/setup-book.sh
	target/tools/book/bin/mkdocs build --config-file docs/book/mkdocs.yml

sim: ## run SEEDS seeds of clusters with actors, keys, topics, workflows and durable actors on virtual time, under faults, or one SEED again
	cargo build --release -q --locked -p tiebeam-sim
	$(TARGET)/release/tiebeam-sim $(if $(SEED),--seed $(SEED),--seeds $(SEEDS) --from $(FROM)) $(ARGS)

testbed-up: image ## start a cluster of NODES containers; cut it, kill nodes and heal it with scripts/partition.sh
	scripts/testbed.sh up $(NODES)

testbed-down: ## remove that cluster with all its data
	scripts/testbed.sh down

##@ Deeper checks of the code

power: ## simulate a power loss at every write of SEEDS random workloads, and check the recovery
	POWER_SEEDS=$(SEEDS) cargo test --release --locked -p tiebeam-storage --test it power -- --nocapture
	cargo test --release --locked -p tiebeam-topics power

oracle: ## run SCENARIOS random scenarios of each kind on real OTP and on Tiebeam, and compare what can be seen
	scripts/setup-tests.sh
	ORACLE_SCENARIOS=$(SCENARIOS) cargo test -p tiebeam-actor --locked --test oracle -- --nocapture

loom: ## test the lock-free types of tiebeam-actor with all interleavings of their threads
	cargo test -p tiebeam-actor --locked --test loom

sanitize: ## run the actors' tests under AddressSanitizer and ThreadSanitizer and with at most 1 GB of memory
	testbed/suites/code/sanitize.sh $(TARGET)/sanitize $(ARGS)

mutations: ## let the program make one deliberate mistake after the other, and show that a test notices each
	testbed/suites/code/mutations.py

fuzz: ## hand arbitrary bytes to every decoder, each for TIME seconds and with at most 1 GB of memory
	testbed/fuzz/fuzz.sh $(abspath $(TARGET))/fuzz $(TIME) $(FUZZ)

advisories: ## look for security advisories about the dependencies; needs the internet
	scripts/setup-lints.sh
	target/tools/lints/cargo-deny --locked check advisories

actionlint: ## check the workflows of GitHub Actions; needs micromamba
	scripts/setup-lints.sh
	test -x target/tools/actionlint/bin/actionlint || micromamba create -q -y -p $(CURDIR)/target/tools/actionlint -c conda-forge actionlint
	target/tools/actionlint/bin/actionlint -shellcheck target/tools/lints/shellcheck

##@ Images and other tasks

program: ## build the optimised program with all features
ifndef BINARY
	cargo build --release --locked -p tiebeam-cli --all-features
endif

# A wheel must not depend on OpenSSL, so its program lacks the Kafka bridge. Cargo writes it to the place of the whole program.
wheel-program:
ifndef WHEEL_BINARY
	cargo build --release --locked -p tiebeam-cli
	cp $(TARGET)/release/tiebeam $(WHEEL_PROGRAM)
endif

wheels: ## build the wheels of the Python package and of the command in target/wheels
	scripts/wheels.sh --check
	@$(MAKE) --no-print-directory wheel-program
	scripts/wheels.sh $(WHEEL_PROGRAM) $(TARGET)/wheels

PUBLISHED := $(TARGET)/profile-guided
dist: ## build what a release publishes: the `packages` of a program with link-time and profile-guided optimisation
ifdef BINARY
	@$(MAKE) --no-print-directory packages
else
	scripts/dist.sh --check
	scripts/build-published.sh $(PUBLISHED)
	@$(MAKE) --no-print-directory packages BINARY=$(PUBLISHED)/tiebeam WHEEL_BINARY=$(or $(WHEEL_BINARY),$(PUBLISHED)/tiebeam-for-wheel)
endif

packages: ## pack the `program`: archive, Debian package, wheels and checksums in target/dist, and the image; rehearse publishing the crates
	scripts/dist.sh --check
	scripts/publish.sh --rehearse $(TARGET)/crates
	@$(MAKE) --no-print-directory wheel-program
	@$(MAKE) --no-print-directory program
	scripts/dist.sh $(PROGRAM) $(WHEEL_PROGRAM) $(TARGET)/dist

# One copy of equal functions, and packed relocations (glibc 2.36 or newer). They need lld, which is Rust's default only on x86-64.
SMALL_LINK_x86_64 := -C link-arg=-Wl,--icf=all,--pack-dyn-relocs=relr
image: ## build the small container image tiebeam:latest: a static program without the demo and the Kafka bridge
ifndef BINARY
	cargo rustc --release --locked -p tiebeam-cli --no-default-features --features encryption --bin tiebeam -- \
		-C target-feature=+crt-static $(SMALL_LINK_$(shell uname -m))
endif
	scripts/image.sh $(PROGRAM)

operator-image: ## build the image of the Kubernetes operator, tiebeam-operator:latest, FROM scratch
	cargo rustc --release --locked -p tiebeam-operator -- -C target-feature=+crt-static
	scripts/image.sh $(TARGET)/release/tiebeam-operator tiebeam-operator:latest

prometheus-image: ## build the image tiebeam-prometheus:latest from Debian's package
	testbed/suites/monitoring/prometheus-image.sh

kubernetes-manifests: ## write the operator's resource definitions and its plain manifests again; needs helm
	cargo run -q --locked -p tiebeam-operator -- crds >$(TARGET)/crds.json
	mv $(TARGET)/crds.json cluster/kubernetes/chart/crds/tiebeam.json
	helm template tiebeam cluster/kubernetes/chart --namespace tiebeam >cluster/kubernetes/operator.yaml

build-tests: ## compile the tests of both tiers without running them
	@FEATURES=$(FEATURES) scripts/test.sh build $(ARGS)

help: ## list these targets
	@sed -nE 's/^##@ (.*)$$/\n\1/p; s/^([a-z-]+):.*## (.*)$$/  make \1\t\2/p' $(MAKEFILE_LIST) | expand -t 31

include testbed/suites/targets.mk testbed/faults/targets.mk testbed/bench/targets.mk

# No target with a plain name is a file.
.PHONY: $(shell sed -nE 's/^([a-z-]+):.*/\1/p' $(MAKEFILE_LIST))
