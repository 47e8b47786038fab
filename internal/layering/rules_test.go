package layering

// rule forbids imports. A pattern is a path in this module ("server"), the standard library
// ("std:os") or a dependency ("lib:github.com/spf13/cobra"), and includes its subpackages.
// "module" matches this whole module, and "lib:" every dependency.
//
// Imports within this module are checked transitively, stopping at the rule's exceptions, which
// have their own rules. External imports are checked only directly, because every package depends
// on gRPC, and so on the network, through proto.
type rule struct {
	from   []string // importers; all packages if only but is set
	but    []string
	forbid []string // forbidden imports
	except []string // exceptions; a package can always import its own subpackages
	why    string
}

// pure lists the imports that deterministic packages must not use.
var pure = []string{
	"std:os", "std:io/fs", "std:net", "std:syscall", "std:log", "std:math/rand", "std:crypto/rand",
	"std:hash/maphash", "std:runtime", "lib:google.golang.org/grpc", "lib:golang.org/x/sys", "lib:github.com/google/uuid",
}

var (
	serverFeatures = below("server/internal", "network", "traffic", "storage", "image", "fleet", "workload", "security", "metal", "packs", "vm", "health", "history")
	agentFeatures  = below("agent/internal", "network", "traffic", "storage", "image", "fleet", "workload", "metal", "device")

	// sharedByFeatures holds what a server's feature may import from the others, and the core packages that do.
	sharedByFeatures = append(below("server/internal", "feature", "workload/slurm/record", "rpc", "security", "metal", "storage/lineage", "storage/volumerules", "fleet/telemetry", "fleet/upgradecheck", "fleet/usage", "workload/owned", "workload/specparse", "workload/varuse"),
		"server/fsm", "server/plan", "server/schedule")
)

func below(dir string, names ...string) (paths []string) {
	for _, name := range names {
		paths = append(paths, dir+"/"+name)
	}
	return paths
}

