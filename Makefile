# Everything a newcomer needs. Each target makes what it lacks; scripts/develop/env.sh tells how, and why root is a special case.

# The interpreter to build the virtual environment with; by default the first that will do.
export PYTHON
# As root: the user to run PostgreSQL as.
export PGCTL_RUN_AS
PYTEST_ARGS ?=
BENCH_ARGS =
# make bench: patroni, to play the same beside it
PEER =
# make demo: NODES=5, DCS=etcd3, DETACH=1, FRESH=1
DEMO = $(if $(NODES),--nodes $(NODES)) $(if $(DCS),--dcs $(DCS)) $(if $(DETACH),--detach) $(if $(FRESH),--fresh)
# make services: more, such as SERVICES="kube-apiserver", from conda-forge
SERVICES =
# make simulate: which seeds, in which modes (all that are live, when none is named), on how many processors
SEEDS = 1000
START = 0
MODE =
JOBS = 1
# make sweep: which protocols, shapes, disturbances or single history (all, when none is named)
ONLY =
# make sweep: the file that gets the result of each history. Those that have passed according to it are not played again
RESULTS = /dev/null

# make fuzz: how many inputs for each parser
EXAMPLES = 20000

# make chaos: for how long, which order of faults, on which store; SYNC=1: synchronous, FIRST=17: from that round on
MINUTES = 30
SEED = 1
SYNC =
# make chaos, make overload: FAST=1 turns fast failover on
FAST =
FIRST = 0
# make chaos: BUSY=0.1 plays on a tenth of the busy cluster of make bench
BUSY =
# make chaos: LASTING="dcs standby" plays only these faults of tests/chaos/lasting.py, each with all its events
LASTING =

# make mutate: RULES="lead down.60", and how many seeds the simulator plays against each mutant
RULES =

# make release-check: PARTS="deb hosts"; by default those that have not passed. make hosts-test: the files of tests/hosts, such as slow-clone
PARTS =

# make dist: TARGETS="el9-amd64 ubuntu24.04-arm64"; by default each system of scripts/package/systems.txt, for both processors
TARGETS =

.PHONY: help demo demo-stop test check release-check docs docs-site simulate sweep chaos overload mutate fuzz bench services deb dist deb-test hosts-test venv clean

help:
	@echo 'make demo       a cluster to try things on, until Ctrl-C (NODES=3, DCS=sqlite|etcd3|consul, FRESH=1, DETACH=1)'
	@echo 'make demo-stop  stop a demo that was left running'
	@echo 'make check      linters, types, layers and unit tests'
	@echo 'make test       also a sample of the simulator and of a real cluster (ALL=1: what CI runs; PYTEST_ARGS="-k word")'
	@echo 'make release-check  what CI has no time for: slow tests, the package, three hosts, chaos (as root; PARTS="deb hosts")'
	@echo 'make docs       write the generated pages of docs/ again'
	@echo 'make docs-site  the manual as a searchable site, in build/site'
	@echo 'make simulate   seeded histories with faults (SEEDS=1000, START=0, MODE="pause ...", JOBS=1)'
	@echo 'make sweep      each step of a protocol with each disturbance, simulated (ONLY="failover switchover/pause ...", JOBS=1)'
	@echo 'make chaos      a real cluster on three hosts, and all that may happen to it (MINUTES=30, SEED=1, DCS=etcd3, SYNC=1, BUSY=0.1, FIRST=0)'
	@echo 'make overload   a real cluster under heavy overload, which must cause no failover and no restart (MINUTES=30, DCS=etcd3)'
	@echo 'make mutate     each rule broken in turn, and what notices (RULES="lead ...", SEEDS=2 for the simulator too)'
	@echo 'make fuzz       odd input for every parser, other than that of the tests (EXAMPLES=20000)'
	@echo 'make bench      the benchmarks (PEER=patroni: the table of README, idle and busy, beside a released Patroni)'
	@echo 'make services   PostgreSQL, etcd, Consul, ZooKeeper, HAProxy, PgBouncer, pgBackRest, Barman, Prometheus and a browser, by apt'
	@echo 'make deb        a package for hosts with this release of Debian or Ubuntu'
	@echo 'make dist       packages for Debian, Ubuntu and EL, a wheel and a source archive (TARGETS="el9-amd64 ubuntu24.04-arm64")'
	@echo 'make deb-test   try the package of make deb under a systemd of its own (as root, some minutes)'
	@echo 'make hosts-test three bare Debians become a cluster by that package, and lose their power (as root; PARTS="faults ...", IP="4 6")'
	@echo 'make clean      remove what was built here'

