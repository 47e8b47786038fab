package main

// defaultArea has the packages and tests that no rule assigns.
const defaultArea = "core"

// area is a part of the full and release tiers. Its fields are lists of words.
type area struct {
	name string
	// packages are directory trees. A feature's area also has the trees of its name in featureTrees.
	packages string
	// tests are prefixes of the names of e2e tests and scripts. The area's name is one such prefix.
	// Case, hyphens and underscores are ignored.
	tests string
	// needs are the targets in hack/needs.mk that install the dependencies of the full tier, and
	// releaseNeeds the further ones of the release tier. An area without needs is only in the release tier.
	needs, releaseNeeds string
	// stages are make targets that run in addition to commonStages.
	stages string
}

var featureTrees = []string{"server/internal/", "agent/internal/", "command/", "internal/"}

const (
	commonStages = "unit race e2e"
	// lab and cephLab are the needs of e2e/cloudlab with containers and tenant networks, and with Ceph.
	lab     = "utilities containers ovn lab "
	cephLab = lab + "qemu storage ceph haproxy "
	packLab = lab + "storage haproxy released-packs "
)

// areas lists all areas in the order in which they run. Where several rules match, the longest wins.
var areas = []area{
	{
		name: defaultArea, packages: "server/internal/core/api server/internal/core/console",
		needs: lab + "qemu storage directory protoc-gen-openapiv3", stages: "layering portable",
	},
	{
		name: "clients", tests: "go_install python schemathesis terraform",
		needs: lab + "qemu opentofu terraform python python-wheels schemathesis", stages: "plugin-example provider",
	},
	{
		name: "cluster", packages: "server server/internal/core e2e/chaos", tests: "agent dead_server node recover servers snapshot",
		needs: "utilities lab",
	},
	{
		name: "upgrade", tests: "release_upgrade stored_data",
		needs: packLab + "qemu releases",
	},
	{
		name: "scheduler", packages: "scheduler server/internal/core/external server/internal/core/plan server/internal/core/schedule",
		tests: "limits open_mpi place preempt queue torchrun training",
		needs: "utilities lab mpi ganeti", releaseNeeds: "pytorch",
	},
	{name: "virtual", packages: "e2e/virtual", needs: "utilities"},
	{
		name: "workload", packages: "agent drivers",
		tests: "alloc autoscale batch disk dispatched guard idle interactive job lifecycle plugin recurring resize roles rollout schedule " +
			"sidecar slurm standby sticky template time_share wait_for",
		needs: "utilities qemu containers prometheus slurm slurm-clients apptainer",
	},
	{name: "container", packages: "drivers/container", tests: "bridge convert", needs: "utilities containers lab stargz"},
	{name: "vm", tests: "machine", needs: lab + "qemu debian storage", releaseNeeds: "ceph browser"},
	{
		name: "vm-import", packages: "internal/vm/disksum internal/vm/vmimport internal/vm/vsphere", tests: "vm_ova",
		needs: lab + "qemu debian",
	},
	{name: "vm-driver", packages: "drivers/cloudinit drivers/qemu plugins", needs: "utilities qemu containers cloud-init"},
	{name: "device", packages: "agent/internal/core/inventory", tests: "sriov", needs: "utilities qemu containers fabric"},
	{
		name: "hosts", packages: "command/fleet/doctor command/fleet/hostsetup internal/lib/distro", tests: "arm64 package standby_guest",
		needs: "utilities qemu signing",
	},
	{
		name: "network", packages: "internal/engine/netfilter internal/engine/ovn internal/testkit/ovntest",
		tests: "clean_reboot cloud growing_networks port_forward tenant",
		needs: lab + "qemu storage faketime firewalls sites haproxy",
	},
	{
		name: "network-sites", packages: "agent/internal/network/sites internal/engine/strongswan", tests: "kernel_datapath sites",
		needs: lab + "qemu sites haproxy",
	},
	{
		name: "traffic", packages: "internal/engine/haproxy",
		tests: "balancer canary certificates cloud_balancer cloud_certificates clusters federation load_balancer mesh peer",
		needs: lab + "haproxy prometheus",
	},
	{name: "storage", packages: "drivers/storage", tests: "csi volume", needs: cephLab + "mock-driver"},
	{name: "storage-backends", packages: "agent/internal/storage/manager", needs: cephLab + "kernel-storage"},
	{name: "storage-ceph", tests: "storage_buckets storage_demo storage_faults", needs: cephLab},
	{name: "storage-ceph-hosts", tests: "storage_on_hosts", needs: cephLab + "faketime"},
	{name: "storage-ceph-sites", tests: "storage_operations storage_second_site", needs: cephLab},
	{name: "storage-san", packages: "agent/internal/storage/lun agent/internal/storage/lvm", needs: lab + "qemu storage kernel-storage"},
	{
		name: "backup", packages: "agent/internal/storage/backup internal/storage/backup",
		tests: "cluster_backup disaster replace_host vm_backup vm_restore vm_volume",
		needs: cephLab,
	},
	{name: "image", tests: "registry", needs: lab + "qemu browser skopeo cosign conformance"},
	{name: "fleet", tests: "capacity conditions drain maint otlp pool_power prometheus rebalance remediation", needs: lab + "haproxy prometheus qemu"},
	{name: "fleet-check", packages: "internal/fleet/probe server/internal/fleet/clustercheck", needs: lab + "qemu storage"},
	{name: "fleet-faults", tests: "faults", needs: "utilities qemu containers lab"},
	{name: "health", tests: "alerts", needs: "utilities prometheus"},
	{name: "history", needs: "utilities"},
	{name: "security", tests: "access key_service project secrets secure users", needs: "utilities containers directory"},
	{name: "metal", tests: "machines", needs: "utilities qemu containers browser"},
	{name: "metal-boot", tests: "metal_arm64 metal_debian metal_installer metal_media metal_uefi", needs: "utilities qemu containers debian"},
	{name: "packs", tests: "pack", needs: packLab + "java"},
	{name: "packs-postgresql", needs: packLab},
	{name: "packs-stores", tests: "packs_etcd packs_memcached packs_redis packs_zookeeper", needs: packLab},
	{name: "packs-databases", tests: "packs_mariadb packs_mongodb", needs: packLab + "mongodb"},
	{name: "packs-brokers", tests: "packs_activemq packs_kafka packs_rabbitmq packs_rocketmq", needs: packLab},
	{
		name: "packs-kubernetes", packages: "kubernetes",
		needs: "utilities", releaseNeeds: packLab + "qemu debian kubernetes", stages: "kubernetes-module",
	},
	{name: "console", needs: lab + "qemu storage haproxy browser skopeo directory"},
	{name: "manual", needs: lab + "qemu storage haproxy", stages: "docs"},
	{name: "combinations", tests: "release_tutorial", needs: cephLab},
	{name: "debian", tests: "hosts_engines systemd", releaseNeeds: lab + "qemu mmdebstrap deb releases"},
	{name: "kvm", tests: "release_kvm", releaseNeeds: lab + "qemu storage"},
	{name: "soak", tests: "release_at_limits release_soak", releaseNeeds: lab + "qemu storage haproxy"},
}
