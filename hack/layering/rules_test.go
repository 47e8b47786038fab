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

// schema is what every package may import.
var schema = []string{"proto", "problem"}

// features are the names of the directories below server/internal, agent/internal, internal and command.
var features = []string{"vm", "storage", "image", "network", "traffic", "workload", "device", "metal", "packs", "fleet", "security", "health", "history"}

var (
	serverFeatures = below("server/internal", features...)
	agentFeatures  = below("agent/internal", features...)

	// sharedByFeatures holds what a server's feature may import: the core, and the rules and measurements of other features.
	sharedByFeatures = below("server/internal", "core", "security", "metal", "image/imagestore", "storage/backuprules", "storage/footprint", "storage/lineage", "storage/volumerules",
		"fleet/telemetry", "fleet/upgradecheck", "fleet/usage", "workload/owned", "workload/slurm/record", "workload/specparse", "workload/varuse")
)

var (
	// onlyInTools holds the packages that only berth-tools links.
	onlyInTools = []string{"command/tools", "command/sim", "command/bench", "internal/workload/convert", "internal/workload/sheet/xlsx", "internal/vm/vsphere"}
	notInClient = append([]string{"server", "agent", "drivers", "plugins", "scheduler/sim", "command/host", "command/daemon"}, onlyInTools...)
)

func below(dir string, names ...string) (paths []string) {
	for _, name := range names {
		paths = append(paths, dir+"/"+name)
	}
	return paths
}

