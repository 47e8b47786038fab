# `make help` lists the targets.
#
# Only make, Go, Node.js and Python are required. Targets install what else they need: pinned tools into
# .build/tools, cached per user, and Debian packages with apt-get where permitted. Only
# `generate`, `format` and `durations` modify tracked files.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
MAKEFLAGS += --no-builtin-rules --no-print-directory

GO ?= go
GOVERSION := $(shell $(GO) env GOVERSION)
MODULE := github.com/berthd/berth
BUILD := .build
TOOLS := $(BUILD)/tools

# The programs are static. Only the NVIDIA provider and the race detector need cgo, and enable it themselves.
export CGO_ENABLED := 0
# With -trimpath everywhere, the binary, the tests, the linter and other clones share compiled packages.
export GOFLAGS := $(filter-out -trimpath,$(shell $(GO) env GOFLAGS)) -trimpath
# Optional traces and hardware captures for tests and benchmarks.
ifneq ($(wildcard ../shared/data),)
export BERTH_TESTDATA ?= $(abspath ../shared/data)
endif

# If empty, package command's default applies. Go embeds the commit when git is available.
VERSION ?= $(patsubst v%,%,$(shell git describe --tags --match 'v*' 2>/dev/null))
LDFLAGS = -s -w $(if $(VERSION),-X $(MODULE)/command.Version=$(VERSION))
BUILDVCS = $(if $(shell git rev-parse HEAD 2>/dev/null),true,false)

.PHONY: help
help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-15s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

##### Tools, pinned

tool_apidiff := golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f
tool_buf := github.com/bufbuild/buf/cmd/buf@v1.76.0
tool_cosign := github.com/sigstore/cosign/v3/cmd/cosign@v3.1.7
tool_golangci-lint := github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.16.0
tool_conformance := github.com/opencontainers/distribution-spec/conformance@v0.0.0-20260831232431-97274622c111
tool_mock-driver := github.com/kubernetes-csi/csi-test/v4/cmd/mock-driver@v4.0.2
tool_nfpm := github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.49.2
tool_protoc-gen-go := google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12
tool_protoc-gen-go-grpc := google.golang.org/grpc/cmd/protoc-gen-go-grpc@v1.6.2
tool_protoc-gen-grpc-gateway := github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-grpc-gateway@v2.35.0
tool_protoc-gen-openapiv3 := github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-openapiv3@v2.35.0

# A tool is rebuilt when its pin or the Go version changes. Both are in its stamp's name.
tool = $(foreach t,$(1),$(TOOLS)/.$(t)@$(lastword $(subst @, ,$(tool_$(t))))-$(GOVERSION))
$(TOOLS)/.%:
	@hack/tool $(tool_$(firstword $(subst @, ,$*))) $@

##### Build and run

NODE_MODULES := ui/node_modules/.package-lock.json
$(NODE_MODULES): ui/package-lock.json
	@hack/need-version Node.js 26 "$$(node --version 2>/dev/null | tr -d v)"
	cd ui && npm ci --ignore-scripts --no-audit --no-fund

