package main

import (
	"slices"
	"strings"
)

// module is the import path of the repository.
const module = "github.com/berthd/berth"

// defaultArea has the packages and tests that no rule assigns.
const defaultArea = "core"

// area is a part of the full suite. Where several rules match, the longest wins.
type area struct {
	name string
	// packages lists directory trees. The area also has the trees of its name in featureTrees.
	packages string
	// tests lists how the names of e2e tests and scripts start. The area's name is one such prefix.
	// Case, hyphens and underscores are ignored.
	tests string
}

var featureTrees = []string{"server/internal/", "agent/internal/", "command/internal/"}

// areas are in the order of AREAS in the Makefile, which also lists what each one installs.
var areas = []area{
	{defaultArea, "server/internal/core/api server/internal", ""},
	{"cluster", "server e2e/chaos", "agent dead_server node recover servers snapshot upgrade"},
	{"scheduler", "scheduler server/internal/core/external server/internal/core/plan server/internal/core/schedule e2e/virtual", "limits open_mpi place preempt queue torchrun training"},
	{
		"workload", "agent drivers",
		"alloc autoscale batch disk dispatched guard idle interactive job lifecycle plugin recurring resize roles rollout schedule sidecar slurm standby sticky template wait_for",
	},
	{"container", "drivers/container", "bridge convert"},
	{"vm", "cmd/berth-vsphere internal/vm/disksum internal/vm/vmdef internal/vm/vmimport internal/vm/vsphere", "machine"},
	{"vm-driver", "internal/image/diskimage drivers/cloudinit drivers/qemu plugins", ""},
	{"hosts", "agent/internal/device agent/internal/core/inventory command/fleet/doctor command/fleet/hostsetup internal/lib/distro", "arm64 device package sriov standby_guest systemd"},
	{"network", "agent/internal/network internal/engine/ovn internal/network/tenantnet internal/network/uplink internal/testkit/ovntest", "cloud kernel_datapath sites tenant"},
	{
		"traffic", "internal/engine/haproxy",
		"balancer canary certificates cloud_balancer cloud_certificates clusters federation load_balancer mesh peer",
	},
	{"storage", "agent/internal/storage/disks agent/internal/storage/volume drivers/storage", "csi volume"},
	{"backup", "agent/internal/storage/backup internal/storage/backup", "cluster_backup disaster replace_host upgrade_backups vm_backup vm_volume"},
	{"image", "internal/image/debimage internal/image/ocirepo server/internal/image/imagestore", "registry"},
	{"fleet", "server/internal/health server/internal/history command/history", "alerts conditions drain health history maint otlp prometheus rebalance remediation"},
	{"fleet-faults", "", "faults"},
	{"security", "internal/security/identity internal/security/pki", "access key_service project secrets secure users"},
	{"metal", "", "machines"},
	{"metal-boot", "", "metal_arm64 metal_debian metal_installer metal_media metal_uefi"},
	{"packs", "internal/packs/pack", "pack"},
	{"packs-postgresql", "", ""},
	{
		"packs-stores", "",
		"packs_activemq packs_etcd packs_mariadb packs_memcached packs_mongodb packs_rabbitmq packs_redis packs_zookeeper",
	},
	{"packs-brokers", "", "packs_kafka packs_rocketmq"},
	{"packs-kubernetes", "kubernetes", ""},
	{"console", "", ""},
	{"combinations", "", ""},
	{"release", "", ""},
}

func isArea(name string) bool {
	return slices.ContainsFunc(areas, func(a area) bool { return a.name == name })
}

// packageArea returns the area of the package with the given import path.
func packageArea(path string) string {
	return longestMatch(strings.TrimPrefix(path, module+"/")+"/", func(a area) []string {
		trees := strings.Fields(a.packages)
		for _, parent := range featureTrees {
			trees = append(trees, parent+a.name)
		}
		for i := range trees {
			trees[i] += "/"
		}
		return trees
	})
}

// nameArea returns the area that the name of an e2e test or script selects.
func nameArea(name string) string {
	return longestMatch(fold(name), func(a area) []string { return strings.Fields(fold(a.name + " " + a.tests)) })
}

func fold(name string) string {
	return strings.ToLower(strings.NewReplacer("_", "", "-", "").Replace(name))
}

func longestMatch(name string, prefixes func(area) []string) string {
	found, longest := defaultArea, 0
	for _, a := range areas {
		for _, prefix := range prefixes(a) {
			if len(prefix) > longest && strings.HasPrefix(name, prefix) {
				found, longest = a.name, len(prefix)
			}
		}
	}
	return found
}
