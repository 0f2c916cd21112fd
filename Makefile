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
BASE ?= main
# A shim that exists but does not run (pyenv, asdf) counts as absent.
# The stand-in for the driver library is C: where no compiler is, one comes as a Python package.
LOCKS := requirements/dev.txt $(shell command -v gcc cc clang >/dev/null 2>&1 || echo requirements/compiler.txt)
UV := $(shell uv --version >/dev/null 2>&1 && command -v uv)

.PHONY: help setup demo check test test-ci test-all test-cluster durations test-fast test-assumptions test-next nightly lint modules kernels parts fmt types arch bench bench-openb bench-gangs bench-health bench-lending bench-time bench-core bench-busy bench-stock bench-driver bench-live bench-full bench-assess bench-gateway bench-rivals bench-serving bench-churn gateway-demo envoy-gateway test-live test-install test-console ai-evidence cluster cluster-demo cluster-down mutation lock protos former-names images manifests reference docs release clean
.PHONY: stages stage-lint stage-arch stage-types stage-collection stage-parts stage-released stage-quick-computing stage-quick-waiting stage-computing stage-waiting stage-installation stage-testbed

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
	$(BIN)/python -m tools.demo
	$(BIN)/muster-sim demo --out build/demo

check: $(STAMP) ## within a minute: lint, import contracts, the tests of the folders that differ from BASE
	@$(BIN)/python -m tests.check $(BASE)

test: stages ## lint, import contracts, types and the quick tests; needs no Go, no root and no other program

test-ci: stages ## what CI adds to `make test`: known regressions, and proofs on real parts; needs root

test-all: stages ## every test; ONLY="tests/gang tests/live" limits it to folders; needs root

test-cluster: stages ## every test that `make test` leaves out; needs root

test-fast: stages ## the tests of `make test`, without lint and types

# tests/stages.py gives each test one tier and one stage. Several targets in one command share their stages.
TIERS.test := quick
TIERS.test-fast := quick
TIERS.stage-quick-computing := quick
TIERS.stage-quick-waiting := quick
TIERS.test-ci := ci
TIERS.test-cluster := ci long
TIERS.test-all := quick ci long
TIERS := $(or $(sort $(foreach goal,$(MAKECMDGOALS),$(TIERS.$(goal)))),$(TIERS.test-all))
STATIC := $(if $(ONLY),,$(if $(filter test test-all,$(MAKECMDGOALS)),lint arch types))
STAGES := $(STATIC) collection computing waiting released $(if $(filter-out quick,$(TIERS)),testbed installation)
FOLDERS := $(or $(patsubst $(CURDIR)/%,%,$(abspath $(ONLY))),scheduler simulator dra_driver muster_gateway benchmarks tools tests)
RELEASED := $(if $(filter tests,$(FOLDERS)),tests/released,$(filter tests/released%,$(FOLDERS)))
PARTS := $(if $(filter-out quick,$(TIERS)),stage-parts)
KERNELS := $(if $(filter long,$(TIERS)),$(if $(filter tests tests/simulator% tests/bench%,$(FOLDERS)),kernels))

# Each stage records its result instead of failing, so that one failure hides no later stage.
stages: $(STAMP)
	@mkdir -p build/stages build/junit && rm -f $(foreach name,$(STAGES),build/stages/$(name).* build/junit/$(name).xml)
	@$(MAKE) --no-print-directory -k -j $(addprefix stage-,$(STAGES)) TIERS="$(TIERS)" RECORD_ONLY=1 || true
	@echo; code=0; for name in $(STAGES); do \
	  result=$$(cat build/stages/$$name.result 2>/dev/null || echo 'did not run'); \
	  printf '== %-16s %s\n' $$name "$$result"; [[ $$result = passed* ]] || code=1; \
	done; exit $$code

