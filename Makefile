# `make` prints the targets.

DATA ?= data
PREFIX ?= /usr/local
# RELEASE=1 chooses the optimized profile for the targets that use the quick one.
# Two parts of the tests are about the optimized program, and so imply it.
RELEASE ?= $(if $(filter package% Probes,$(PART)),1)
export PREFIX DESTDIR RELEASE
PROGRAMS = .build/$(if $(filter 1,$(RELEASE)),release,quick)
TEST = scripts/setup build test && .venv/bin/python Tests/run.py $(if $(ONLY),--only "$(ONLY)") $(if $(SEED),--seed $(SEED))

.DEFAULT_GOAL := help
.PHONY: help run cluster varve optimized volume install uninstall docs release test test-all test-long soak crash-test test-sanitize ci-cache lint format fuzz bench bench-all bench-backup bench-canal bench-catalogue bench-cluster bench-console bench-erasure bench-files bench-kafka bench-log bench-net bench-projections bench-sync bench-tables bench-volume build-times console-pictures coverage schemas clean

help: ## print the targets
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' Makefile | expand -t 20

run: varve ## build varve and start a node on DATA (default data), with every service that needs no other server
	@PATH="$(CURDIR)/bin:$$PATH" ops/varve-demo $(DATA)

cluster: varve ## start a cluster of three nodes on 127.0.0.1 to 127.0.0.3, with nginx, a mount, and data in DATA-cluster
	@scripts/setup run-cluster
	@scripts/run-cluster bin/varve $(DATA)-cluster

varve: ## build bin/varve quickly; RELEASE=1 optimizes it, here and for run, cluster and test
	@scripts/setup build
	@VARVE_TARGETS=varve scripts/build
	@mkdir -p bin && ln -sf ../$(PROGRAMS)/varve bin/varve

optimized:
	@$(MAKE) --no-print-directory varve RELEASE=1

volume: optimized ## build bin/varve-volume, a volume server that can be started by its path alone
	ln -sf ../.build/release/varve bin/varve-volume

install: optimized ## install the optimized varve, its manual pages, completions and .proto files in PREFIX (default /usr/local)
	@ops/install "$(CURDIR)/.build/release/varve"

uninstall: ## remove what `make install` installed
	@ops/install --remove

docs: ## build the documentation as a site; open site/index.html
	@scripts/setup site
	@.peers/mkdocs/bin/mkdocs build

release: export override DEBUG_INFO := 1
release: docs $(if $(BUILT_PROGRAMS),,optimized) ## make the packages and other files of a release in dist; BUILT_PROGRAMS=FOLDER takes varve from there
	@scripts/setup dist
	@rm -rf dist
	@scripts/package $(or $(BUILT_PROGRAMS),.build/release)/varve site dist

test: ## run the basic tests; PART=EventLogTests or PART=kafka runs all tests of a folder, and ONLY=word some of them
	@$(TEST) $(PART)

test-all test-long soak: export override RELEASE := 1

test-all: ## run the tests of all parts once, on the optimized build
	@$(TEST) --all $(PART)

test-long: ## the same with more rounds, a new seed, whole foreign suites and every MySQL release
	@$(TEST) --long $(PART)

soak: optimized ## run all gateways of a cluster under load and faults for SOAK_SECONDS (default 7200), and check that nothing grows
	@$(TEST) --install soak
	@.venv/bin/pytest Tests/System/soak/test_soak.py --long --capture=no --seconds $(or $(SOAK_SECONDS),7200)

crash-test: ## test the log and the projection engine with thousands of simulated and real crashes
	@$(TEST) --install --long Probes
	@scripts/crash-test

test-sanitize: ## run the Swift tests and some system tests under AddressSanitizer, then ThreadSanitizer
	@$(TEST) --sanitize address $(or $(PART),Swift admin sync volume)
	@$(TEST) --sanitize thread $(or $(PART),Swift admin sync volume)

