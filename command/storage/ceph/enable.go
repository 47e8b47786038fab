package ceph

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// defaultPoolLevel is the feature level of StoragePool.default.
const defaultPoolLevel = 5

// enableRun is one `berth storage enable`.
type enableRun struct {
	*app
	wipes                        []string
	network, memory, adopt, pool string
	failureDomain, s3Endpoint    string
	detach                       bool
	wait                         time.Duration
}

func (a *app) enableCommand() *cobra.Command {
	r := &enableRun{app: a}
	cmd := a.Leaf("enable [HOST[:DISK]...]", "Build a Ceph cluster from the hosts' empty disks, or add disks to it",
		"Lists the disks, asks, and then updates the ceph resource and declares a storage pool in it, which becomes the default for new volumes, VMs and packs. "+
			"Without arguments, it uses every empty disk. "+
			"A disk with any data is used only if -wipe names it. Run the command again to add hosts and disks. "+
			"To prepare a host, run berth host setup ceph on it.",
		r.run)
	f := cmd.Flags()
	f.StringArrayVar(&r.wipes, "wipe", nil, "erase and use this `HOST:DISK`; repeatable")
	f.StringVar(&r.network, "network", "", "IPv4 `subnet` for storage traffic; it cannot change later")
	f.StringVar(&r.memory, "osd-memory", "", "memory `size` that each disk's daemon aims to use; 4GiB at first")
	f.StringVar(&r.failureDomain, "failure-domain", "", "`domain` that each copy has to itself: host (at first) or rack")
	f.StringVar(&r.s3Endpoint, "s3-endpoint", "", "`URL` that buckets give to their clients, such as that of a load balancer")
	f.StringVar(&r.adopt, "adopt", "", "take over the Ceph cluster with this `ID`, which an earlier Berth cluster has left on the hosts")
	f.StringVar(&r.pool, "pool", "ceph", "`name` of the storage pool, if the cluster has none yet")
	a.WithYes(cmd)
	f.BoolVar(&r.detach, "detach", false, "do not wait")
	f.DurationVar(&r.wait, "wait", 15*time.Minute, "how long to wait for Ceph")
	return cmd
}

func (r *enableRun) run(ctx context.Context, args []string) error {
	c, err := r.API()
	if err != nil {
		return err
	}
	stored, err := getCeph(ctx, c)
	if err != nil {
		return err
	}
	p, err := r.plan(ctx, c, stored, args)
	if err != nil {
		return err
	}
	pool, exists, err := r.findPool(ctx, c)
	if err != nil {
		return err
	}
	version, err := c.Status.GetVersion(ctx, &berthv1.GetVersionRequest{})
	if err != nil {
		return err
	}
	if err := setCeph(ctx, c, stored, p.spec, true); err != nil { // before any disk is wiped
		return err
	}
	if err := r.confirmAndWipe(ctx, c, p); err != nil {
		return err
	}
	if err := setCeph(ctx, c, stored, p.spec, false); err != nil {
		return err
	}
	if !exists {
		isDefault := version.GetClusterFeatureLevel() >= defaultPoolLevel
		spec := resource.Encode(&berthv1.StoragePool{Rbd: &berthv1.RBDPool{Ceph: storagekind.Ceph.FixedName}, Default: isDefault})
		if _, err := c.Resources.SetResource(ctx, &berthv1.SetResourceRequest{Kind: storagekind.StoragePool.Name, Name: pool, Spec: spec, Check: true}); err != nil {
			return err
		}
		if isDefault {
			r.Printf("New volumes, VMs and packs go to the pool %s unless they name another. Existing ones stay where they are.\n", pool)
		} else {
			r.Printf("The pool %s is not the default, which needs feature level %d. Set default = true in it after the upgrade.\n", pool, defaultPoolLevel)
		}
	}
	if r.detach {
		r.Printf("Declared the Ceph cluster and the storage pool %s. Follow them with: berth storage status\n", pool)
		return nil
	}
	reason := func(r *berthv1.Resource) string { return r.GetStatus().GetReason() }
	if stored, err = r.await(ctx, c, storagekind.Ceph.Ref("", storagekind.Ceph.FixedName), r.wait, reason); err != nil {
		return err
	}
	if _, err := r.await(ctx, c, storagekind.StoragePool.Ref("", pool), r.wait, func(r *berthv1.Resource) string {
		return strings.TrimSuffix("connecting the nodes: "+reason(r), "connecting the nodes: ")
	}); err != nil {
		return err
	}
	status := storagekind.CephStatus(stored)
	r.Printf("Storage pool %s is ready, with %s.\n", pool, storagekind.CephRedundancy(status.GetCopies(), status.GetAcrossRacks()))
	return nil
}