var rules = []rule{
	// Dependency direction. Each rule follows from a directory's place in the layout.
	{from: []string{"proto"}, forbid: []string{"module"},
		why: "every package imports proto, so it must have no dependencies"},
	{from: []string{"problem"}, forbid: []string{"module"}, except: []string{"proto"},
		why: "every package imports problem, so it may import only proto"},
	{from: []string{"internal/lib"}, forbid: []string{"module"}, except: schema,
		why: "the small libraries depend only on the schema"},
	{from: []string{"client"}, forbid: []string{"module"}, except: append([]string{"internal/lib"}, schema...),
		why: "the client depends only on the schema and the small libraries"},
	{from: []string{"scheduler/topology"}, forbid: []string{"module", "lib:"},
		why: "topology is plain values that the scheduler, the FSM and the agent share"},
	{from: []string{"scheduler"}, forbid: []string{"module"}, except: append([]string{"internal/security", "internal/lib/bytesize", "internal/lib/textenc"}, schema...),
		why: "the scheduler is used by the servers, dry runs and simulations"},
	{from: []string{"jobspec"}, forbid: []string{"module"}, except: append([]string{"internal"}, schema...),
		why: "parsing a spec must not depend on a cluster"},
	{from: []string{"plugins"}, forbid: []string{"module"}, except: append([]string{"drivers", "internal/lib"}, schema...),
		why: "plugins only carries the driver contract over gRPC"},
	{from: []string{"drivers"}, forbid: []string{"agent", "plugins", "internal/core"},
		why: "the agent calls drivers, which must be able to run out of process"},
	{from: []string{"internal"}, forbid: []string{"server", "agent", "plugins"},
		why: "internal holds what servers, agents and commands share"},
	{from: []string{"server"}, forbid: []string{"agent", "drivers", "plugins"}, except: []string{"drivers/egress"},
		why: "servers run no workloads, and share only the protos and the URL policy with agents"},
	{from: []string{"agent", "drivers", "plugins"}, forbid: []string{"server", "scheduler", "jobspec", "client"}, except: []string{"scheduler/topology"},
		why: "agents make no placement decisions, and can run another version than the servers"},
	{from: []string{"server"}, but: []string{"server/internal/packs"}, forbid: []string{"client"}, except: []string{"server/internal/packs"},
		why: "only packs act as a client of the API, with the caller's credentials (docs/develop/design/workloads.md)"},
	{from: []string{"cmd/berth"}, forbid: notInClient, except: []string{"internal/workload/convert/format"},
		why: "berth is a light client that also builds for macOS and Windows; berthd or berth-tools links such a command (cli.App.Delegate)"},
	{from: []string{"cmd/berthd"}, forbid: onlyInTools, except: []string{"internal/workload/convert/format"},
		why: "every helper process of berthd would initialize their libraries; berth-tools links them"},
	{but: []string{"cmd", "command", "e2e"}, forbid: []string{"command"},
		why: "command composes the programs and is not a library"},
	{from: []string{"command/internal"}, forbid: []string{"server", "agent", "drivers"},
		why: "every command imports the CLI's core, so it must not depend on a daemon"},
	{but: []string{"e2e", "hack"}, forbid: []string{"e2e", "hack"},
		why: "tests and tools are not part of the product"},

	// Packages that must stay small.
	{from: []string{"internal/lib/atomicfile", "internal/lib/distro"}, forbid: []string{"module", "lib:"},
		why: "external driver plugins link them, so they must have no dependencies"},
	{from: []string{"internal/workload/tasktool", "internal/fleet/probe"}, forbid: []string{"module"}, except: []string{"internal/lib/filecopy", "internal/lib/reexec", "internal/lib/streamio", "internal/fleet/probe"},
		why: "agents copy the tool into tasks"},
	{from: []string{"internal/image/diskimage", "internal/security/tenancy", "internal/core/resource"}, but: []string{"internal/core/resource/resourcetest"},
		forbid: []string{"module"}, except: append([]string{"internal/security/tenancy", "internal/lib"}, schema...),
		why: "they are formats and rules that every program shares, and name no kind"},

	// Features. Transitive checks stop at the core packages among the exceptions.
	{from: serverFeatures, but: []string{"server/internal/storage/backup"}, forbid: serverFeatures, except: sharedByFeatures,
		why: "package features connects the features; they share only security and the listed rules and measurements"},
	{from: []string{"server/internal/storage/backup"}, forbid: serverFeatures,
		except: append([]string{"server/internal/storage", "server/internal/image"}, sharedByFeatures...),
		why:    "backups use volumes and the image store, and no other feature"},
	{from: serverFeatures, forbid: []string{"server/internal/core/api", "server/internal/core/dispatch", "server/internal/features"},
		why: "a feature reaches the server only through feature.Host"},
	{from: []string{"server/internal/core/consensus", "server/internal/core/dispatch", "server/internal/core/fsm", "server/internal/core/plan", "server/internal/core/state"}, forbid: []string{"server/internal/core/feature", "server/internal/core/rpc"},
		why: "the core uses a feature's rules, but not its services and loops"},
	{from: agentFeatures, forbid: agentFeatures,
		except: below("agent/internal", "core", "device", "fleet/telemetry"),
		why:    "package agent connects the features; they share only the core, devices and measurements"},

	// Purity.
	{from: []string{"scheduler"}, forbid: pure,
		why: "same input, same output: no I/O, clock, log or randomness"},
	{from: []string{"server/internal/core/state", "server/internal/core/fsm", "server/internal/core/resourcerules", "internal/core/resource", "internal/core/kinds"},
		forbid: []string{"std:os", "std:net", "std:syscall", "std:math/rand", "std:crypto/rand", "std:hash/maphash"},
		except: []string{"std:net/netip"}, // value types without I/O
		why:    "every server applies the same log to the same state: no I/O and no randomness"},

	// One place for each library, so that it can be replaced there.
	{but: []string{"server"}, forbid: []string{"lib:github.com/hashicorp/raft"},
		why: "only servers use Raft"},
	{but: []string{"server/internal/core/consensus"}, forbid: []string{"lib:github.com/hashicorp/memberlist", "lib:github.com/hashicorp/raft-wal"},
		why: "gossip and the log store live behind server/internal/core/consensus"},
	{but: []string{"server/internal/core/consensus", "agent/internal/core/store", "server/internal/core/boltfile", "server/internal/history/journal", "server/internal/fleet/telemetry"}, forbid: []string{"lib:go.etcd.io/bbolt"},
		why: "files of state have one owner each: Raft's stable store, the agent's store, the history and the measured usage"},
	{but: []string{"command"}, forbid: []string{"lib:github.com/spf13/cobra"},
		why: "flags and help belong to the program"},
	{but: []string{"jobspec", "command", "internal/workload/convert"}, forbid: []string{"lib:github.com/hashicorp/hcl"},
		why: "only jobspec, command and the converter parse HCL"},
	{but: []string{"jobspec", "command", "drivers/cloudinit", "internal/workload/convert"}, forbid: []string{"lib:go.yaml.in/yaml"},
		why: "only jobspec, command, cloud-init handling and the converter parse YAML"},
	{but: []string{"internal/workload/convert"}, forbid: []string{"lib:github.com/compose-spec/compose-go"},
		why: "only the converter reads Compose files"},
	{but: []string{"drivers/cloudinit"}, forbid: []string{"lib:github.com/kdomanski/iso9660"},
		why: "one package builds seed media"},
	{but: []string{"plugins"}, forbid: []string{"lib:github.com/hashicorp/go-plugin"},
		why: "the plugin wire lives behind package plugins"},
	{but: []string{"drivers/qemu/qmp"}, forbid: []string{"lib:github.com/digitalocean/go-qemu"},
		why: "one package wraps QMP, with deadlines (docs/develop/design/workloads.md)"},
	{but: []string{"drivers/qemu/image", "internal/image/ocirepo", "internal/testkit/testimage"}, forbid: []string{"lib:github.com/google/go-containerregistry"},
		why: "it reads registries for VM images, imports and policies, and builds test images; nodes pull container images with containerd's client"},
	{but: []string{"server/internal/core/api/internal/distribution"}, forbid: []string{"lib:cuelabs.dev/go/oci"},
		why: "one package serves the OCI distribution API"},
	{from: []string{"internal/image/ocirepo", "drivers/egress"}, forbid: []string{"module"}, except: []string{"proto", "problem"},
		why: "servers share these packages with the CLI and with drivers"},
	{but: []string{"drivers/container", "drivers/internal/stage"}, forbid: []string{"lib:github.com/containerd/containerd"},
		why: "only the container driver talks to containerd, and package stage mounts its snapshots"},
	{but: []string{"agent/internal/network/dns", "server/internal/traffic/dns01", "internal/testkit/knottest", "internal/testkit/netnstest"}, forbid: []string{"lib:github.com/miekg/dns"},
		why: "one package serves DNS, and one updates it"},
	{but: []string{"agent/internal/metal/bmc", "internal/testkit/bmcsim"}, forbid: []string{"lib:github.com/bougou/go-ipmi"},
		why: "every BMC command goes through one serialized, rate-limited client"},
	{but: []string{"server/internal/security/people/directory", "internal/testkit/slapdtest"}, forbid: []string{"lib:github.com/go-ldap/ldap"},
		why: "one package queries directories, always over TLS"},
	{but: []string{"agent/internal/metal/netboot"}, forbid: []string{"lib:github.com/pin/tftp"},
		why: "boot files are served only through the netboot gate"},
	{but: []string{"internal/vm/vsphere"}, forbid: []string{"lib:github.com/vmware/govmomi"},
		why: "only the vSphere reader of berth-tools links govmomi"},
	{but: []string{"internal/workload/sheet/xlsx"}, forbid: []string{"lib:github.com/xuri/excelize"},
		why: "only the workbook reader of berth-tools links excelize"},
	{but: []string{"cmd/berth-device-nvidia"}, forbid: []string{"lib:github.com/NVIDIA/go-nvml"},
		why: "go-nvml needs cgo, and the other programs are static"},
	{but: []string{"agent/internal/network/sites"}, forbid: []string{"lib:github.com/strongswan/govici"},
		why: "one package controls strongSwan"},
	{but: []string{"server/internal/health/deliver"}, forbid: []string{"lib:github.com/wneessen/go-mail"},
		why: "one package sends mail, under the URL policy"},
	{but: []string{"jobspec/cron"}, forbid: []string{"lib:github.com/robfig/cron"},
		why: "one package defines cron behavior across clock changes"},
	{but: []string{"agent", "drivers", "command/fleet/doctor"}, forbid: []string{"lib:github.com/vishvananda/netlink", "lib:github.com/shirou/gopsutil"},
		why: "only host-side code inspects or changes the host"},
	{but: []string{"hack"}, forbid: []string{"lib:github.com/pkg/errors", "lib:github.com/stretchr/testify", "lib:github.com/golang/protobuf", "lib:github.com/sirupsen/logrus"},
		why: "the standard library (or google.golang.org/protobuf) does it"},
}

// vagueNames are package names that do not describe a purpose.
var vagueNames = []string{"util", "utils", "common", "types", "misc", "helper", "helpers", "base"}
