# All targets set up what they need. `make help` lists them.
SHELL := /bin/bash
.DEFAULT_GOAL := help

CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/muster
# Compiled code is kept for each state of its sources: numba does not notice that a function changed which another file calls.
COMPILED := numba/$(shell cat simulator/kernel/*.py simulator/kernel/*/*.py | cksum | cut -d ' ' -f 1)
export NUMBA_CACHE_DIR ?= $(shell mkdir -p $(CACHE)/$(COMPILED) 2>/dev/null && test -w $(CACHE)/$(COMPILED) && echo $(CACHE)/$(COMPILED) || echo $(CURDIR)/build/$(COMPILED))
# numba files compiled code under its source's folder; these links let all checkouts of the same sources share it.
$(foreach path,kernel kernel/quick,$(shell name=$(notdir $(path)) && mkdir -p $(NUMBA_CACHE_DIR)/$$name && cd $(NUMBA_CACHE_DIR) && link=$${name}_$$(printf %s $(CURDIR)/simulator/$(path) | sha1sum | cut -c -40) && { test -e $$link || ln -s $$name $$link; }))
export PYTHONHASHSEED ?= random
# Programs keep their compiled modules, also where the machine's settings forbid it: without them each start takes seconds.
export PYTHONDONTWRITEBYTECODE :=
PYTHON ?= $(shell for p in python3.13 python3.12 python3.11 python3; do command -v $$p >/dev/null && $$p -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && command -v $$p && break; done)
VENV := .venv
BIN := $(VENV)/bin
STAMP := $(VENV)/.installed
# A shim that exists but does not run (pyenv, asdf) counts as absent.
# The stand-in for the driver library is C: where no compiler is, one comes as a Python package.
LOCKS := requirements/dev.txt $(shell command -v gcc cc clang >/dev/null 2>&1 || echo requirements/compiler.txt)
UV := $(shell uv --version >/dev/null 2>&1 && command -v uv)

.PHONY: help setup demo test test-fast test-assumptions test-next nightly lint modules kernels parts fmt types arch bench bench-openb bench-gangs bench-time bench-core bench-stock bench-driver bench-live bench-full bench-gateway gateway-demo test-live test-install test-console ai-evidence cluster cluster-demo cluster-down mutation lock protos former-names images manifests clean
.PHONY: stage-types stage-computing stage-waiting stage-installation stage-testbed

help: ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sort | awk -F ':.*## ' '{printf "  %-17s %s\n", $$1, $$2}'

setup: $(STAMP) ## make the environment in .venv from the hashed lock file

$(STAMP): $(LOCKS) pyproject.toml
	@test -n "$(PYTHON)" || { echo "Python 3.11 or newer is needed; install it or set PYTHON=/path/to/python"; exit 1; }
	@if test -n "$(UV)"; then \
	  { test -x $(BIN)/python || "$(UV)" venv --quiet --python "$(PYTHON)" $(VENV); } && \
	  "$(UV)" pip sync --quiet --python $(BIN)/python --require-hashes $(LOCKS) && \
	  "$(UV)" pip install --quiet --python $(BIN)/python --no-deps --no-build-isolation -e . ; \
	else \
	  { $(BIN)/python -m pip --version >/dev/null 2>&1 || "$(PYTHON)" -m venv --clear $(VENV); } && \
	  grep -A200 '^uv==' requirements/dev.txt | awk 'NR == 1 || /^    --hash/ {print; next} {exit}' > $(VENV)/uv.txt && \
	  $(BIN)/python -m pip install --quiet --disable-pip-version-check --require-hashes -r $(VENV)/uv.txt && \
	  $(BIN)/uv pip install --quiet --python $(BIN)/python --require-hashes $(addprefix -r ,$(LOCKS)) && \
	  $(BIN)/uv pip install --quiet --python $(BIN)/python --no-deps --no-build-isolation -e . ; \
	fi
	@touch $@

demo: $(STAMP) ## a gang on exact devices, a refusal explained, then three policies compared; writes build/demo
	$(BIN)/python -m tests.demo
	$(BIN)/muster-sim demo --out build/demo

test: $(STAMP) ## everything that CI runs; the end of each stage lists what was skipped, and why
	$(MAKE) -j 2 lint modules kernels parts
	$(MAKE) -j 3 stage-computing stage-waiting stage-installation stage-testbed

