// Package nodepool describes the VMs of node pools, and plans their creation and replacement. It does no I/O.
package nodepool

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"al.essio.dev/pkg/shellescape"

	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Label is the label of a node that names its pool.
const Label = "berth.local/pool"

// Pool is an entry of the pack's variable node_pools.
type Pool struct {
	Count      int               `json:"count"`
	Image      string            `json:"image"`
	Size       string            `json:"size"`
	DiskGiB    uint64            `json:"disk_gib"`
	Labels     map[string]string `json:"labels"`
	Taints     []string          `json:"taints"`
	HostPool   string            `json:"host_pool"`
	MaxPerHost int               `json:"max_per_host"`
}

// Cluster holds what all workers of a cluster have in common.
type Cluster struct {
	Name string
	// ID distinguishes the cluster from an earlier one of the same name.
	ID             string
	Network        string
	SecurityGroups []string
	StoragePool    string
	// Script installs a worker. It reads the variables TOKEN, CA, NODE_LABELS and NODE_TAINTS.
	Script string
	// CA is the cluster's CA certificate. Each start of a task signs another for the same key, so templates omit it.
	CA []byte `json:"-"`
}

// ClusterID returns the ID of an installation whose CA has a public key.
// A copy under another name may be given the same key, but must not own the original's resources.
func ClusterID(name, key string) string {
	return fmt.Sprintf("%.16x", sha256.Sum256([]byte(name+"/"+key)))
}

// Owner marks a VM as a worker. Resources have no labels, so it is the second line of the user data.
type Owner struct {
	Cluster string `json:"cluster"`
	// VM is the VM's own name, which a clone does not have.
	VM       string `json:"vm"`
	Pool     string `json:"pool"`
	Template string `json:"template"`
}

const header = "#!/bin/sh\n# berth-kubernetes "

// Owner returns the mark of a VM, and whether it is a worker of the cluster.
func (c Cluster) Owner(name string, vm *berthv1.VM) (o Owner, ok bool) {
	rest, ok := strings.CutPrefix(vm.GetUserData(), header)
	line, _, _ := strings.Cut(rest, "\n")
	ok = ok && json.Unmarshal([]byte(line), &o) == nil && o.Cluster == c.ID && o.VM == name
	return o, ok
}

// Prefix returns the start of the names of the cluster's VMs.
func (c Cluster) Prefix() string { return fmt.Sprintf("%.16s-", c.Name) }

// NewName returns a name for a VM of a pool. Its last six characters are the ID of the VM's bootstrap token.
func (c Cluster) NewName(pool string) string {
	return fmt.Sprintf("%s%.15s-%.6s", c.Prefix(), pool, strings.ToLower(rand.Text()))
}

// TokenID returns the ID of a worker's bootstrap token.
func TokenID(vm string) string { return vm[strings.LastIndexByte(vm, '-')+1:] }

// Template returns a digest of everything that defines a pool's VMs. A worker with another one is replaced.
func (c Cluster) Template(name string, p Pool) string {
	p.Count, c.StoragePool = 0, cmp.Or(c.StoragePool, "local") // the pack's earlier default, whose change must replace no worker
	data, _ := json.Marshal([]any{c, name, p})                 // it has only strings and numbers
	return fmt.Sprintf("%.6x", sha256.Sum256(data))
}

// VM returns a new worker of a pool, which joins with a bootstrap token.
func (c Cluster) VM(name, pool string, p Pool, token string) *berthv1.VM {
	owner := Owner{Cluster: c.ID, VM: name, Pool: pool, Template: c.Template(pool, p)}
	mark, _ := json.Marshal(owner) // it has only strings
	labels := []string{Label + "=" + pool}
	for _, key := range slices.Sorted(maps.Keys(p.Labels)) {
		labels = append(labels, key+"="+p.Labels[key])
	}
	vm := &berthv1.VM{
		Image: p.Image, Size: p.Size, NodePool: p.HostPool, Power: berthv1.VMRunning,
		// The root disk keeps the SCSI controller plugged in. Removing it with the last volume would need the guest's consent.
		Disks:    []*berthv1.VMDisk{{Name: vmkind.RootDisk, SizeMib: p.DiskGiB << 10, Pool: c.StoragePool, Bus: "scsi"}},
		Networks: []*berthv1.VMNetwork{{Name: c.Network, SecurityGroups: c.SecurityGroups}},
		UserData: fmt.Sprintf("%s%s\nTOKEN=%s\nCA=%s\nNODE_LABELS=%s\nNODE_TAINTS=%s\n%s",
			header, mark, shellescape.Quote(token), base64.StdEncoding.EncodeToString(c.CA), shellescape.Quote(strings.Join(labels, ",")), shellescape.Quote(strings.Join(p.Taints, ",")), c.Script),
	}
	if p.MaxPerHost > 0 { // per template, so that a replacement can start next to its predecessor
		vm.Constraints = []*berthv1.Constraint{{Attribute: "node.id", Operator: "distinct_property", Value: strconv.Itoa(p.MaxPerHost), Among: c.Prefix() + owner.Template}}
	}
	return vm
}