demo:
	@scripts/demo.sh $(DEMO)

demo-stop:
	@scripts/demo.sh stop

# Without bytecode each process that a test starts would compile pgctl again.
PYTEST = PATH="$(CURDIR)/.venv/bin:$$PATH" PYTHONDONTWRITEBYTECODE= python -m pytest -q
IS_ROOT = $(filter 0,$(shell id -u))

# run.sh becomes another user, so the tests that need root run before it.
test: venv
	@$(if $(and $(ALL),$(IS_ROOT)),$(PYTEST) -m root $$(grep -rl "mark.root" tests/unit))
	@scripts/run.sh python -m pytest -n auto --dist loadgroup $(if $(ALL),--all) $(PYTEST_ARGS)

# ruff, mypy and import-linter are tests too (tests/checks).
check: venv
	@$(PYTEST) -n auto -m "not pg and not browser" tests/checks tests/unit $(PYTEST_ARGS)

release-check:
	@python3 scripts/package/release_check.py $(PARTS)

docs: venv
	@$(PYTEST) tests/docs --rewrite

docs-site:
	@scripts/develop/site.sh

simulate: venv
	@.venv/bin/python -m tests.sim.simulate $(START) $(SEEDS) $(MODE) --jobs $(JOBS)

# The protocols of two sites have a sweep of their own, and names that begin with "site-". Both are played, whatever the first finds.
sweep: venv
	@$(if $(ONLY),$(if $(filter site-%,$(ONLY)),,:)) .venv/bin/python -m tests.sim.sweep_pairs $(filter site-%,$(ONLY)) --jobs $(JOBS) --results $(RESULTS); pairs=$$?; \
	$(if $(ONLY),$(if $(filter-out site-%,$(ONLY)),,:)) .venv/bin/python -m tests.sim.sweep $(filter-out site-%,$(ONLY)) --jobs $(JOBS) --results $(RESULTS) && exit $$pairs

# The slow disk of a busy cluster is a small C library.
NEED_CC = (. scripts/lib.sh; command -v cc >/dev/null || install_packages gcc libc6-dev)

chaos:
	@$(if $(BUSY),$(NEED_CC) &&) scripts/run.sh python -m tests.chaos --minutes $(MINUTES) --seed $(SEED) --first $(FIRST) $(if $(DCS),--dcs $(DCS)) $(if $(SYNC),--sync) $(if $(BUSY),--busy $(BUSY)) $(addprefix --lasting ,$(LASTING)) $(if $(FAST),--fast-failover)

overload:
	@scripts/run.sh python -m tests.e2e.overload --minutes $(MINUTES) $(if $(DCS),--dcs $(DCS)) $(if $(FAST),--fast-failover)

mutate: venv
	@.venv/bin/python -m tests.mutants.mutate --start $(START) --seeds $(if $(filter command line,$(origin SEEDS)),$(SEEDS),0) $(RULES)

fuzz: venv
	@PGCTL_EXAMPLES=$(EXAMPLES) .venv/bin/python -m pytest -q -n 0 --timeout 0 tests/properties/test_property_parsers.py tests/properties/test_property_codec.py $(PYTEST_ARGS)

bench:
	@$(if $(PEER),$(NEED_CC) && PGCTL_PATRONI=$$(scripts/develop/peer.sh) && export PGCTL_PATRONI &&) scripts/run.sh python -m bench$(if $(PEER),.peer) $(BENCH_ARGS)
	@$(if $(PEER)$(BENCH_ARGS),,if [ "$$(id -u)" = 0 ]; then IP=4 scripts/hosts/hosts-test.sh cost downtime; else echo 'idle and lost hosts were not measured: that needs root'; fi)

services:
	@scripts/develop/packages.sh $(SERVICES)

deb:
	@scripts/deb.sh

dist:
	@scripts/package/dist.sh $(TARGETS)

deb-test:
	@scripts/hosts/deb-test.sh

hosts-test:
	@scripts/hosts/hosts-test.sh $(PARTS)

venv:
	@scripts/develop/env.sh >/dev/null

clean:
	@scripts/develop/clean.sh