CONSOLE := server/internal/core/console/static/app/index.html
.PHONY: console
console: $(CONSOLE) ## Build the web console, which make build embeds
$(CONSOLE): $(NODE_MODULES) $(wildcard ui/*.*) $(shell find ui/src -type f ! -name schema.d.ts)
	cd ui && npm run --silent build

TASK_TOOL := agent/internal/workload/interactive/program/berth-tool
.PHONY: build
build: console ## Build the static programs berth, berthd and berth-tools into .build (VERSION=... to name them)
	$(GO) build -trimpath -buildvcs=false -ldflags '-s -w' -o drivers/exec/program/berth-shim ./drivers/exec/program
	$(GO) build -trimpath -buildvcs=false -ldflags '-s -w' -o $(TASK_TOOL) ./$(dir $(TASK_TOOL))
	$(GO) build -tags shim -trimpath -buildvcs=$(BUILDVCS) -ldflags '$(LDFLAGS)' -o $(BUILD)/ ./cmd/berth ./cmd/berthd ./cmd/berth-tools

.PHONY: check-files
check-files: ## Build the guest and the image of berth cluster check into .build/check; downloads Debian's kernel
	$(GO) run ./hack/checkfiles $(shell $(GO) env GOARCH) $(BUILD)/check

.PHONY: nvidia
nvidia: ## Build the NVIDIA device provider .build/berth-device-nvidia; install it next to berthd
	@hack/need gcc gcc libc6-dev
	CGO_ENABLED=1 $(GO) build -ldflags '-s -w' -o $(BUILD)/ ./cmd/berth-device-nvidia

.PHONY: terraform
terraform: ## Build the provider for Terraform and OpenTofu into the plugin directory .build/terraform
	$(GO) -C terraform build -ldflags '-s -w' \
		-o $(abspath $(BUILD))/terraform/berth.local/berthd/berth/$(or $(VERSION),0.0.1)/$(shell $(GO) env GOOS)_$(shell $(GO) env GOARCH)/terraform-provider-berth .

.PHONY: berth-kubernetes
berth-kubernetes: ## Build .build/berth-kubernetes, the cloud controllers and CSI driver of the pack kubernetes
	$(GO) -C kubernetes build -buildvcs=false -ldflags '-s -w' -o $(abspath $(BUILD))/$@ .

# A virtualenv with the Python client, and the tools that build, lint and test it.
VENV := $(BUILD)/python
PIP = $(VENV)/bin/pip --quiet --disable-pip-version-check
$(VENV)/.tools: python/requirements.txt
	@hack/need-version Python 3.15 "$$(python3 --version 2>/dev/null | cut -d' ' -f2)"
	python3 -m venv --clear $(VENV)
	$(PIP) install --no-compile -r $<
	@touch $@

$(VENV)/.site: hack/site/requirements.txt $(VENV)/.tools
	$(PIP) install --no-compile -r $<
	@touch $@

.PHONY: docs
docs: $(VENV)/.site ## Build the manual as a searchable site into .build/site
	$(VENV)/bin/sphinx-build --quiet --fail-on-warning --conf-dir hack/site --doctree-dir $(BUILD)/doctrees . $(BUILD)/site
	@cp $(BUILD)/site/README.html $(BUILD)/site/index.html
	@echo 'Open $(BUILD)/site/index.html'

PYTHON_GENERATED := python/src/berth/models.py python/src/berth/api.py
.PHONY: python
python: $(firstword $(PYTHON_GENERATED)) ## Build the Python client's wheel into .build/wheel
$(firstword $(PYTHON_GENERATED)): $(VENV)/.tools server/internal/core/api/openapi.json python/pyproject.toml \
		$(filter-out $(PYTHON_GENERATED),$(wildcard python/*.py python/src/berth/*.py))
	@rm -rf $(BUILD)/wheel
	$(PIP) wheel --no-build-isolation --no-deps --wheel-dir $(BUILD)/wheel ./python
	$(PIP) install --no-deps --force-reinstall $(BUILD)/wheel/*.whl

ARCHES ?= amd64 arm64
.PHONY: dist
dist: build $(call tool,nfpm) ## Build .deb, .rpm and tarballs into .build/dist (VERSION=1.2.3, ARCHES=amd64); SIGN_KEY=KEY signs them and writes repositories
	@GO='$(GO)' SIGN_KEY='$(SIGN_KEY)' hack/dist $(BUILD) '$(VERSION)' $(ARCHES)

.PHONY: dev
dev: build ## Run a server and an agent in one process on loopback; tasks need root
	$(BUILD)/berth agent -dev

.PHONY: demo
demo: build ## Run jobs, a container and a VM on a local cluster, and recover from failures
	@hack/need curl curl
	@hack/need pgrep procps
	@hack/need ssh openssh-client
	@for need in 'qemu-system-x86_64 qemu-system-x86' 'qemu-img qemu-utils'; do hack/need $$need || echo 'the demo shows no virtual machine'; done
	@hack/need containerd containerd runc
	$(GO) build -o $(BUILD)/hello ./examples/hello
	$(GO) run ./hack/image -o $(BUILD)/hello.tar -file /hello=$(BUILD)/hello
	$(GO) run ./hack/guest -ssh $(BUILD)/tiny.img || rm -f $(BUILD)/tiny.img
	BERTH_BINARY=$(abspath $(BUILD)/berth) ./e2e/demo/demo.sh

# The guest takes its host name from the config drive and shows a login prompt.
METAL_GUEST := 'hostname $$(seed | grep hostname | tr -dc a-z0-9 | cut -c9-)' 'getty 115200 ttyS0'
.PHONY: demo-metal
demo-metal: build ## Enroll, install and clean an emulated server through its IPMI BMC
	@hack/need qemu-system-x86_64 qemu-system-x86
	@hack/need /usr/lib/ipxe/qemu/efi-virtio.rom ipxe-qemu
	@hack/need ip iproute2
	$(GO) build -o $(BUILD)/metallab ./e2e/metallab
	$(GO) run ./hack/guest $(BUILD)/metal.img $(METAL_GUEST)
	./e2e/demo/metal.sh

.PHONY: demo-cloud
demo-cloud: build ovn lab storage ceph ## Run tenant networks, a service that scales to zero behind HTTPS, Ceph on the hosts' disks, and failovers of volumes and of PostgreSQL, on three hosts in network namespaces
	@hack/need qemu-system-x86_64 qemu-system-x86
	@hack/need qemu-img qemu-utils
	@hack/need busybox busybox-static
	@hack/need tini-static tini
	@hack/need runc runc
	@hack/unpack $(UNPACKED) containerd containerd
	$(GO) run ./hack/image -o $(BUILD)/busybox.tar -busybox sh
	$(GO) run ./hack/guest $(BUILD)/cloud.img 'hostname db' net
	e2e/cloudlab/cloudlab run e2e/demo/cloud.sh $(BUILD)/busybox.tar $(BUILD)/cloud.img
	@hack/unpack $(UNPACKED) haproxy haproxy
	e2e/cloudlab/cloudlab run e2e/demo/balancer.sh
	$(GO) build -o $(BUILD)/storagelab ./e2e/storagelab
	$(BUILD)/storagelab images $(BUILD)
	e2e/cloudlab/cloudlab run e2e/demo/storage.sh $(BUILD)
	e2e/cloudlab/packtest e2e/demo/postgresql.sh

.PHONY: clean
clean: ## Remove build output (tools stay in the user's cache)
	rm -rf $(BUILD) drivers/exec/program/berth-shim $(TASK_TOOL) ui/node_modules $(dir $(CONSOLE)) $(PYTHON_GENERATED)

##### Compatibility with the releases

# The release of each feature level. Only the last is built for the tests, and protos and the Go API are checked against it.
RELEASES := ab09a86 34ee38e9 02982b6b df3de830
RELEASED := $(BUILD)/released-$(lastword $(RELEASES))
RELEASE_BINARIES := $(RELEASES:%=$(BUILD)/released-%/.build/berth)

$(RELEASES:%=$(BUILD)/released-%): $(BUILD)/released-%:
	@hack/released $* $@

# The tests do not use a release's console, so it is not built.
$(RELEASE_BINARIES): %/.build/berth: | %
	$(MAKE) -C $* --assume-old=console build VERSION= BUILDVCS=false

.PHONY: fixtures
fixtures: $(RELEASE_BINARIES) qemu storage ## Have every release write its data into e2e/testdata/stored again; needs root
	level=0; for commit in $(RELEASES); do \
		e2e/testdata/stored/write.sh $(BUILD)/released-$$commit/.build/berth e2e/testdata/stored/$$((++level))-$$commit.tar.gz; \
		e2e/testdata/stored/write_disks.sh $(BUILD)/released-$$commit/.build/berth e2e/testdata/stored/disks/$$level-$$commit.tar.gz; \
	done

.PHONY: compat
compat: $(call tool,buf apidiff) | $(RELEASED) ## Check protos and promised Go packages against the release, and that go.mod is tidy
	@hack/compat $(RELEASED)

##### Test

include hack/needs.mk

# The environment selects the tier; see internal/testkit/suite.
ifneq ($(BERTH_TEST_RELEASE),)
export BERTH_TEST_FULL := 1
endif
# Property tests are reproducible in make test, and use random seeds in the other tiers.
ifeq ($(BERTH_TEST_FULL),)
test: export RAPID_SEED ?= 1
endif

QUICK_STAGES := lint check-generate compat layering unit plugin-example e2e
QUICK_NEEDS := utilities qemu cloud-init containers ovn lab storage haproxy directory prometheus browser skopeo protoc-gen-openapiv3 python
AREA :=

# $(call ask_testsum,FLAGS) returns a list from hack/testsum/areas.go. Only recipes that depend on testsum can use it.
ask_testsum = $(shell BERTH_TEST_RELEASE=$(BERTH_TEST_RELEASE) $(BUILD)/testsum $(1))
AREAS = $(call ask_testsum,-list areas)
SELECTED_AREAS = $(filter $(or $(AREA),%),$(AREAS))
stages_of = $(sort $(foreach a,$(1),$(call ask_testsum,-area $(a) -list stages)))
NEEDS = $(if $(AREA),$(call ask_testsum,-area $(AREA) -list needs),$(QUICK_NEEDS))

# The lint stage runs go vet. Many tests mostly wait, so more packages run than there are CPUs.
# Go's test cache would repeat a random seed, and a skip after the missing program is installed.
TESTFLAGS ?= -p $(shell echo $$(($$(nproc) + 2))) -vet=off -timeout $(if $(BERTH_TEST_FULL),4h,40m) $(if $(BERTH_TEST_FULL)$(STRICT),-count=1)
# As root in CI, a failed installation or an unexpected skip fails the run. STRICT=1 does that anywhere.
STRICT ?= $(and $(CI),$(filter 0,$(shell id -u)))
TESTSUM = $(BUILD)/testsum $(if $(STRICT),-strict) -o $(BUILD)/results/$(AREA:%=%-)$@.json \
	$(if $(AREA),-area $(AREA) $(if $(BERTH_TEST_RESUME),-resume $(BERTH_TEST_RESUME)/$(REVISION)/$(AREA)-$@))
PACKAGES = $(GO) list ./... | grep -vE '^$(MODULE)/(e2e|e2e/chaos|hack/layering)$$'

# Results are kept by commit, and by a hash of the uncommitted changes when their stage starts.
CHANGES = { git diff --binary HEAD; git ls-files -oz --exclude-standard | xargs -0r sha256sum; }
REVISION ?= $(shell git rev-parse --short=12 HEAD)$(if $(shell git status --porcelain),-$(shell $(CHANGES) | sha256sum | cut -c1-8))

# The budgets are minutes on two idle cores with warm caches. A run that exceeds one reports that, and passes.
.PHONY: test
test: ## Run the quick tier, as CI does (STAGES="unit e2e" selects stages)
	@rm -rf $(BUILD)/results
	@hack/stages -t 12 $(or $(STAGES),$(QUICK_STAGES))

.PHONY: test-full
test-full: ## Run or resume the full tier: the race detector, upgrades, labs and guests (AREA=storage selects areas)
	@$(MAKE) areas BERTH_TEST_FULL=1 BUDGETS='-t 150 -s 15'

.PHONY: test-release
test-release: ## Run or resume the release tier: the rest of the full tier, soaks, Debian 13, SAN guests, Kubernetes and more
	@$(MAKE) areas BERTH_TEST_RELEASE=1

.PHONY: areas
areas: testsum
	@$(foreach a,$(AREA),$(if $(filter $(a),$(AREAS)),,$(error this tier has no area "$(a)"; its areas are: $(AREAS))))
	@$(foreach s,$(STAGES),$(if $(filter $(s),$(call stages_of,$(SELECTED_AREAS))),, \
		$(error the selected areas have no stage "$(s)"; their stages are: $(call stages_of,$(SELECTED_AREAS)))))
	@rm -rf $(BUILD)/results
	@export BERTH_TEST_RESUME=$(BUILD)/full PATH="$$PATH:$(abspath $(TOOLS))"; \
		echo "Tests that pass are recorded in $$BERTH_TEST_RESUME/$(REVISION), and do not run again."; \
		hack/stages $(BUDGETS) $(addprefix area-,$(SELECTED_AREAS))

area-%: testsum
	@$(MAKE) --keep-going AREA=$* testsum $(filter $(or $(STAGES),%),$(or $(call ask_testsum,-area $* -list stages),$(error unknown area)))

.PHONY: durations
durations: testsum ## Record the durations of the last test run, by which long tests start first
	$(BUILD)/testsum -record $(BUILD)/results/*.json

# Unless the run is strict, a failed installation only causes the tests that need it to be skipped.
.PHONY: needs
needs: testsum
	@$(MAKE) $(if $(STRICT),,--ignore-errors) modules $(filter-out releases,$(NEEDS))

# -count=1: Go's test cache does not track the files that go list reads.
.PHONY: layering
layering: testsum
	$(TESTSUM) -- -count=1 ./hack/layering

# Package command is all of the client but its main. Building it needs no link, so a warm run takes seconds.
.PHONY: portable
portable: ## Check that the client compiles for macOS and Windows
	GOOS=darwin GOARCH=arm64 $(GO) build ./command
	GOOS=windows GOARCH=amd64 $(GO) build ./command

# Fewer garbage collections save a tenth of the CPU time of the linker and the tests. The limit is for each process.
.PHONY: unit
unit: testsum needs
	@GOGC=400 GOMEMLIMIT=2GiB $(TESTSUM) -- $(TESTFLAGS) $$($(PACKAGES))

# RACE are the concurrent packages outside the CLI, which run again under the race detector with fewer rounds (-short).
# PURE are those among them that start no goroutines. make race RACE=drivers runs one tree.
RACE ?= server agent plugins drivers client e2e/virtual internal/storage/backup internal/lib/controller internal/lib/daemon internal/lib/debs internal/security/pki
PURE ?= server/internal/core/api/internal server/internal/core/fsm server/internal/core/rows agent/internal/storage/disk agent/internal/core/inventory agent/internal/workload/template \
	drivers/cgroup drivers/cloudinit drivers/config drivers/logs drivers/qemu/guest
space := $(subst ,, )
below = ^$(MODULE)/($(subst $(space),|,$(strip $(1))))(/|$$)
# -race enables checkptr, which would abort the tests that corrupt bbolt pages instead of
# letting bbolt return an error.
CHECKPTR = -gcflags=go.etcd.io/bbolt/...=-d=checkptr=0
.PHONY: race
race: testsum needs
	@CGO_ENABLED=1 GORACE='atexit_sleep_ms=0 suppressions=$(CURDIR)/hack/race-suppressions' $(TESTSUM) -short -- -race $(CHECKPTR) $(TESTFLAGS) \
		$$($(PACKAGES) | grep -E '$(call below,$(RACE))' | grep -vE '$(call below,$(PURE))')

.PHONY: plugin-example
plugin-example: testsum
	@test -e examples/driver-plugin/go.mod || { echo 'examples/driver-plugin has no go.mod'; exit 1; }
	$(TESTSUM) -C examples/driver-plugin -- $(TESTFLAGS) ./...

.PHONY: provider
provider: testsum
	$(TESTSUM) -C terraform -- $(TESTFLAGS) ./...

# The module's other packages have only the tests that the labs of the release tier run.
.PHONY: kubernetes-module
kubernetes-module: testsum $(call tool,golangci-lint)
	$(TESTSUM) -C kubernetes -- $(TESTFLAGS) $(addprefix ./internal/,balancer csidriver nodepool project)
	cd kubernetes && $(abspath $(TOOLS))/golangci-lint run ./...

# -count=1: Go's test cache does not track the binary.
E2E_RELEASE = $(if $(filter releases,$(NEEDS)),$(RELEASED)/.build/berth)
.PHONY: e2e
e2e: testsum build needs
	@$(if $(E2E_RELEASE),$(MAKE) releases)
	BERTH_BINARY=$(abspath $(BUILD)/berth) BERTH_RELEASED_BINARY=$(abspath $(E2E_RELEASE)) \
		BERTH_DIST=$(abspath $(BUILD)/dist) $(TESTSUM) -- -count=1 $(TESTFLAGS) ./e2e ./e2e/chaos

FAULTS ?= 200
SEED ?= 1
.PHONY: chaos
chaos: build ## Inject faults into real 3- and 5-server clusters; needs root (FAULTS=200, SEED=1)
	@hack/need ip iproute2
	BERTH_BINARY=$(abspath $(BUILD)/berth) BERTH_TEST_FULL=1 $(GO) test ./e2e/chaos -run TestChaos -count=1 -v -timeout 0 -faults $(FAULTS) -seed $(SEED)

.PHONY: test-dist
test-dist: deb utilities qemu mmdebstrap $(RELEASED)/.build/berth ## Install, upgrade, reboot and remove the .deb in Debian 13 guests; needs root
	BERTH_BINARY=$(abspath $(BUILD)/berth) BERTH_DIST=$(abspath $(BUILD)/dist) BERTH_RELEASED_BINARY=$(abspath $(RELEASED)/.build/berth) \
		BERTH_TEST_RELEASE=1 $(GO) test ./e2e -run 'TestSystemdHost$$' -count=1 -v -timeout 4h

.PHONY: test-guests
test-guests: build qemu debian ## Boot a Debian VM with cloud-init (building its image takes minutes, once)
	BERTH_BINARY=$(abspath $(BUILD)/berth) BERTH_TEST_FULL=1 $(GO) test ./e2e -run 'TestScripts/vm_debian$$' -count=1 -v -timeout 40m

.PHONY: testsum
testsum:
	@$(GO) build -o $(BUILD)/testsum ./hack/testsum

FUZZTIME ?= 10s
.PHONY: fuzz
fuzz: ## Run every fuzz target for FUZZTIME (10s) each
	@hack/fuzz $(FUZZTIME)

BENCH ?= .
BENCHTIME ?= 100ms
BENCHMARKED ?= ./scheduler/topology ./jobspec ./server/... ./agent ./drivers/exec
# Only the scheduler benchmarks that sim bench does not cover. All sizes take half an hour.
BENCHSCHEDULER ?= Jobs/.*nodes=10000/count=100|OneMore/.*/running=100$$
.PHONY: bench
bench: build needs ceph python $(RELEASED)/.build/berth ## Run the benchmarks and print their goals (BENCH=regexp, BENCHTIME=1s)
	@GO='$(GO)' PYTHON=$(VENV)/bin/python UNPACKED=$(UNPACKED) BERTH=$(BUILD)/berth RELEASED=$(RELEASED)/.build/berth hack/bench '$(BENCH)' '$(BENCHTIME)' '$(BENCHSCHEDULER)' $(BENCHMARKED)

##### Lint and generate

SCRIPTS = hack/need-version hack/stages hack/dist hack/sign examples/networks/ovs-switch-hook.sh $(wildcard packaging/scripts/*.sh e2e/testdata/systemd/*.sh e2e/testdata/package/*.sh) \
	hack/bench-dns hack/bench-first-packet hack/bench-idle hack/bench-standby hack/bench-time-share hack/bench-clone hack/bench-ceph hack/bench-vm hack/bench-tenant-start hack/bench-best-effort e2e/testdata/tenant/vm.sh hack/compat hack/unpack hack/qemu-igb hack/runsc hack/released e2e/demo/workloads.sh e2e/demo/metal.sh e2e/demo/cloud.sh e2e/cloudlab/cloudlab e2e/demo/storage.sh $(wildcard e2e/cloudlab/*.sh e2e/testdata/cloud/*.sh e2e/testdata/storage/*.sh) \
	e2e/cloudlab/packtest e2e/demo/postgresql.sh hack/bench-postgresql $(wildcard e2e/testdata/packs/*.sh internal/packs/pack/catalogue/*/files/*.sh internal/packs/pack/library/*/*.sh) \
	e2e/testdata/container/journey.sh \
	hack/bench-bulk hack/bench-streams hack/bench-import examples/import/make-ova.sh \
	hack/bench-start hack/bench-slurm hack/bench-topology $(wildcard e2e/testdata/slurm/*.sh e2e/testdata/slurm/*.sbatch) $(wildcard examples/slurm/*.sbatch) \
	agent/internal/storage/lvm/host.sh e2e/demo/training.sh e2e/testdata/mpi/run.sh $(wildcard e2e/testdata/combinations/*.sh e2e/testdata/release/*.sh e2e/testdata/hosts/*.sh e2e/testdata/faults/*.sh)
SCRIPTS += hack/maven-pins hack/bench-kafka examples/packs/kafka.sh examples/packs/rocketmq.sh
SCRIPTS += e2e/testdata/schemathesis/run.sh e2e/testdata/torchrun/run.sh $(wildcard e2e/testdata/stored/*.sh)

# ruff checks all of these, and mypy those that are not tests.
PYTHON_SOURCES = python/src python/generate.py python/hatch_build.py hack/site examples/python examples/training
PYTHON_TESTS = python/tests hack/bench-interfaces e2e/testdata/manual e2e/testdata/schemathesis e2e/testdata/slurm
RUFF = $(VENV)/bin/ruff --config python/pyproject.toml --config 'cache-dir="$(BUILD)/ruff"' --config 'src=["python/src"]'

.PHONY: lint-python
lint-python: python
	$(RUFF) check $(PYTHON_SOURCES) $(PYTHON_TESTS)
	$(RUFF) format --check $(PYTHON_SOURCES) $(PYTHON_TESTS)
	$(VENV)/bin/mypy --config-file python/pyproject.toml --strict --cache-dir $(VENV)/mypy $(PYTHON_SOURCES)

lint: lint-python
.PHONY: lint
lint: $(call tool,golangci-lint) $(NODE_MODULES) ## Lint the Go code, the console and the scripts
	@hack/need gcc gcc libc6-dev
	@hack/need shellcheck shellcheck
	@hack/need pyflakes3 pyflakes3
	@hack/need mypy mypy
	$(TOOLS)/golangci-lint run ./...
	$(GO) build -o $(BUILD)/ ./hack/orlint
	for dir in . terraform; do (cd $$dir && $(abspath $(BUILD))/orlint ./...); done
	CGO_ENABLED=1 $(TOOLS)/golangci-lint run ./cmd/berth-device-nvidia
	cd ui && npm run --silent check
	shellcheck $(SCRIPTS)
	pyflakes3 drivers/cloudinit/testdata e2e/testdata/packs/postgresql_lock.py internal/packs/pack/catalogue
	for dir in $(sort $(dir $(wildcard internal/packs/pack/catalogue/*/files/*.py))); do mypy --strict --ignore-missing-imports --cache-dir $(BUILD)/mypy $$dir; done
	for dir in terraform hack/stargz; do (cd $$dir && $(abspath $(TOOLS))/golangci-lint run ./...); done
	if [ -e examples/driver-plugin/go.mod ]; then cd examples/driver-plugin && $(abspath $(TOOLS))/golangci-lint run ./...; fi

.PHONY: format
format: $(call tool,golangci-lint buf) $(NODE_MODULES) $(VENV)/.tools ## Format the Go and Python code, the console and the protos
	cd ui && npx prettier --write --log-level warn .
	$(TOOLS)/golangci-lint fmt ./...
	$(TOOLS)/buf format -w proto
	$(RUFF) format $(PYTHON_SOURCES) $(PYTHON_TESTS)

PLUGINS := protoc-gen-go protoc-gen-go-grpc protoc-gen-grpc-gateway

.PHONY: generate
generate: $(call tool,$(PLUGINS) protoc-gen-openapiv3) ## Generate code and documents from the protos
	$(GO) run ./hack/protogen -out proto -opt paths=source_relative $(PLUGINS:%=$(TOOLS)/%)
	$(GO) generate ./...

.PHONY: check-generate
check-generate: $(call tool,$(PLUGINS) protoc-gen-openapiv3) ## Check that generated files are up to date
	@hack/check-generate