name = $(@:stage-%=%)
PYTEST = $(BIN)/python -m pytest -q -rfEs --continue-on-collection-errors $(addprefix --tier=,$(TIERS))
PYTEST_FOLDERS = $(PYTEST) -p tests.without_compat -p tests.stages --stage-files=build/stages $(filter-out tests/released%,$(FOLDERS))
# A stage imports only the files that stage-collection has listed for it, and does not start if there are none.
pytest_stage = if test "$$(wc -l <build/stages/$(name).files)" -eq 0; then echo "no tests"; else $(2) $(PYTEST_FOLDERS) --stage=$(name) --junitxml=build/junit/$(name).xml $(1) $(PYTEST_FLAGS); fi
# pytest exits with 5 if the folders have no test of the tiers.
OR_EMPTY = || { test $$? = 5 && echo "no tests"; }
record = echo "$$(test $$code = 0 && echo passed || echo FAILED) in $$SECONDS s" >build/stages/$(name).result; exit $(if $(RECORD_ONLY),0,$$code)
# One stage at a time prints as it goes; those beside it print their output in one piece, when they end.
shown = mkdir -p build/stages; printf '\n== %s\n' $(name); $(1) 2>&1 | tee build/stages/$(name).log; code=$${PIPESTATUS[0]}; $(record)
aside = mkdir -p build/stages; set -o pipefail; { $(1); } >build/stages/$(name).log 2>&1; code=$$?; printf '\n== %s\n' $(name); cat build/stages/$(name).log; $(record)

stage-lint stage-arch: $(STAMP)
	@$(call aside,$(MAKE) --no-print-directory $(name))

# What only computes takes the processor time that the other stages leave while they wait.
stage-types: $(STAMP)
	@$(call aside,nice $(BIN)/mypy)

stage-collection: $(STAMP)
	@mkdir -p build/stages && for name in computing waiting testbed installation parts; do : >build/stages/$$name.files; done
	@$(call aside,$(if $(filter-out tests/released%,$(FOLDERS)),$(PYTEST_FOLDERS) --collect-only -q | sed '/\.py: [0-9]*$$/d' $(OR_EMPTY),true))

stage-parts: stage-collection
	@test ! -s build/stages/parts.files || $(MAKE) --no-print-directory parts

stage-computing: stage-collection $(KERNELS)
	@$(call shown,$(call pytest_stage,-n 2 --dist worksteal --timeout 1800,nice))

# Half of their time these tests wait for sockets, timers and programs.
stage-waiting: stage-collection $(KERNELS) $(PARTS)
	@$(call aside,$(call pytest_stage,-n 2 --dist worksteal))

# This is the only stage that loads the wrappers of scheduler/compat.
stage-released: stage-collection $(KERNELS)
	@$(call aside,$(if $(RELEASED),$(PYTEST) --junitxml=build/junit/$(name).xml $(RELEASED) $(PYTEST_FLAGS) $(OR_EMPTY),echo "no tests"))

stage-installation: stage-collection stage-parts
	@$(call aside,$(call pytest_stage,-s))

# Real clusters have leases and time limits of their own, so they start after the other stage that needs the processor on time.
stage-testbed: stage-collection stage-parts $(filter stage-waiting,$(MAKECMDGOALS))
	@$(call aside,$(call pytest_stage,-n 3 --dist loadgroup))

stage-quick-computing stage-quick-waiting: stage-quick-%: stage-%

durations: $(STAMP) ## after a run of the tests: update the list of those that are too slow for `make test`
	$(BIN)/python -m tests.durations $(wildcard $(foreach name,computing waiting released,build/junit/$(name).xml))

test-assumptions: $(STAMP) ## what Muster assumes of Kubernetes, on the newest version and on the floor
	$(BIN)/python -m pytest -n 2 --dist loadgroup -q tests/testbed/assumptions tests/testbed/test_controllers.py

test-next: $(STAMP) ## the assumptions on the next Kubernetes too, which is built first (10 to 20 minutes)
	MUSTER_NEXT=1 $(BIN)/python -m tests.testbed build
	MUSTER_NEXT=1 $(BIN)/python -m pytest -n 2 --dist loadgroup -q tests/testbed/assumptions

nightly: $(STAMP) ## `make test-all` with 2,000 new random examples for every property, then `make test-live` (hours)
	HYPOTHESIS_PROFILE=nightly $(MAKE) test-all PYTEST_FLAGS="--timeout 7200"
	$(MAKE) test-live

