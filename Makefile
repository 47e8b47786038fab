# `make help` lists the targets.
#
# Only make and Go are required. Targets install what else they need: pinned tools into
# .build/tools, cached per user, and Debian packages with apt-get where permitted. Only
# `generate` and `format` modify tracked files.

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

# berth is static. Only the NVIDIA provider and the race detector need cgo, and enable it themselves.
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

tool_apidiff := golang.org/x/exp/cmd/apidiff@v0.0.0-20261014143641-f0251eb4aa3e
tool_buf := github.com/bufbuild/buf/cmd/buf@v1.75.0
tool_cosign := github.com/sigstore/cosign/v3/cmd/cosign@v3.1.1
tool_golangci-lint := github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.14.0
tool_conformance := github.com/opencontainers/distribution-spec/conformance@v0.0.0-20260831232431-97274622c111
tool_mock-driver := github.com/kubernetes-csi/csi-test/v4/cmd/mock-driver@v4.0.2
tool_nfpm := github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0
tool_protoc-gen-go := google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12
tool_protoc-gen-go-grpc := google.golang.org/grpc/cmd/protoc-gen-go-grpc@v1.6.0
tool_protoc-gen-grpc-gateway := github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-grpc-gateway@v2.32.0
tool_protoc-gen-openapiv3 := github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-openapiv3@v2.32.0

# A tool is rebuilt when its pin or the Go version changes. Both are in its stamp's name.
tool = $(foreach t,$(1),$(TOOLS)/.$(t)@$(lastword $(subst @, ,$(tool_$(t))))-$(GOVERSION))
$(TOOLS)/.%:
	@hack/tool $(tool_$(firstword $(subst @, ,$*))) $@

##### Build and run

NODE_MODULES := ui/node_modules/.package-lock.json
$(NODE_MODULES): ui/package-lock.json
	@hack/need npm nodejs npm
	cd ui && npm ci --ignore-scripts --no-audit --no-fund

