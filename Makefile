# `make run` and `make test` work on a fresh machine. `make help` lists the other targets.

CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/sternpost
# All clones share one target directory, and all target directories share the compiled RocksDB.
export CARGO_TARGET_DIR ?= $(CACHE)/target
export STERNPOST_LIBRARIES ?= $(CACHE)/libraries
# Features for tests, such as failpoints. All development builds use them, so that each crate
# is built only once.
export TESTING := --features sternpost-server/testing
BIN := $(CARGO_TARGET_DIR)/debug/sternpost
OPTIMISED := $(CARGO_TARGET_DIR)/release/sternpost
RELEASE := $(CARGO_TARGET_DIR)/dist/sternpost
SHIPPED := $(CARGO_TARGET_DIR)/shipped
REFERENCE := conformance/reference
TOOLS := PATH="$(CURDIR)/$(REFERENCE)/bin:$$PATH"
DATA ?= default.etcd
FLAGS ?=
BENCH ?=
CLUSTER ?= default.cluster
TESTS ?=
SEED ?= 1
SCALE ?= 1

.PHONY: help run cluster test test-rest check lint fix build deps release dist deb image reference conformance browser mutants planted sim fuzz bench instructions
.PHONY: chart smoke shipped arm64 deny advisories workflows etcdctl optimised measure platforms

define HELP
make run           build, then run a server on 127.0.0.1:2379 with data in ./$(DATA) (FLAGS="--name a ..." adds flags)
make test          build, and run the crates' tests and some of each black-box group (TESTS=watchers:: selects among all tests)
make check         check format, lints and docs, and run unit and golden tests
make fix           format the code and apply automatic fixes of lints
make optimised     build an optimised server on all cores, as cargo install does: $(OPTIMISED)
make dist          pack the release binary for Linux, with a checksum

Trying it out:
  make cluster       build, then start the members of docker-compose.yml on 127.0.0.1 with data in ./$(CLUSTER)
  make etcdctl       build the original etcdctl in $(REFERENCE)/bin

More tests:
  make test-rest     run the quick black-box tests that make test leaves out
  make conformance   run the release test, as root; continues where it stopped (PARTS=weather, BINARY=FILE, SCALE=4)
  make smoke         run the commands of the README against the development build
  make browser       test the console in Chromium (SCREENSHOTS=docs/console renews the pictures)
  make platforms     test on real systemd, Docker and Kubernetes, as root (PARTS=chart selects; BINARY=FILE compiles no Rust)
  make arm64         cross-compile for arm64, and test it under qemu-user

Searching for bugs:
  make sim           simulate a cluster with one seed and print every event (SEED=17)
  make fuzz          fuzz the parsers, SECS=120 for each; MERGE=1 adds new inputs to the corpora
  make mutants       change the code in many small ways and check that the unit tests detect it (SHARD=7/50 for another part)
  make planted       plant known bugs one by one, and check that the named tests detect them (takes hours)

Static checks:
  make lint          check format, lints and docs
  make deny          check the licences and sources of the dependencies
  make advisories    check the dependencies for known vulnerabilities (needs the internet)
  make workflows     lint the GitHub workflows

Performance:
  make bench         compare the performance with etcd and update docs/reference/benchmarks.md (BENCH="--only put-1 ..." selects sections)
  make measure       run the same benchmarks on the server of make optimised, and only print the results
  make instructions  update bench/instructions.tsv, the expected CPU instructions of six kinds of requests

Releasing:
  make release       build the release binary, optimised by a profile (PGO=0 is quicker): $(RELEASE)
  make shipped       pack the release binary, and run the commands of the README against the packed one
  make deb           make a Debian package that replaces etcd-server
  make image         build a container image with etcd, etcdutl and the original etcdctl (ARCHIVE=FILE takes its binary)
  make chart         pack the Helm chart, with the version and image tag of this commit

Steps of other targets:
  make deps          check for Rust, a C++ compiler and libclang, and compile RocksDB
  make build         build the development server and all tests
  make reference     build etcd and its tools, which the tests compare with
endef

help:
	@: $(info $(HELP))

deps:
	@scripts/deps.sh
	@$(huge_pages) scripts/libraries.sh

# The compilers run faster with huge pages. The server reads the same variables, so they are not
# exported.
huge_pages := GLIBC_TUNABLES=glibc.malloc.hugetlb=1 MALLOC_CONF=thp:always

build: deps
	$(huge_pages) cargo build --locked --workspace --all-targets $(TESTING)