test-live: $(STAMP) ## the end-to-end tests alone, on the newest Kubernetes and the oldest, under larger loads
	MUSTER_TESTBED_REQUIRED=1 MUSTER_FLOOR=1 MUSTER_LARGE_LOADS=1 $(BIN)/python -m pytest -n 2 --dist loadgroup -q tests/live tests/driver/publish/test_first_fit_live.py tests/driver/on_nodes/test_limits.py tests/driver/on_nodes/test_limits_alpha.py

test-install: $(STAMP) ## images, chart and first gang on real kubelets, then upgrade, rollback and uninstall; needs buildah and mmdebstrap
	$(BIN)/python -m pytest -q -rs -s -m installation tests/installation tests/installation_on_nodes

test-console: $(STAMP) ## the console in a real Chromium (on PATH, or MUSTER_CHROMIUM); writes pictures of it into build/console
	MUSTER_REWRITE=1 $(BIN)/python -m pytest -q -rs tests/console

ai-evidence: $(STAMP) ## self-test evidence for CNCF's AI conformance; CHECKLIST=FILE is their list for a Kubernetes version
	$(BIN)/python -m tools.evidence $(CHECKLIST)

cluster: $(STAMP) ## a real Kubernetes cluster on this machine, left running; UP="--nodes 0 --fleet fleet_500" changes it
	$(BIN)/python -m tests.testbed up $(UP)

cluster-demo: $(STAMP) ## the demo on a real cluster: kubelets, containers, JobSet; needs root
	$(BIN)/python -m tools.demo.cluster

envoy-gateway: $(STAMP) ## after changing deploy/gateway/examples/envoy-gateway.yaml: run it through Envoy Gateway's translator; needs Go
	$(BIN)/python -m tests.gateway.envoy_gateway.translations

gateway-demo: $(STAMP) ## from an agent's request to its GPU, with a real Envoy, the scheduler and the driver
	$(BIN)/python -m tools.demo.gateway

cluster-down: $(STAMP) ## end it
	$(BIN)/python -m tests.testbed down --all

lint: $(STAMP) ## style
	$(BIN)/ruff check scheduler simulator dra_driver muster_gateway benchmarks tools tests
	$(BIN)/ruff format --check scheduler simulator dra_driver muster_gateway benchmarks tools tests

modules: stage-collection

kernels: $(STAMP) # compiled once here; workers that all did it at once would come near the time limits of their tests
	@$(BIN)/python -m pytest -qq tests/simulator/test_compiled.py -k "in_pieces or (quick and kueue) or (odd_sizes and easy)" >/dev/null 2>&1 || true

parts: $(STAMP) # of the testbed: a test that had to build them would exceed its time limit; where they can't be built, tests say so
	@$(BIN)/python -m tests.testbed build $(if $(filter long,$(TIERS)),,--proofs) || true

fmt: $(STAMP) ## format and mend what can be mended
	$(BIN)/ruff check --fix scheduler simulator dra_driver muster_gateway benchmarks tools tests
	$(BIN)/ruff format scheduler simulator dra_driver muster_gateway benchmarks tools tests

types: $(STAMP) ## strict types
	$(BIN)/mypy

arch: $(STAMP) ## import contracts
	$(BIN)/lint-imports --no-cache

bench: bench-openb bench-gangs bench-serving bench-health bench-lending bench-time bench-core bench-busy bench-stock bench-driver bench-live bench-full bench-assess bench-gateway bench-rivals bench-churn ## all benchmarks, which takes hours

bench-openb: $(STAMP) ## the published packing experiment and our policy beside it; writes build/bench/openb.json
	$(BIN)/python -m benchmarks openb --check

bench-gangs: $(STAMP) ## waits of gangs on public traces under three policies; writes build/bench/gangs.json
	$(BIN)/python -m benchmarks gangs --check

bench-lending: $(STAMP) ## utilisation and waits of three tenants that lend to each other; writes build/bench/lending.json
	$(BIN)/python -m benchmarks lending --check