CONSOLE := server/internal/core/console/static/app/index.html
.PHONY: console
console: $(CONSOLE) ## Build the web console, which make build embeds
$(CONSOLE): $(NODE_MODULES) $(wildcard ui/*.*) $(shell find ui/src -type f ! -name schema.d.ts)
	cd ui && npm run --silent build

TASK_TOOL := agent/internal/workload/interactive/program/berth-tool
READER := internal/workload/reader/program/berth-reader
.PHONY: build
build: console ## Build the static binary .build/berth (VERSION=... to name it)
	$(GO) build -trimpath -buildvcs=false -ldflags '-s -w' -o drivers/exec/program/berth-shim ./drivers/exec/program
	$(GO) build -trimpath -buildvcs=false -ldflags '-s -w' -o $(TASK_TOOL) ./$(dir $(TASK_TOOL))
	$(GO) build -trimpath -buildvcs=false -ldflags '-s -w' -o $(READER) ./$(dir $(READER))
	$(GO) build -tags shim -trimpath -buildvcs=$(BUILDVCS) -ldflags '$(LDFLAGS)' -o $(BUILD)/berth ./cmd/berth
	$(GO) build -trimpath -buildvcs=false -ldflags '-s -w' -o $(BUILD)/berth-vsphere ./cmd/berth-vsphere

.PHONY: nvidia
nvidia: ## Build the NVIDIA device provider .build/berth-device-nvidia; install it next to berth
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
	@python3 -c 'import ensurepip' 2>/dev/null || hack/need ensurepip python3 python3-venv
	python3 -m venv --clear $(VENV)
	$(PIP) install --no-compile -r $<
	@touch $@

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
demo-cloud: build ovn lab storage ## Run tenant networks, a service that scales to zero behind HTTPS, Ceph on the hosts' disks, and failovers of volumes and of PostgreSQL, on three hosts in network namespaces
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

# Dependencies of e2e/cloudlab.
.PHONY: lab
lab:
	@for need in 'ip iproute2' 'ethtool ethtool' 'pgrep procps' 'curl curl'; do hack/need $$need; done

.PHONY: clean
clean: ## Remove build output (tools stay in the user's cache)
	rm -rf $(BUILD) drivers/exec/program/berth-shim $(TASK_TOOL) $(READER) ui/node_modules $(dir $(CONSOLE)) $(PYTHON_GENERATED)

##### Compatibility with the releases

# The release of each feature level. The upgrade tests start from each of them. Protos and the Go API are
# checked against the last.
RELEASES := ab09a86 34ee38e9 02982b6b df3de830
RELEASED := $(BUILD)/released-$(lastword $(RELEASES))
RELEASED_BINARIES := $(RELEASES:%=$(BUILD)/released-%/.build/berth)

$(RELEASES:%=$(BUILD)/released-%): $(BUILD)/released-%:
	@hack/released $* $@

# The tests do not use a release's console, so it is not built.
$(RELEASED_BINARIES): %/.build/berth: | %
	$(MAKE) -C $* --assume-old=console build VERSION= BUILDVCS=false

.PHONY: compat
compat: $(call tool,buf apidiff) | $(RELEASED) ## Check protos and promised Go packages against the release, and that go.mod is tidy
	@hack/compat $(RELEASED)

##### Test

# RACE are the concurrent packages outside the CLI, which run again under the race detector with fewer rounds (-short).
# PURE are those among them that start no goroutines. The full suite runs all the others. make test
# runs RACE_QUICK: the packages that share the most state between goroutines, except those whose tests
# boot guests or start the instrumented binary for every task. make race RACE=drivers runs one tree.
RACE ?= server agent plugins drivers client e2e/virtual internal/storage/backup internal/lib/controller internal/lib/daemon internal/lib/debs internal/security/pki
RACE_QUICK := server/internal/core/consensus server/internal/core/api agent/internal/core/runner agent plugins server server/internal/core/dispatch server/internal/core/external \
	server/internal/security/keyring server/internal/core/state agent/internal/core/access agent/internal/workload/artifact agent/internal/network/dns agent/internal/core/health agent/internal/core/session \
	agent/internal/device agent/internal/device/kubelet agent/internal/storage/volume agent/internal/metal/netboot \
	drivers/exec/shim drivers/lease drivers/qemu/qmp client internal/lib/controller
PURE ?= server/internal/core/api/internal server/internal/core/fsm server/internal/core/rows agent/internal/storage/disk agent/internal/core/inventory agent/internal/workload/template \
	drivers/cgroup drivers/cloudinit drivers/config drivers/logs drivers/qemu/guest
# -race enables checkptr, which would abort the tests that corrupt bbolt pages instead of
# letting bbolt return an error.
CHECKPTR = -gcflags=go.etcd.io/bbolt/...=-d=checkptr=0
ALL_STAGES := lint check-generate compat layering unit race plugin-example provider kubernetes-module e2e
STAGES ?= $(ALL_STAGES)
# The lint stage runs go vet. Many tests mostly wait, so more packages run than there are CPUs.
# Go's test cache would repeat a random seed, and a skip after the missing program is installed.
TESTFLAGS ?= -p $(shell echo $$(($$(nproc) + 2))) -vet=off -timeout $(if $(BERTH_TEST_FULL),4h,40m) $(if $(BERTH_TEST_FULL)$(STRICT),-count=1)
# As root in CI, a failed installation or an unexpected skip fails the run. STRICT=1 does that anywhere.
STRICT ?= $(and $(CI),$(filter 0,$(shell id -u)))
TESTSUM = $(BUILD)/testsum $(if $(STRICT),-strict) -o $(BUILD)/results/$(AREA:%=%-)$@.json \
	$(if $(AREA),-area $(AREA) $(if $(BERTH_TEST_RESUME),-resume $(BERTH_TEST_RESUME)/$(REVISION)/$(AREA)-$@))
PACKAGES = $(GO) list ./... | grep -vE '^$(MODULE)/(e2e|e2e/chaos|hack/layering)$$'
# SLOW packages start first, so that the unit stage does not end with one of them running alone.
SLOW := drivers/qemu drivers/container e2e/virtual server/internal/core/consensus command server/internal/core/api server/internal/core/plan server/internal/core/fsm plugins
space := $(subst ,, )
below = ^$(MODULE)/($(subst $(space),|,$(strip $(1))))(/|$$)
RACE_PACKAGES = $(PACKAGES) | grep -E '$(call below,$(RACE))' | grep -vE '$(call below,$(PURE))'

# Property tests are reproducible in make test, and use random seeds in make test-full.
ifeq ($(BERTH_TEST_FULL),)
test: export RAPID_SEED ?= 1
endif

.PHONY: test
test: ## Run the CI suite (STAGES="unit e2e" selects stages)
	@rm -rf $(BUILD)/results
	@hack/stages $(STAGES)

# hack/testsum/areas.go assigns every test to one area. needs_AREA lists the targets that install its dependencies.
AREA :=
AREAS := core cluster scheduler workload container vm vm-driver hosts network traffic storage backup image fleet fleet-faults \
	security metal metal-boot packs packs-postgresql packs-stores packs-brokers packs-kubernetes console combinations release
needs_core := utilities qemu containers directory ovn lab opentofu terraform $(call tool,protoc-gen-openapiv3) releases
needs_core += python python-wheels schemathesis
needs_cluster := utilities lab qemu releases
needs_scheduler := utilities lab mpi
needs_scheduler += pytorch
needs_workload := utilities qemu containers prometheus releases
needs_workload += slurm slurm-clients
needs_container := utilities containers lab stargz
needs_vm := utilities qemu containers debian ovn lab storage browser releases
needs_vm-driver := utilities qemu containers
needs_hosts := utilities qemu containers ovn mmdebstrap deb signing releases
needs_network := utilities qemu containers ovn lab faketime firewalls sites haproxy
needs_traffic := utilities containers ovn lab haproxy prometheus
needs_storage := utilities qemu containers ovn lab storage faketime haproxy $(call tool,mock-driver) releases
needs_backup := utilities qemu containers ovn lab storage releases
needs_image := utilities qemu containers browser skopeo cosign $(call tool,conformance)
needs_fleet := utilities containers ovn lab haproxy prometheus releases
needs_fleet-faults := utilities qemu containers lab
needs_security := utilities containers directory
needs_metal := utilities qemu containers browser
needs_metal-boot := utilities qemu containers debian
needs_packs := utilities containers ovn lab storage haproxy java releases
needs_packs-postgresql := utilities containers ovn lab storage haproxy releases
needs_packs-stores := utilities containers ovn lab storage mongodb releases
needs_packs-brokers := utilities containers ovn lab storage
needs_packs-kubernetes := utilities qemu containers ovn lab storage haproxy debian kubernetes releases
needs_console := utilities qemu containers ovn lab storage haproxy browser skopeo
needs_combinations := utilities qemu containers ovn lab storage haproxy
needs_release := utilities qemu containers ovn lab storage haproxy releases
NEEDS = $(if $(AREA),$(needs_$(AREA)),qemu components releases)

# Results are kept by commit, and by a hash of the uncommitted changes when their stage starts.
CHANGES = { git diff --binary HEAD; git ls-files -oz --exclude-standard | xargs -0r sha256sum; }
REVISION ?= $(shell git rev-parse --short=12 HEAD)$(if $(shell git status --porcelain),-$(shell $(CHANGES) | sha256sum | cut -c1-8))

# $(call full_stages,AREAS) are the stages that the full suite has for those areas.
full_stages = unit race e2e $(if $(filter core,$(1)),layering plugin-example provider) $(if $(filter packs-kubernetes,$(1)),kubernetes-module)
FULL_AREAS = $(filter $(or $(AREA),%),$(AREAS))

.PHONY: test-full
test-full: ## Run or resume the full suite, with guests, labs and long simulations (AREA=storage selects areas)
	@$(foreach a,$(AREA),$(if $(filter $(a),$(AREAS)),,$(error unknown area "$(a)"; the areas are: $(AREAS))))
	@$(if $(filter file,$(origin STAGES)),,$(foreach s,$(filter-out $(call full_stages,$(FULL_AREAS)),$(or $(STAGES),none)), \
		$(error the selected areas have no stage "$(s)"; their stages are: $(strip $(call full_stages,$(FULL_AREAS))))))
	@rm -rf $(BUILD)/results
	@export BERTH_TEST_FULL=1 BERTH_TEST_RESUME=$(BUILD)/full PATH="$$PATH:$(abspath $(TOOLS))"; \
		echo "Tests that pass are recorded in $$BERTH_TEST_RESUME/$(REVISION), and do not run again."; \
		hack/stages $(addprefix area-,$(FULL_AREAS))

.PHONY: $(AREAS:%=area-%)
$(AREAS:%=area-%): area-%:
	@$(MAKE) --keep-going AREA=$* testsum $(filter $(call full_stages,$*),$(STAGES))

# Unless the run is strict, a failed installation only causes the tests that need it to be skipped.
.PHONY: needs
needs:
	@$(MAKE) $(if $(STRICT),,--ignore-errors) modules $(filter-out releases,$(NEEDS))

# Some tests compile programs in a network namespace, where Go cannot download anything.
.PHONY: modules
modules:
	@$(GO) mod download

# Programs that Debian lacks come from conda-forge, with micromamba.
# $(call conda,DIRECTORY,PACKAGES,PROGRAMS) links the programs into $(TOOLS).
conda = micromamba create -q -y --override-channels -c conda-forge -p $(abspath $(TOOLS))/$(1) $(2) && \
	ln -sf $(3:%=$(1)/bin/%) $(TOOLS)

# Compiling cosign takes many minutes.
.PHONY: cosign
cosign:
	@command -v cosign >/dev/null || [ -x $(TOOLS)/cosign ] || { $(call conda,cosign-env,cosign=3.0.4,cosign); } || $(MAKE) $(call tool,cosign)

.PHONY: kubernetes
kubernetes: berth-kubernetes
	@hack/need dpkg-scanpackages dpkg-dev
	@hack/need jq jq
	@$(GO) -C kubernetes test -c -vet=off -o $(abspath $(TOOLS))/berth-csi-sanity ./internal/sanity
	@ln -sf $(abspath $(BUILD))/berth-kubernetes $(TOOLS)
	@$(GO) build -o $(TOOLS)/ ./hack/guest ./e2e/metallab
	@[ -x $(TOOLS)/kubelet-1.34.3 ] || { $(call conda,kubernetes-old,kubernetes-server=1.33.4,kubelet) && mv $(TOOLS)/kubelet{,-1.33.4} && \
		$(call conda,kubernetes-new,kubernetes-server=1.34.3 kubernetes-client=1.34.3 coredns=1.8.4,kubelet kubectl coredns) && \
		mv $(TOOLS)/kubelet{,-1.34.3}; }

.PHONY: mongodb
mongodb:
	@[ -x $(TOOLS)/mongosh ] || { $(call conda,mongodb-env,mongodb=8.0.23 nodejs=24,mongod) && env=$(abspath $(TOOLS))/mongodb-env && \
		PATH=$$env/bin:$$PATH npm install --silent --global --prefix $$env --ignore-scripts --omit=optional mongosh@2.12.0 && \
		ln -sf mongodb-env/bin/mongosh $(TOOLS); }

.PHONY: opentofu
opentofu:
	@command -v tofu >/dev/null || [ -x $(TOOLS)/tofu ] || { $(call conda,opentofu-env,opentofu=1.11.5,tofu); }

.PHONY: signing
signing:
	@for need in 'gpg gpg gpg-agent' 'ar binutils' 'apt-ftparchive apt-utils' 'rpmsign rpm' 'createrepo_c createrepo-c' 'dnf dnf'; do hack/need $$need; done

.PHONY: mmdebstrap
mmdebstrap:
	@hack/need mmdebstrap mmdebstrap
	@hack/need mke2fs e2fsprogs

.PHONY: deb
deb:
	@$(MAKE) dist ARCHES=amd64

.PHONY: debian
debian: mmdebstrap
	$(GO) run ./hack/guest -debian

.PHONY: skopeo
skopeo:
	@hack/need skopeo skopeo

.PHONY: mpi
mpi:
	@hack/need mpicc openmpi-bin libopenmpi-dev

.PHONY: pytorch
pytorch:
	@[ -x $(TOOLS)/torchrun ] || { $(call conda,pytorch-env,'pytorch=2.13.0=cpu_generic*' python=3.12,torchrun); }

.PHONY: slurm
slurm:
	@hack/unpack $(UNPACKED)/slurm $(UNPACKED)/slurm/usr/sbin/slurmctld-wlm slurmctld slurmd slurm-client slurm-wlm-basic-plugins munge

# They are for the system's Python, which tasks see.
.PHONY: slurm-clients
slurm-clients: $(VENV)/.tools
	@hack/need /usr/bin/python3 python3
	@[ -d $(TOOLS)/slurm-clients/submitit ] || $(PIP) --python /usr/bin/python3 install --target $(TOOLS)/slurm-clients submitit==1.5.4 dask-jobqueue==0.9.0 dask==2026.11.0

.PHONY: schemathesis
schemathesis: $(VENV)/.tools
	@$(PIP) install --no-compile schemathesis==4.32.5 hypothesis==6.179.0

# The installation tests take the client's dependencies from here, because they have no network.
.PHONY: python-wheels
python-wheels: $(VENV)/.tools
	@$(PIP) download --dest $(VENV)/wheels -r python/requirements.txt

.PHONY: java
java:
	@hack/need javac default-jdk-headless

# -count=1: Go's test cache does not track the files that go list reads.
.PHONY: layering
layering: testsum
	$(TESTSUM) -- -count=1 ./hack/layering

.PHONY: unit
unit: testsum needs
	@$(TESTSUM) -- $(TESTFLAGS) $(SLOW:%=./%) $$($(PACKAGES))

.PHONY: qemu
qemu:
	@hack/need qemu-system-x86_64 qemu-system-x86
	@hack/need qemu-img qemu-utils
	@hack/need /usr/share/OVMF/OVMF_CODE_4M.fd ovmf
	@hack/need qemu-system-aarch64 qemu-system-arm
	@hack/need /usr/share/AAVMF/AAVMF_CODE.fd qemu-efi-aarch64
	@hack/need swtpm swtpm
	@hack/need lzop lzop
	@$(if $(BERTH_TEST_FULL),[ -e /usr/lib/qemu/virtiofsd ] || hack/need /usr/libexec/virtiofsd virtiofsd)

# The real components that container, network and device tests run. Daemons are only unpacked,
# because installing their packages starts system services.
export UNPACKED ?= $(abspath $(TOOLS))/unpacked
export PATH := $(PATH):/usr/sbin:$(UNPACKED)/usr/bin:$(UNPACKED)/usr/sbin:$(UNPACKED)/sbin:$(UNPACKED)/usr/lib/openvswitch-switch
.PHONY: ovn
ovn:
	@hack/unpack $(UNPACKED) ovn-northd openvswitch-common openvswitch-switch ovn-common ovn-central ovn-host

.PHONY: faketime
faketime:
	@hack/unpack $(UNPACKED) faketime faketime libfaketime

.PHONY: firewalls
firewalls:
	@hack/need dbus-daemon dbus-daemon
	@hack/need busctl systemd
	@hack/unpack $(UNPACKED) ufw ufw
	@hack/unpack $(UNPACKED) firewalld firewalld python3-firewall python3-nftables python3-dbus python3-gi gir1.2-glib-2.0 python3-jsonschema python3-attr python3-pyrsistent libnftables1 libnm0

.PHONY: sites
sites:
	@hack/unpack $(UNPACKED) gobgpd gobgpd
	@hack/unpack $(UNPACKED) bird bird2
	@hack/unpack $(UNPACKED) tayga tayga
	@hack/unpack $(UNPACKED) charon-systemd charon-systemd strongswan-libcharon strongswan-swanctl libstrongswan libstrongswan-standard-plugins libcharon-extra-plugins

.PHONY: storage
storage:
	@hack/need mkfs.xfs xfsprogs
	@hack/need restic restic
	@hack/need fusermount3 fuse3
	@hack/need qemu-storage-daemon qemu-system-common
	@hack/need /usr/lib/$$(uname -m)-linux-gnu/qemu/block-rbd.so qemu-block-extra
	@hack/need /usr/lib/python3/dist-packages/ceph_daemon.py python3-ceph-argparse python3-prettytable python3-rados
	@hack/unpack $(UNPACKED) rbd ceph-common
	@hack/unpack $(UNPACKED) ceph-osd ceph-base ceph-mon ceph-osd
	@hack/need /usr/lib/python3/dist-packages/ceph/__init__.py python3-ceph-common python3-cephfs python3-rbd python3-dateutil python3-openssl python3-requests python3-yaml
	@hack/unpack $(UNPACKED) ceph-mgr ceph-mgr ceph-mgr-modules-core
	@hack/unpack $(UNPACKED) radosgw radosgw
	@$(if $(BERTH_TEST_FULL),hack/unpack $(UNPACKED) rbd-mirror rbd-mirror)
	@hack/need s3cmd s3cmd
	@hack/unpack $(UNPACKED) ganesha.nfsd nfs-ganesha nfs-ganesha-vfs rpcbind
	@hack/unpack $(UNPACKED) cryptsetup cryptsetup-bin
	@hack/unpack $(UNPACKED) ceph-mds ceph-mds
	@hack/unpack $(UNPACKED) ceph-fuse ceph-fuse
	@$(if $(BERTH_TEST_FULL),hack/unpack $(UNPACKED) smartctl smartmontools && hack/unpack $(UNPACKED) smbd samba samba-libs samba-common-bin)

.PHONY: containers
containers:
	@hack/need containerd containerd
	@hack/need runc runc
	@hack/need tini-static tini
	@hack/need iptables iptables
	@hack/need /usr/lib/cni/bridge containernetworking-plugins
	@hack/need redis-cli redis-tools
	@hack/need fusermount3 fuse3
	@hack/unpack $(UNPACKED) docker-registry docker-registry
	@hack/unpack $(UNPACKED) lxcfs lxcfs
	@hack/need catatonit catatonit
	@hack/need bindfs bindfs
	@$(if $(BERTH_TEST_FULL),hack/runsc $(UNPACKED))

.PHONY: stargz
stargz:
	@hack/unpack $(UNPACKED) ctr-remote stargz-snapshotter
	$(GO) -C hack/stargz build -o $(abspath $(TOOLS))/ .

.PHONY: haproxy
haproxy:
	@hack/unpack $(UNPACKED) haproxy haproxy
	@hack/unpack $(UNPACKED) pebble pebble
	@hack/unpack $(UNPACKED) knotd knot
	@hack/need wrk wrk
	@hack/need /usr/sbin/dnsmasq dnsmasq-base
	@hack/need dig bind9-dnsutils

.PHONY: directory
directory:
	@hack/unpack $(UNPACKED) slapd slapd

.PHONY: prometheus
prometheus:
	@hack/unpack $(UNPACKED) prometheus prometheus
	@hack/unpack $(UNPACKED) prometheus-alertmanager prometheus-alertmanager

.PHONY: browser
browser:
	@hack/need chromium-headless-shell chromium-headless-shell

# Small programs that tests of many areas run.
.PHONY: utilities
utilities:
	@status=0; for need in 'gcc gcc libc6-dev' 'busybox busybox-static' 'ip iproute2' 'lstopo-no-graphics hwloc-nox' 'python3 python3' \
		'curl curl' 'openssl openssl' 'bzip2 bzip2' 'xz xz-utils' 'zstd zstd' 'sfdisk fdisk' 'mke2fs e2fsprogs' 'mtype mtools' \
		'minisign minisign' 'mkfs.xfs xfsprogs' 'restic restic' 'tcpdump tcpdump' 'ssh openssh-client' 'rsync rsync'; do hack/need $$need || status=1; done; exit $$status

# The dependencies of make test, other than QEMU.
.PHONY: components
components: utilities containers ovn lab sites storage haproxy directory prometheus browser skopeo $(call tool,protoc-gen-openapiv3)
components: python

.PHONY: race
race: testsum needs
	@CGO_ENABLED=1 GORACE='atexit_sleep_ms=0 suppressions=$(CURDIR)/hack/race-suppressions' $(TESTSUM) -short -- -race $(CHECKPTR) $(TESTFLAGS) \
		$(if $(BERTH_TEST_FULL)$(filter-out file,$(origin RACE)),$$($(RACE_PACKAGES)),$(RACE_QUICK:%=./%))

.PHONY: plugin-example
plugin-example: testsum
	@test -e examples/driver-plugin/go.mod || { echo 'examples/driver-plugin has no go.mod'; exit 1; }
	$(TESTSUM) -C examples/driver-plugin -- $(TESTFLAGS) ./...

.PHONY: provider
provider: testsum
	$(TESTSUM) -C terraform -- $(TESTFLAGS) ./...

# The module's other packages import client-go, which takes minutes to compile. Only the full suite lints and runs them.
KUBERNETES_QUICK := $(addprefix ./internal/,balancer csidriver nodepool project)
.PHONY: kubernetes-module
kubernetes-module: testsum $(call tool,golangci-lint)
	$(TESTSUM) -C kubernetes -- $(TESTFLAGS) $(KUBERNETES_QUICK)
	cd kubernetes && $(abspath $(TOOLS))/golangci-lint run $(if $(BERTH_TEST_FULL),./...,$(KUBERNETES_QUICK))

# -count=1: Go's test cache does not track the binary.
E2E_RELEASES = $(if $(filter releases,$(NEEDS)),$(RELEASED_BINARIES))
.PHONY: e2e
e2e: testsum build needs $(E2E_RELEASES)
	BERTH_BINARY=$(abspath $(BUILD)/berth) BERTH_RELEASED_BINARIES=$(subst $(space),:,$(abspath $(E2E_RELEASES))) \
		BERTH_DIST=$(abspath $(BUILD)/dist) $(TESTSUM) -- -count=1 $(TESTFLAGS) ./e2e ./e2e/chaos

FAULTS ?= 200
SEED ?= 1
.PHONY: chaos
chaos: build ## Inject faults into real 3- and 5-server clusters; needs root (FAULTS=200, SEED=1)
	@hack/need ip iproute2
	BERTH_BINARY=$(abspath $(BUILD)/berth) $(GO) test ./e2e/chaos -run TestChaos -count=1 -v -timeout 0 -faults $(FAULTS) -seed $(SEED)

.PHONY: test-dist
test-dist: deb utilities qemu mmdebstrap $(RELEASED)/.build/berth ## Install, upgrade, reboot and remove the .deb in Debian 13 guests; needs root
	BERTH_BINARY=$(abspath $(BUILD)/berth) BERTH_DIST=$(abspath $(BUILD)/dist) BERTH_RELEASED_BINARIES=$(abspath $(RELEASED)/.build/berth) \
		BERTH_TEST_FULL=1 $(GO) test ./e2e -run 'TestSystemdHost$$' -count=1 -v -timeout 4h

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
bench: build needs $(RELEASED)/.build/berth ## Run the benchmarks and print their goals (BENCH=regexp, BENCHTIME=1s)
	@GO='$(GO)' UNPACKED=$(UNPACKED) BERTH=$(BUILD)/berth RELEASED=$(RELEASED)/.build/berth hack/bench '$(BENCH)' '$(BENCHTIME)' '$(BENCHSCHEDULER)' $(BENCHMARKED)

##### Lint and generate

SCRIPTS = hack/dist hack/sign examples/networks/ovs-switch-hook.sh $(wildcard packaging/scripts/*.sh e2e/testdata/systemd/*.sh e2e/testdata/package/*.sh) \
	hack/bench-first-packet hack/bench-idle hack/bench-standby hack/bench-clone hack/bench-ceph hack/bench-best-effort e2e/testdata/tenant/vm.sh hack/compat hack/unpack hack/qemu-igb hack/runsc hack/released e2e/demo/workloads.sh e2e/demo/metal.sh e2e/demo/cloud.sh e2e/cloudlab/cloudlab e2e/demo/storage.sh $(wildcard e2e/cloudlab/*.sh e2e/testdata/cloud/*.sh e2e/testdata/storage/*.sh) \
	e2e/cloudlab/packtest e2e/demo/postgresql.sh hack/bench-postgresql $(wildcard e2e/testdata/packs/*.sh internal/packs/pack/catalogue/*/files/*.sh internal/packs/pack/library/*/*.sh) \
	e2e/testdata/container/journey.sh \
	hack/bench-import examples/import/make-ova.sh \
	hack/bench-slurm $(wildcard e2e/testdata/slurm/*.sh e2e/testdata/slurm/*.sbatch) examples/slurm/train.sbatch \
	agent/internal/storage/lvm/host.sh e2e/demo/training.sh e2e/testdata/mpi/run.sh $(wildcard e2e/testdata/combinations/*.sh e2e/testdata/release/*.sh e2e/testdata/hosts/*.sh e2e/testdata/faults/*.sh)
SCRIPTS += hack/maven-pins hack/bench-kafka examples/packs/kafka.sh examples/packs/rocketmq.sh
SCRIPTS += e2e/testdata/schemathesis/run.sh e2e/testdata/torchrun/run.sh

# ruff checks all of these, and mypy those that are not tests.
PYTHON_SOURCES = python/src python/generate.py python/hatch_build.py examples/python examples/training
PYTHON_TESTS = python/tests e2e/testdata/schemathesis
RUFF = $(VENV)/bin/ruff --config python/pyproject.toml --config 'cache-dir="$(BUILD)/ruff"' --config 'src=["python/src"]'
PYTHON_TESTS += e2e/testdata/slurm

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