ci-cache: ## fill the cache of .ci/run: install and compile all that it needs, and run no test
	@.ci/in-cache sh -c 'scripts/setup lint && VARVE_TARGETS=protoc-gen-varve scripts/build && /usr/bin/python3 Tests/run.py --all --build'

lint: ## check formatting, source rules, scripts and generated code
	@scripts/setup build lint
	@scripts/lint

format: ## format the Swift and Python files
	@scripts/setup format
	swift format --in-place --recursive --parallel Package.swift Sources Tests Benchmarks/Sources
	.venv/bin/ruff format

fuzz: ## fuzz every target for FUZZ_SECONDS (default 600), or TARGET=name only
	@scripts/setup build
	@scripts/fuzz --seconds $(or $(FUZZ_SECONDS),600) $(TARGET)

bench: ## measure the main workloads against their peers and write docs/operating/performance.md; needs root and KAFKA_HOME
	@scripts/bench performance $(ARGUMENTS)

bench-all: ## run the benchmarks of all components, shortened
	@scripts/bench

bench-erasure: ## measure erasure coding; ARGUMENTS='--dir DISK volume' selects a disk and a part
	@scripts/bench bench-erasure $(ARGUMENTS)

bench-backup: ## measure points beside cp, and shipping to S3; ARGUMENTS='points --gigabytes 1' selects a part and shortens it
	@scripts/bench bench-backup $(ARGUMENTS)

bench-canal: ## measure change data capture beside mysqlbinlog and Debezium
	@scripts/bench bench-canal $(ARGUMENTS)

bench-catalogue: ## measure Bangumi's API beside nginx, MySQL and a Python server; ARGUMENTS='--short write' selects a row
	@scripts/bench bench-catalogue $(ARGUMENTS)

bench-cluster: ## measure failover and durable writes of three nodes beside one; ARGUMENTS='--faults 3' shortens it
	@scripts/bench bench-cluster $(ARGUMENTS)

bench-console: ## measure the console in a browser; ARGUMENTS='--topics 1000 --seconds 5' shortens it
	@scripts/bench bench-console $(ARGUMENTS)

bench-files: ## measure a mounted file system beside ext4, libfuse and its peers; ARGUMENTS='--short write' selects a row
	@scripts/bench bench-files $(ARGUMENTS)

bench-kafka: ## measure the Kafka port beside the Apache Kafka in KAFKA_HOME, or else beside the log itself and another broker
	@scripts/bench bench-kafka $(ARGUMENTS)

bench-log: ## measure the event log; ARGUMENTS='--dir DISK durable' selects a disk and a part
	@scripts/bench bench-log $(ARGUMENTS)

bench-net: ## measure the servers beside nginx; ARGUMENTS='http1-1k-file' selects a row
	@scripts/bench bench-net $(ARGUMENTS)

bench-projections: ## measure the projection engine; ARGUMENTS='--dir DISK rebuild' selects a disk and a part
	@scripts/bench bench-projections $(ARGUMENTS)

bench-sync: ## measure the sync server
	@scripts/bench bench-sync $(ARGUMENTS)

bench-tables: ## measure a declared projection beside C, Python and Datasette; ARGUMENTS='--events 100000' shortens it
	@scripts/bench bench-tables $(ARGUMENTS)

bench-volume: ## measure the volume server beside SeaweedFS's; ARGUMENTS='read-1k --connections 64' selects a row
	@scripts/bench bench-volume $(ARGUMENTS)

build-times: ## measure the compiler's CPU time for each module, in a cold build; RELEASE=1 for the optimized one
	@scripts/setup build
	@scripts/build-times

console-pictures: varve ## take the pictures of the console for the documentation; ALL=FOLDER takes every page in every look
	@$(TEST) --install console
	@cd Tests && ../.venv/bin/python -m System.console.pictures $(abspath $(ALL))

coverage: ## print the line coverage of each target
	@$(TEST) --install Swift sync volume
	@scripts/coverage

schemas: ## generate Swift from Schemas/
	@scripts/setup build schemas
	@scripts/schemas

clean: ## remove build products
	rm -rf .build .build-* bin dist site Benchmarks/.build Benchmarks/.build-*