bench-serving: $(STAMP) ## redundancy of services and free nodes, beside kube-scheduler's scoring; writes build/bench/serving.json
	$(BIN)/python -m benchmarks serving --check

bench-health: $(STAMP) ## interruptions on recorded faults, with and without node health; writes build/bench/health.json
	$(BIN)/python -m benchmarks health --check

bench-time: $(STAMP) ## answers about capacity, and waits beside those of other schedulers; writes build/bench/time.json
	$(BIN)/python -m benchmarks time --check

bench-core: $(STAMP) ## speed and memory of the core; writes build/bench/core.json
	$(BIN)/python -m benchmarks core --check

bench-busy: $(STAMP) ## a shared cluster with 50 tenants and 2,000 waiting gangs; writes build/bench/busy.json
	$(BIN)/python -m benchmarks busy --check

bench-live: $(STAMP) ## Muster beside stock kube-scheduler, on real control planes; writes build/bench/live.json
	$(BIN)/python -m benchmarks live --check

bench-rivals: $(STAMP) ## Muster beside the real Kueue, native gangs and Volcano; writes build/bench/rivals.json
	$(BIN)/python -m benchmarks rivals --check

bench-churn: $(STAMP) ## the scheduler's memory over an hour of gangs and nodes that come and go; writes build/bench/churn.json
	$(BIN)/python -m benchmarks churn --check

bench-full: $(STAMP) ## start and memory of the scheduler among 150,000 pods; writes build/bench/full.json
	$(BIN)/python -m benchmarks full --check

bench-assess: $(STAMP) ## kubectl muster assess on the dump of 5,000 nodes; writes build/bench/assess.json
	$(BIN)/python -m benchmarks assess --check

bench-stock: $(STAMP) ## stock kube-scheduler's own DRA throughput on simulated nodes; writes build/bench/stock.json
	$(BIN)/python -m benchmarks stock --check

bench-driver: $(STAMP) ## prepares, publishing and memory of the DRA driver, first fit on its slices; writes build/bench/driver.json
	$(BIN)/python -m benchmarks driver --check

bench-gateway: $(STAMP) ## the gateway's hooks behind a real Envoy; writes build/bench/gateway.json
	$(BIN)/python -m benchmarks gateway --check

mutation: $(STAMP) ## mutation tests of the core (hours)
	$(BIN)/mutmut run

lock: $(STAMP) ## resolve the lock files anew
	for name in sim scheduler driver gateway kubectl dev compiler build protos docs; do \
	  case $$name in \
	    dev) extras="--extra sim --extra scheduler --extra tracing --extra kubectl --extra driver --extra gateway \
	      --extra dask --group dev pyproject.toml";; \
	    compiler|build|protos|docs) extras="--group pyproject.toml:$$name";; \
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

release: $(STAMP) ## wheel, sdist, chart, images, krew plugin and checksums in build/release; docs/contributing/releasing.md has the variables
	rm -rf build/release
	PATH="$(CURDIR)/$(BIN):$$PATH" deploy/release.sh build/release $(IMAGES)

manifests: $(STAMP) ## deploy/driver, deploy/scheduler and the schema of the chart's values, all from the chart; needs helm
	$(BIN)/python -m tools.manifests

reference: $(STAMP) ## the generated pages of docs/reference; PAGES="flags metrics" writes only those
	$(BIN)/python -m tools.manual $(PAGES)

docs: $(STAMP) build/docs-venv/.installed ## the manual as a site with search, in build/site; fails on a dead link
	$(BIN)/python -m tools.manual.site

# The site's generator has an environment of its own, so that nobody else installs it.
build/docs-venv/.installed: requirements/docs.txt | $(STAMP)
	$(or $(UV),$(BIN)/uv) venv --quiet --clear --python $(BIN)/python $(@D)
	$(or $(UV),$(BIN)/uv) pip sync --quiet --python $(@D)/bin/python --require-hashes $<
	@touch $@

clean: ## remove everything that was built
	rm -rf build $(VENV) mutants