var rules = []rule{
	// Dependency direction.
	{from: []string{"proto"}, forbid: []string{"module"},
		why: "every package imports proto, so it must have no dependencies"},
	{from: []string{"problem"}, forbid: []string{"module"}, except: []string{"proto"},
		why: "every package imports problem, so it may import only proto"},
	{from: []string{"internal/atomicfile", "internal/distro", "internal/lazyregexp", "internal/linklocal"}, forbid: []string{"module", "lib:"},
		why: "external driver plugins link them, so they must have no dependencies"},
	{from: []string{"internal/resource"}, forbid: []string{"module"}, except: []string{"internal/lazyregexp", "internal/tenancy", "internal/tenantnet", "proto", "problem"},
		why: "servers, agents and the CLI share the declarations of kinds"},
	{from: []string{"internal/backup"}, forbid: []string{"module"}, except: []string{"internal/lazyregexp", "internal/atomicfile", "internal/delay", "internal/distro", "internal/persist", "proto", "problem"},
		why: "agents, servers and the CLI share the format of backups"},
	{from: []string{"internal/tenancy"}, forbid: []string{"module"}, except: []string{"proto"},
		why: "the FSM, the scheduler, agents and drivers must agree on the names of deleted namespaces"},
	{from: []string{"internal/tasktool", "internal/filecopy"}, forbid: []string{"module"}, except: []string{"internal/filecopy"},
		why: "agents copy the tool into tasks, so it must stay small"},
	{from: []string{"internal/uplink"}, forbid: []string{"module"},
		why: "agents write these attributes, and the CLI reads them"},
	{from: []string{"topology"}, forbid: []string{"module", "lib:"},
		why: "topology is plain values that the scheduler, the FSM and the agent share"},
	{from: []string{"diskimage"}, forbid: []string{"module"}, except: []string{"proto", "problem"},
		why: "servers and drivers share the image checks, which depend only on the contents"},
	{from: []string{"jobspec"}, forbid: []string{"module"}, except: []string{"internal/lazyregexp", "internal/envfile", "internal/invisible", "internal/placeholder", "internal/resource", "internal/tenantnet", "proto", "problem"},
		why: "parsing a spec must not depend on a cluster"},
	{from: []string{"scheduler"}, forbid: []string{"module"}, except: []string{"internal/tenancy", "topology", "proto", "problem"},
		why: "the scheduler is used by the servers, dry runs and simulations"},
	{from: []string{"server"}, forbid: []string{"module"},
		except: []string{"internal/lazyregexp", "internal/slurm", "internal/unixuser", "internal/tenancy", "internal/backup", "internal/disksum", "internal/csidir", "client", "internal/apply", "internal/convert", "internal/heaplimit", "internal/pack", "internal/packref", "internal/debs", "internal/controller", "internal/diagnostics", "internal/resource", "internal/tenantnet", "internal/otlp", "internal/engine/cephx", "internal/engine/ovn", "internal/engine/haproxy", "internal/ocirepo", "internal/debimage", "internal/distro", "drivers/egress", "internal/atomicfile", "internal/daemon", "internal/delay", "internal/flowcontrol", "internal/linklocal", "internal/panics", "internal/startup", "scheduler", "internal/placeholder", "internal/queuepolicy", "jobspec", "internal/identity", "internal/pki", "topology", "diskimage", "proto", "problem"},
		why:    "servers run no workloads, and share only the protos with agents and clients"},
	{from: []string{"agent"}, forbid: []string{"module"},
		except: []string{"internal/lazyregexp", "internal/tasktool", "internal/slurm", "internal/unixuser", "internal/tenancy", "internal/backup", "internal/disksum", "internal/controller", "internal/diagnostics", "internal/resource", "internal/tenantnet", "internal/userns", "internal/otlp", "internal/engine/cephx", "internal/engine/ovn", "internal/engine/haproxy", "internal/atomicfile", "internal/daemon", "internal/delay", "internal/flowcontrol", "internal/linklocal", "internal/nbd", "internal/panics", "internal/startup", "internal/uplink", "drivers", "plugins", "internal/envfile", "internal/placeholder", "internal/gpuwire", "internal/identity", "topology", "diskimage", "proto", "problem", "internal/persist", "internal/debs", "internal/distro", "internal/engine/netfilter", "internal/engine/strongswan", "internal/csidir", "internal/pki/certs", "packaging/systemd"},
		why:    "agents make no placement decisions, and share only the protos with servers"},
	{from: []string{"drivers"}, forbid: []string{"module"}, except: []string{"internal/lazyregexp", "internal/memfd", "internal/slurm/stepd", "internal/tenancy", "internal/atomicfile", "internal/daemon", "internal/delay", "internal/linklocal", "internal/nbd", "topology", "diskimage", "proto", "problem", "internal/persist", "internal/debs", "internal/distro", "internal/csidir"},
		why: "a driver must be able to run out of process"},
	{from: []string{"plugins"}, forbid: []string{"module"}, except: []string{"internal/atomicfile", "drivers", "topology", "diskimage", "proto", "problem", "internal/persist", "internal/debs"},
		why: "plugins only carries the driver contract over gRPC"},
	{from: []string{"client"}, forbid: []string{"module"}, except: []string{"proto", "problem"},
		why: "other programs import the client: it must depend only on the API"},
	{from: []string{"cmd"}, forbid: []string{"module"}, except: []string{"command", "internal/quickstart", "internal/slurm", "internal/gpuwire", "internal/vsphere"},
		why: "main only calls command"},
	{but: []string{"cmd", "command", "e2e"}, forbid: []string{"command"},
		why: "command composes the program and is not a library"},
	{from: []string{"command/internal/cli"}, forbid: []string{"module"},
		except: []string{"internal/lazyregexp", "client", "command/config", "command/internal/ui", "command/near", "internal/atomicfile", "internal/clienttls", "internal/delay", "jobspec", "problem", "proto"},
		why:    "every command imports the CLI's core, so it must not depend on a command or a daemon"},
	{but: []string{"e2e", "hack", "internal/layering"}, forbid: []string{"e2e", "hack", "internal/layering"},
		why: "tests and tools are not part of the product"},

	// Features. Transitive checks stop at the core packages among the exceptions.
	{from: serverFeatures, but: []string{"server/internal/storage/backup"}, forbid: serverFeatures, except: sharedByFeatures,
		why: "package features connects the features; they share only security and the listed rules and measurements"},
	{from: []string{"server/internal/storage/backup"}, forbid: serverFeatures,
		except: append([]string{"server/internal/storage", "server/internal/image"}, sharedByFeatures...),
		why:    "backups use volumes and the image store, and no other feature"},
	{from: serverFeatures, forbid: []string{"server/api", "server/dispatch", "server/internal/features"},
		why: "a feature reaches the server only through feature.Host"},
	{from: []string{"server/consensus", "server/dispatch", "server/fsm", "server/plan", "server/state"}, forbid: []string{"server/internal/feature", "server/internal/rpc"},
		why: "the core uses a feature's rules, but not its services and loops"},
	{from: agentFeatures, forbid: agentFeatures,
		except: []string{"agent/access", "agent/runner", "agent/internal/hook", "agent/internal/device", "agent/internal/fleet/telemetry"},
		why:    "package agent connects the features; they share only devices, hooks and measurements"},

	// Forbidden even transitively.
	{from: []string{"server"}, forbid: []string{"agent", "drivers", "plugins"}, except: []string{"drivers/egress"},
		why: "servers and agents can run different versions, so they share only the protos"},
	{from: []string{"server"}, but: []string{"server/internal/packs"}, forbid: []string{"client"}, except: []string{"server/internal/packs"},
		why: "only packs act as a client of the API, with the caller's credentials (docs/adr/0041)"},
	{from: []string{"agent", "drivers", "plugins"}, forbid: []string{"server", "scheduler", "jobspec", "client"},
		why: "servers and agents can run different versions, so they share only the protos"},
	{from: []string{"drivers", "plugins"}, forbid: []string{"agent"},
		why: "the agent calls drivers; a driver that calls back cannot run out of process"},

	// Purity.
	{from: []string{"topology", "scheduler"}, forbid: pure,
		why: "same input, same output: no I/O, clock, log or randomness"},
	{from: []string{"server/state", "server/fsm", "server/internal/resourcerules", "internal/resource"},
		forbid: []string{"std:os", "std:net", "std:syscall", "std:math/rand", "std:crypto/rand", "std:hash/maphash"},
		except: []string{"std:net/netip"}, // value types without I/O
		why:    "every server applies the same log to the same state: no I/O and no randomness"},

	// One place for each library, so that it can be replaced there.
	{but: []string{"server"}, forbid: []string{"lib:github.com/hashicorp/raft"},
		why: "only servers use Raft"},
	{but: []string{"server/consensus"}, forbid: []string{"lib:github.com/hashicorp/memberlist", "lib:github.com/hashicorp/raft-wal"},
		why: "gossip and the log store live behind server/consensus"},
	{but: []string{"server/consensus", "agent/store", "server/internal/boltfile", "server/internal/history/journal", "server/internal/fleet/telemetry"}, forbid: []string{"lib:go.etcd.io/bbolt"},
		why: "files of state have one owner each: Raft's stable store, the agent's store, the history and the measured usage"},
	{but: []string{"command"}, forbid: []string{"lib:github.com/spf13/cobra"},
		why: "flags and help belong to the program"},
	{but: []string{"jobspec", "command", "internal/convert"}, forbid: []string{"lib:github.com/hashicorp/hcl"},
		why: "only jobspec, command and the converter parse HCL"},
	{but: []string{"jobspec", "command", "drivers/cloudinit"}, forbid: []string{"lib:github.com/goccy/go-yaml"},
		why: "only jobspec, command and cloud-init handling parse YAML"},
	{but: []string{"internal/convert"}, forbid: []string{"lib:github.com/compose-spec/compose-go"},
		why: "only the converter reads Compose files"},
	{but: []string{"drivers/cloudinit"}, forbid: []string{"lib:github.com/kdomanski/iso9660"},
		why: "one package builds seed media"},
	{but: []string{"plugins"}, forbid: []string{"lib:github.com/hashicorp/go-plugin"},
		why: "the plugin wire lives behind package plugins"},
	{but: []string{"drivers/qemu/qmp"}, forbid: []string{"lib:github.com/digitalocean/go-qemu"},
		why: "one package wraps QMP, with deadlines (docs/adr/0012)"},
	{but: []string{"drivers/qemu/image", "internal/ocirepo", "internal/testkit/testimage"}, forbid: []string{"lib:github.com/google/go-containerregistry"},
		why: "it reads registries for VM images, imports and policies, and builds test images; nodes pull container images with containerd's client"},
	{but: []string{"server/api/internal/distribution"}, forbid: []string{"lib:cuelabs.dev/go/oci"},
		why: "one package serves the OCI distribution API"},
	{from: []string{"internal/ocirepo", "drivers/egress"}, forbid: []string{"module"}, except: []string{"internal/lazyregexp", "internal/linklocal", "proto", "problem"},
		why: "servers share these packages with the CLI and with drivers"},
	{but: []string{"drivers/container"}, forbid: []string{"lib:github.com/containerd/containerd"},
		why: "only the container driver talks to containerd"},
	{but: []string{"agent/artifact"}, forbid: []string{"lib:github.com/hashicorp/go-getter"},
		why: "one package downloads artifacts, with unwanted features disabled"},
	{but: []string{"agent/dns", "server/internal/traffic/dns01", "internal/testkit/knottest", "internal/testkit/netnstest"}, forbid: []string{"lib:github.com/miekg/dns"},
		why: "one package serves DNS, and one updates it"},
	{but: []string{"agent/internal/metal/bmc", "internal/testkit/bmcsim"}, forbid: []string{"lib:github.com/bougou/go-ipmi"},
		why: "every BMC command goes through one serialized, rate-limited client"},
	{but: []string{"server/internal/security/people/directory", "internal/testkit/slapdtest"}, forbid: []string{"lib:github.com/go-ldap/ldap"},
		why: "one package queries directories, always over TLS"},
	{but: []string{"agent/internal/metal/netboot"}, forbid: []string{"lib:github.com/pin/tftp"},
		why: "boot files are served only through the netboot gate"},
	{but: []string{"cmd/berth-vsphere", "internal/vsphere"}, forbid: []string{"internal/vsphere", "lib:github.com/vmware/govmomi"},
		why: "govmomi would slow the start of every berth process"},
	{but: []string{"cmd/berth-device-nvidia"}, forbid: []string{"lib:github.com/NVIDIA/go-nvml"},
		why: "go-nvml needs cgo, and berth is a static binary"},
	{but: []string{"agent/internal/network/sites"}, forbid: []string{"lib:github.com/strongswan/govici"},
		why: "one package controls strongSwan"},
	{but: []string{"server/internal/health/deliver"}, forbid: []string{"lib:github.com/wneessen/go-mail"},
		why: "one package sends mail, under the URL policy"},
	{but: []string{"jobspec/cron"}, forbid: []string{"lib:github.com/robfig/cron"},
		why: "one package defines cron behavior across clock changes"},
	{but: []string{"agent", "drivers", "command/internal/doctor"}, forbid: []string{"lib:github.com/vishvananda/netlink", "lib:github.com/shirou/gopsutil"},
		why: "only host-side code inspects or changes the host"},
	{but: []string{"hack"}, forbid: []string{"lib:github.com/pkg/errors", "lib:github.com/stretchr/testify", "lib:github.com/golang/protobuf", "lib:github.com/sirupsen/logrus"},
		why: "the standard library (or google.golang.org/protobuf) does it"},
}

// vagueNames are package names that do not describe a purpose.
var vagueNames = []string{"util", "utils", "common", "types", "misc", "helper", "helpers", "base", "lib"}