serve := $(huge_pages) cargo build --locked -p sternpost-server $(TESTING)

run: deps
	$(serve)
	exec $(BIN) --data-dir $(DATA) $(FLAGS)

optimised: deps
	$(huge_pages) cargo build --locked --release -p sternpost-server

release: deps
	scripts/release.sh

dist: release
	scripts/dist.sh $(RELEASE) .

deb: release
	scripts/deb.sh $(RELEASE) .

IMAGE ?= sternpost
image:
	scripts/image.sh $(IMAGE) $(ARCHIVE)

chart:
	@scripts/conda.sh kubernetes-helm=4.2 helm
	$(TOOLS) helm package deploy/chart --version "$$(scripts/version.sh)" --app-version "$$(scripts/version.sh image)"

smoke: etcdctl deps
	$(serve)
	scripts/smoke.sh $(BIN)

shipped: reference release
	scripts/shipped.sh $(RELEASE) $(SHIPPED)
	scripts/smoke.sh $(SHIPPED)/bin/sternpost

platforms:
	@conformance/platforms/run --check
	$(if $(BINARY),,$(MAKE) deps && $(serve))
	conformance/platforms/run $(or $(BINARY),$(BIN)) $(PARTS)

arm64: etcdctl deps
	$(serve)
	scripts/arm64.sh $(BIN)

deny: CHECKS := licenses bans sources
advisories: CHECKS := advisories
deny advisories:
	@scripts/conda.sh cargo-deny=0.19 cargo-deny
	$(TOOLS) cargo deny --locked check $(CHECKS)

workflows:
	@scripts/conda.sh actionlint=1.7.12 actionlint
	$(TOOLS) actionlint .github/workflows/*.yml

cluster: deps
	$(serve)
	cargo run --locked -q -p sternpost-conformance --bin local-cluster -- docker-compose.yml $(CLUSTER)

etcdctl:
	@scripts/deps.sh go
	cd $(REFERENCE) && go build -o bin/ go.etcd.io/etcd/etcdctl/v3

reference:
	@scripts/deps.sh test
	@scripts/prometheus.sh
	@scripts/conda.sh seaweedfs=4.18 weed
	@scripts/conda.sh kubernetes-helm=4.2 helm
	cd $(REFERENCE) && go build -o bin/ tool

test:
	scripts/test.sh $(TESTS)

test-rest:
	scripts/test.sh --rest

lint: deps
	cargo fmt --all --check
	scripts/lint.sh
	scripts/lint-js.sh
	cargo clippy --locked --workspace --all-targets $(TESTING) -- -D warnings
	cargo clippy --locked --workspace $(TESTING) --test ecosystem -- -D warnings
# Without the test features, as in the release.
	cargo clippy --locked -p sternpost-server -- -D warnings
	RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps --quiet

check: lint
	scripts/nextest.sh --lib --bins --test golden --test project
	cargo test --locked --workspace $(TESTING) --doc --quiet

fix:
	cargo clippy --fix --allow-dirty --allow-staged --workspace --all-targets
	cargo fmt --all

browser: reference deps
	$(serve)
	scripts/deps.sh browser
	cd conformance/clients/browser && npm ci --silent && STERNPOST_BIN=$(BIN) SCREENSHOTS=$(abspath $(SCREENSHOTS)) npm test

conformance: reference build $(if $(BINARY),,optimised)
	@python3 -Bu conformance/release --binary $(or $(BINARY),$(OPTIMISED)) --scale $(SCALE) --tests '$(TESTS)' $(PARTS)

mutants: deps
	scripts/mutants.sh

planted: deps reference
	scripts/planted.sh

sim: deps
	STERNPOST_SEEDS=$(SEED) STERNPOST_TRACE=1 cargo test --locked -q -p sternpost-raft --test sim -- --nocapture --exact seeds_keep_every_promise

fuzz: deps
	scripts/fuzz.sh

# The benchmark contains the null server, which is a floor only if it is optimised like the real one.
bench: release reference
	scripts/kubernetes.sh
	STERNPOST_BIN=$(RELEASE) cargo run --locked --profile dist -p sternpost-bench -- --out docs/reference/benchmarks.md $(BENCH)

measure: reference optimised
	scripts/kubernetes.sh
	STERNPOST_BIN=$(OPTIMISED) cargo run --locked --release -p sternpost-bench -- $(BENCH)

instructions: build
	UPDATE=1 cargo test --locked -q --workspace $(TESTING) --test limits instructions:: -- --nocapture