// plan lists the disks, and returns the spec with the chosen ones.
func (r *enableRun) plan(ctx context.Context, c *client.Client, stored *berthv1.Resource, targets []string) (p *plan, err error) {
	p = &plan{spec: cmp.Or(storagekind.Ceph.Spec(stored), &berthv1.Ceph{}), status: storagekind.CephStatus(stored), targets: targets, wipes: r.wipes}
	p.fsid = cmp.Or(r.adopt, p.status.GetFsid())
	p.spec.Network, p.spec.Adopt = cmp.Or(r.network, p.spec.GetNetwork()), cmp.Or(r.adopt, p.spec.GetAdopt())
	p.spec.FailureDomain, p.spec.S3Endpoint = cmp.Or(r.failureDomain, p.spec.GetFailureDomain()), cmp.Or(r.s3Endpoint, p.spec.GetS3Endpoint())
	if r.memory != "" {
		if p.spec.OsdMemoryMib, err = jobspec.Quantity(r.memory, berthv1.Unit_UNIT_MIB); err != nil {
			return nil, problem.New(problem.Invalid, "-osd-memory", "%w", err)
		}
	}
	if i := slices.IndexFunc(r.wipes, func(text string) bool { return !strings.Contains(text, ":") }); i >= 0 {
		return nil, problem.New(problem.Invalid, "-wipe", "%q names no disk", r.wipes[i]).WithRemedy("use HOST:DISK from berth storage disks")
	}
	var nodes []string
	if len(targets) > 0 {
		for _, text := range slices.Concat(targets, r.wipes) {
			name, _, _ := strings.Cut(text, ":")
			nodes = append(nodes, name)
		}
	}
	hosts, err := listDisks(ctx, c, nodes)
	if err != nil {
		return nil, err
	}
	if r.adopt != "" && !slices.ContainsFunc(hosts, func(h *berthv1.HostDisks) bool { return h.GetFsid() == r.adopt }) {
		return nil, problem.New(problem.NotFound, "-adopt", "no host belongs to Ceph cluster %.80q", r.adopt).WithRemedy("see berth storage disks")
	}
	if err := p.choose(hosts); err != nil {
		return nil, err
	}
	r.printDisks(hosts, p.fsid, p.action)
	if len(p.spec.GetHosts()) == 0 {
		return nil, problem.New(problem.Conflict, "", "no host has an empty disk that Ceph can use").WithRemedy("fix the problems above, or erase a disk with -wipe HOST:DISK")
	}
	return p, nil
}

// findPool returns the name of a storage pool in the cluster, or else the name for a new one.
func (r *enableRun) findPool(ctx context.Context, c *client.Client) (name string, exists bool, _ error) {
	pools, err := cli.Resources(ctx, c, storagekind.StoragePool.Name)
	for _, pool := range pools {
		if storagekind.StoragePool.Spec(pool).GetRbd().GetCeph() != "" {
			return pool.GetName(), true, nil
		}
	}
	if r.pool == "local" || slices.ContainsFunc(pools, func(pool *berthv1.Resource) bool { return pool.GetName() == r.pool }) {
		return "", false, problem.New(problem.Exists, "-pool", "another storage pool is named %q", r.pool).WithRemedy("choose a name with -pool")
	}
	return r.pool, false, cmp.Or(err, storagekind.StoragePool.CheckName(r.pool))
}

func (r *enableRun) confirmAndWipe(ctx context.Context, c *client.Client, p *plan) error {
	if len(p.added) == 0 {
		r.Printf("No new disks.\n")
		return nil
	}
	var erased []string
	hosts, size := map[string]bool{}, uint64(0)
	for _, a := range p.added {
		if hosts[a.host.GetNodeId()], size = true, size+a.disk.GetSizeMib(); a.wipe {
			erased = append(erased, a.host.GetNodeName()+":"+a.disk.GetName())
		}
	}
	question := fmt.Sprintf("%s on %s (%s before replication), with %s?",
		ui.Count(len(p.added), "disk"), ui.Count(len(hosts), "host"), ui.MiB(size), storagekind.CephRedundancy(p.copies(), storagekind.SpreadsOverRacks(p.spec)))
	verb := "Use"
	if len(erased) > 0 {
		verb = "Permanently erase " + strings.Join(erased, ", ") + ", and use"
	}
	if err := r.Confirm("%s %s", verb, question); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, diskTimeout)
	defer cancel()
	for _, a := range p.added {
		if !a.wipe {
			continue
		}
		if _, err := c.HostDisks.WipeHostDisk(ctx, &berthv1.WipeHostDiskRequest{Node: a.host.GetNodeId(), Disk: a.disk.GetName(), Content: a.disk.GetContent()}); err != nil {
			return err
		}
		r.Printf("Erased %s:%s.\n", a.host.GetNodeName(), a.disk.GetName())
	}
	return nil
}