EVERY_TEST := scheduler simulator dra_driver muster_gateway tests
INSTALLATION := $(BIN)/python -m pytest -q -rs -s -m installation tests/installation tests/installation_on_nodes
# A stage that runs beside others prints its output in one piece, when it ends.
aside = mkdir -p build; $(1) >build/$@.log 2>&1; code=$$?; printf '\n== $@: %d s\n' $$SECONDS; cat build/$@.log; exit $$code

# What only computes takes the processor time that the other stages leave while they wait.
stage-types: $(STAMP)
	@$(call aside,nice $(BIN)/mypy)

stage-computing: stage-types
	@$(call aside,nice $(BIN)/python -m pytest -n 2 --dist worksteal -q -rs --timeout 1800 -m computing tests)

# Half of their time these tests wait for sockets, timers and programs: more workers than cores keep two cores busy.
stage-waiting: $(STAMP)
	$(BIN)/python -m pytest -n 4 --dist worksteal -q -rs -m "not computing and not testbed and not installation" $(EVERY_TEST)

stage-installation: $(STAMP)
	@$(call aside,$(INSTALLATION))

# Real clusters have leases and time limits of their own: only what gives way to them runs beside them.
stage-testbed: stage-waiting stage-installation
	$(BIN)/python -m pytest -n 3 --dist loadgroup -q -rs -m "testbed and not installation" tests

test-assumptions: $(STAMP) ## what Muster assumes of Kubernetes, on the newest version and on the floor
	$(BIN)/python -m pytest -n 2 --dist loadgroup -q tests/testbed/assumptions tests/testbed/test_controllers.py

test-next: $(STAMP) ## the assumptions on the next Kubernetes too, which is built first (10 to 20 minutes)
	MUSTER_NEXT=1 $(BIN)/python -m tests.testbed build
	MUSTER_NEXT=1 $(BIN)/python -m pytest -n 2 --dist loadgroup -q tests/testbed/assumptions

nightly: $(STAMP) ## new random examples for every property (hours), all end-to-end tests, all kills
	HYPOTHESIS_PROFILE=nightly $(BIN)/python -m pytest -n 2 --dist worksteal -q -m "not testbed" --timeout 7200 tests
	$(MAKE) test-live test-install

test-live: $(STAMP) ## the end-to-end tests alone, on the newest Kubernetes and the oldest, and with each branch of the GPU driver
	MUSTER_TESTBED_REQUIRED=1 MUSTER_FLOOR=1 MUSTER_ROUNDS=200 MUSTER_KILLS=all $(BIN)/python -m pytest -n 2 --dist loadgroup -q tests/live tests/driver/publish/test_first_fit_live.py tests/driver/on_nodes/test_limits.py tests/driver/on_nodes/test_every_branch.py

test-install: $(STAMP) ## images, chart and first gang on real kubelets, then upgrade, rollback and uninstall; needs buildah and mmdebstrap
	$(INSTALLATION)

test-console: $(STAMP) ## the console in a real Chromium (on PATH, or MUSTER_CHROMIUM); writes pictures of it into build/console
	$(BIN)/python -m pytest -q -rs tests/console

ai-evidence: $(STAMP) ## self-test evidence for CNCF's AI conformance; CHECKLIST=FILE is their list for a Kubernetes version
	$(BIN)/python -m tests.evidence $(CHECKLIST)

test-fast: $(STAMP) ## the quick tests
	$(BIN)/python -m pytest -n 2 --dist worksteal -q -m "not slow and not testbed" $(EVERY_TEST)

cluster: $(STAMP) ## a real Kubernetes cluster on this machine, left running; UP="--nodes 0 --fleet fleet_500" changes it
	$(BIN)/python -m tests.testbed up $(UP)

cluster-demo: $(STAMP) ## the demo on a real cluster: kubelets, containers, JobSet; needs root
	$(BIN)/python -m tests.demo.cluster

gateway-demo: $(STAMP) ## the gateway's side with a real Envoy: identity, refusals, the way of a request in the log
	$(BIN)/python -m tests.demo.gateway

cluster-down: $(STAMP) ## end it
	$(BIN)/python -m tests.testbed down --all

lint: $(STAMP) ## style
	$(BIN)/ruff check scheduler simulator dra_driver muster_gateway tests
	$(BIN)/ruff format --check scheduler simulator dra_driver muster_gateway tests

modules: $(STAMP) # compiled once here, each worker finds them
	@$(BIN)/python -m pytest --collect-only -qq tests >/dev/null 2>&1 || true

