# The targets that install what tests and demos run. The Makefile includes this file, and
# hack/testsum/areas.go lists the targets of each area.

# Daemons are only unpacked, because installing their packages starts system services.
export UNPACKED ?= $(abspath $(TOOLS))/unpacked
export PATH := $(PATH):/usr/sbin:$(UNPACKED)/usr/bin:$(UNPACKED)/usr/sbin:$(UNPACKED)/sbin:$(UNPACKED)/usr/lib/openvswitch-switch

# Dependencies of e2e/cloudlab.
.PHONY: lab
lab:
	@for need in 'ip iproute2' 'ethtool ethtool' 'pgrep procps' 'curl curl'; do hack/need $$need; done

.PHONY: qemu
qemu: check-files
	@hack/need qemu-system-x86_64 qemu-system-x86
	@hack/need qemu-img qemu-utils
	@hack/need /usr/share/OVMF/OVMF_CODE_4M.fd ovmf
	@hack/need qemu-system-aarch64 qemu-system-arm
	@hack/need /usr/share/AAVMF/AAVMF_CODE.fd qemu-efi-aarch64
	@hack/need swtpm swtpm
	@hack/need lzop lzop
	@$(if $(BERTH_TEST_FULL),[ -e /usr/lib/qemu/virtiofsd ] || hack/need /usr/libexec/virtiofsd virtiofsd)

.PHONY: ovn
ovn:
	@hack/unpack $(UNPACKED) ovn-northd openvswitch-common openvswitch-switch ovn-common ovn-central ovn-host

.PHONY: fabric
fabric:
	@hack/unpack $(UNPACKED) lldpd lldpd
	@hack/unpack $(UNPACKED) ibsim ibsim-utils libumad2sim0 infiniband-diags

.PHONY: ganeti
ganeti:
	@hack/need hcheck ganeti-htools

.PHONY: faketime
faketime:
	@hack/unpack $(UNPACKED) faketime faketime libfaketime

.PHONY: cloud-init
cloud-init:
	@hack/need /usr/lib/python3/dist-packages/jinja2/__init__.py python3-jinja2
	@hack/need /usr/lib/python3/dist-packages/requests/__init__.py python3-requests
	@hack/need /usr/lib/python3/dist-packages/yaml/__init__.py python3-yaml
	@hack/need /usr/lib/python3/dist-packages/jsonschema/__init__.py python3-jsonschema
	@hack/unpack $(UNPACKED) cloud-init cloud-init python3-configobj python3-jsonpatch python3-json-pointer python3-netifaces python3-serial python3-six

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

# The servers and tools for the kernel's storage clients, which run in guests.
.PHONY: kernel-storage
kernel-storage:
	@hack/unpack $(UNPACKED) ganesha.nfsd nfs-ganesha nfs-ganesha-vfs rpcbind
	@hack/unpack $(UNPACKED) cryptsetup cryptsetup-bin
	@hack/unpack $(UNPACKED) smbd samba samba-libs samba-common-bin
	@$(GO) run ./hack/guest -kernel >/dev/null

.PHONY: ceph
ceph:
	@hack/need /usr/lib/$$(uname -m)-linux-gnu/qemu/block-rbd.so qemu-block-extra
	@hack/need /usr/lib/python3/dist-packages/ceph_daemon.py python3-ceph-argparse python3-prettytable python3-rados
	@hack/unpack $(UNPACKED) rbd ceph-common
	@hack/unpack $(UNPACKED) ceph-osd ceph-base ceph-mon ceph-osd
	@hack/need /usr/lib/python3/dist-packages/ceph/__init__.py python3-ceph-common python3-cephfs python3-rbd python3-dateutil python3-openssl python3-requests python3-yaml
	@hack/unpack $(UNPACKED) ceph-mgr ceph-mgr ceph-mgr-modules-core
	@hack/unpack $(UNPACKED) radosgw radosgw
	@$(if $(BERTH_TEST_FULL),hack/unpack $(UNPACKED) rbd-mirror rbd-mirror && hack/unpack $(UNPACKED) smartctl smartmontools)
	@hack/need s3cmd s3cmd
	@hack/unpack $(UNPACKED) ceph-mds ceph-mds
	@hack/unpack $(UNPACKED) ceph-fuse ceph-fuse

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
	@hack/need sqfs2tar squashfs-tools-ng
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
		'isoinfo genisoimage' 'minisign minisign' 'mkfs.xfs xfsprogs' 'restic restic' 'tcpdump tcpdump' 'ssh openssh-client' 'rsync rsync'; do hack/need $$need || status=1; done; exit $$status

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

.PHONY: apptainer
apptainer:
	@[ -x $(TOOLS)/apptainer ] || { $(call conda,apptainer-env,apptainer=1.4.5,apptainer); }

# They are for the system's Python, which tasks see.
.PHONY: slurm-clients
slurm-clients: $(VENV)/.tools
	@hack/need /usr/bin/python3 python3
	@[ -d $(TOOLS)/slurm-clients/snakemake ] || $(PIP) --python /usr/bin/python3 install --upgrade --target $(TOOLS)/slurm-clients \
		submitit==1.5.4 dask-jobqueue==0.9.0 dask==2027.1.0 \
		snakemake==9.27.2 snakemake-executor-plugin-slurm==2.8.0 snakemake-executor-plugin-slurm-jobstep==0.6.1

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

.PHONY: conformance mock-driver protoc-gen-openapiv3
conformance: $(call tool,conformance)
mock-driver: $(call tool,mock-driver)
protoc-gen-openapiv3: $(call tool,protoc-gen-openapiv3)

.PHONY: releases
releases: $(RELEASED)/.build/berth

# The upgrade tests of packs install the files of this release.
.PHONY: released-packs
released-packs:
	@hack/released 02982b6b $(BUILD)/released-02982b6b