kernels: $(STAMP) # compiled once here; workers that all did it at once would come near the time limits of their tests
	@$(BIN)/python -m pytest -qq tests/simulator/test_compiled.py -k "in_pieces or (quick and kueue)" >/dev/null 2>&1 || true

parts: $(STAMP) # of the testbed: a test that had to build them would exceed its time limit; where they can't be built, tests say so
	@$(BIN)/python -m tests.testbed build || true

fmt: $(STAMP) ## format and mend what can be mended
	$(BIN)/ruff check --fix scheduler simulator dra_driver muster_gateway tests
	$(BIN)/ruff format scheduler simulator dra_driver muster_gateway tests

types: $(STAMP) ## strict types
	$(BIN)/mypy

arch: $(STAMP) ## import contracts
	$(BIN)/lint-imports --no-cache

bench: bench-openb bench-gangs bench-time bench-core bench-stock bench-driver bench-live bench-full bench-gateway ## all benchmarks

bench-openb: $(STAMP) ## the published packing experiment and our policy beside it; writes build/bench/openb.json
	$(BIN)/python -m tests.bench openb --check

bench-gangs: $(STAMP) ## waits of gangs on public traces under three policies; writes build/bench/gangs.json
	$(BIN)/python -m tests.bench gangs --check

bench-time: $(STAMP) ## answers about capacity, and waits beside those of other schedulers; writes build/bench/time.json
	$(BIN)/python -m tests.bench time --check

bench-core: $(STAMP) ## speed and memory of the core; writes build/bench/core.json
	$(BIN)/python -m tests.bench core --check

bench-live: $(STAMP) ## Muster beside stock kube-scheduler, on real control planes; writes build/bench/live.json
	$(BIN)/python -m tests.bench live --check

bench-full: $(STAMP) ## start and memory of the scheduler among 150,000 pods; writes build/bench/full.json
	$(BIN)/python -m tests.bench full --check

bench-stock: $(STAMP) ## stock kube-scheduler's own DRA throughput on simulated nodes; writes build/bench/stock.json
	$(BIN)/python -m tests.bench stock --check

bench-driver: $(STAMP) ## prepares, publishing and memory of the DRA driver, first fit on its slices; writes build/bench/driver.json
	$(BIN)/python -m tests.bench driver --check

bench-gateway: $(STAMP) ## the gateway's hooks behind a real Envoy; writes build/bench/gateway.json
	$(BIN)/python -m tests.bench gateway --check

mutation: $(STAMP) ## mutation tests of the core (hours)
	$(BIN)/mutmut run

# Without the extra "dask": the tests go without a Dask cluster.
lock: $(STAMP) ## resolve the lock files anew
	for name in sim scheduler driver gateway dev compiler build protos; do \
	  case $$name in \
	    dev) extras="--extra sim --extra scheduler --extra tracing --extra kubectl --extra driver --extra gateway \
	      --group dev pyproject.toml";; \
	    compiler|build|protos) extras="--group pyproject.toml:$$name";; \
	    driver) extras="--extra driver --no-emit-package numpy pyproject.toml";; \
	    gateway) extras="--extra gateway --extra tracing --no-emit-package numpy pyproject.toml";; \
	    scheduler) extras="--extra scheduler --extra tracing pyproject.toml";; \
	    *) extras="--extra $$name pyproject.toml";; \
	  esac; \
	  $(or $(UV),$(BIN)/uv) pip compile --quiet --universal --python-version 3.11 --generate-hashes --no-header --no-annotate \
	    $$extras -o requirements/$$name.txt || exit 1; done

# The compiler needs an old protobuf and Python 3.11 or 3.12, so it runs in an environment of its own.
protos: $(STAMP) ## generate the Python code of the files in proto/
	$(or $(UV),$(BIN)/uv) run --quiet --isolated --no-project --python '>=3.11,<3.13' --with-requirements requirements/protos.txt \
	  python -m dra_driver.protocols.generate

former-names: $(STAMP) ## after moving modules or names: update the table of former names in scheduler/compat
	$(BIN)/python -m tests.released.former_rows

images: ## the images of scheduler, driver and simulator; deploy/images.sh --help has the options
	deploy/images.sh $(IMAGES)

manifests: $(STAMP) ## deploy/driver, deploy/scheduler and the schema of the chart's values, all from the chart; needs helm
	$(BIN)/python -m tests.chart.manifests

clean: ## remove everything that was built
	rm -rf build $(VENV) mutants
