package ceph

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
)

// commandTimeout limits each program. Ceph's own commands wait forever for a manager or an OSD.
const commandTimeout = 2 * time.Minute

// managerPools are the names of the manager's own pool, before and since Ceph 17.
var managerPools = []string{"device_health_metrics", ".mgr"}

func run(ctx context.Context, program string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, commandTimeout, problem.New(problem.Timeout, "", "%s did not finish within %v", program, commandTimeout))
	defer cancel()
	return storage.Run(ctx, program, args...)
}

// client runs commands as the administrator.
type client struct{ conf string }

func (h *Host) client() client { return client{h.path(confFile)} }

func (c client) ceph(ctx context.Context, args ...string) ([]byte, error) {
	return run(ctx, "ceph", append([]string{"-c", c.conf, "--connect-timeout", "20"}, args...)...)
}

func (c client) rbd(ctx context.Context, args ...string) ([]byte, error) {
	return run(ctx, "rbd", append([]string{"-c", c.conf, "--client_mount_timeout=20", "--rados_osd_op_timeout=30"}, args...)...)
}

// do runs commands of ceph, whose words contain no spaces, until one fails.
func (c client) do(ctx context.Context, commands ...string) error {
	for _, command := range commands {
		if _, err := c.ceph(ctx, strings.Fields(command)...); err != nil {
			return err
		}
	}
	return nil
}

func (c client) query(ctx context.Context, result any, args ...string) error {
	out, err := c.ceph(ctx, append(args, "--format=json")...)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(out, result); err != nil {
		return fmt.Errorf("reading the output of ceph %s: %w", strings.Join(args, " "), err)
	}
	return nil
}

// osdMap is the output of ceph osd dump.
type osdMap struct {
	OSDs  []osdEntry
	Pools []poolEntry
	// NodeFlags has the flags of hosts.
	NodeFlags map[string][]string `json:"crush_node_flags"`
	Release   string              `json:"require_osd_release"`
}

type osdEntry struct {
	ID     int `json:"osd"`
	UUID   string
	Up, In int
	UpFrom int `json:"up_from"`
}

type poolEntry struct {
	Name         string `json:"pool_name"`
	Size         uint32
	Rule         int            `json:"crush_rule"`
	Applications map[string]any `json:"application_metadata"`
}

// isOwn reports whether Berth, or a daemon that it runs, creates the pool.
func (p poolEntry) isOwn() bool {
	return p.Name == storagekind.CephPool || slices.Contains(managerPools, p.Name) || p.holdsBuckets() || p.holdsFiles()
}

// copies returns the size of the pool for volumes, or 0 until its creation is complete.
func (m *osdMap) copies() uint32 {
	for _, p := range m.Pools {
		if p.Name == storagekind.CephPool && p.Applications["rbd"] != nil {
			return p.Size
		}
	}
	return 0
}

// placementGroup is an entry in the output of ceph pg ls.
type placementGroup struct {
	State  string
	Acting []int
}

func (c client) placementGroups(ctx context.Context) ([]placementGroup, error) {
	var out struct {
		Stats []placementGroup `json:"pg_stats"`
	}
	err := c.query(ctx, &out, "pg", "ls")
	return out.Stats, err
}

// poolUsage is a pool's entry in the output of ceph df.
type poolUsage struct {
	Available uint64 `json:"max_avail"`
	Objects   uint64
}

// usage returns the statistics of each pool, by its name.
func (c client) usage(ctx context.Context) (map[string]poolUsage, error) {
	var out struct {
		Pools []struct {
			Name  string
			Stats poolUsage
		}
	}
	err := c.query(ctx, &out, "df")
	pools := map[string]poolUsage{}
	for _, p := range out.Pools {
		pools[p.Name] = p.Stats
	}
	return pools, err
}

// checkEmpty returns an error unless Ceph confirms that it has no images, files, buckets or other pools.
func (c client) checkEmpty(ctx context.Context) error {
	var osds osdMap
	if err := c.query(ctx, &osds, "osd", "dump"); err != nil {
		return err
	}
	for _, p := range osds.Pools {
		if !p.isOwn() {
			return problem.New(problem.Conflict, "", "Ceph has the pool %q, which Berth did not create", p.Name)
		}
	}
	if slices.ContainsFunc(osds.Pools, poolEntry.holdsBuckets) {
		if buckets, err := c.buckets(ctx); err != nil {
			return err
		} else if len(buckets) > 0 {
			return problem.New(problem.Conflict, "", "Ceph still has the bucket %s", buckets[0]).WithRemedy("adopt and delete it")
		}
	}
	if slices.ContainsFunc(osds.Pools, func(p poolEntry) bool { return p.Name == filesPool }) {
		if err := c.checkNoFiles(ctx); err != nil {
			return err
		}
	}
	if osds.copies() == 0 {
		return nil
	}
	for _, list := range [][]string{{"ls"}, {"trash", "ls"}, {"namespace", "ls"}} {
		var found []any
		out, err := c.rbd(ctx, append(list, "--pool", storagekind.CephPool, "--format=json")...)
		if err == nil {
			err = json.Unmarshal(out, &found)
		}
		if err != nil {
			return err
		} else if len(found) > 0 {
			return problem.New(problem.Conflict, "", "Ceph still holds data").WithRemedy("on a host, list it with rbd -c %s %s", c.conf, strings.Join(list, " "))
		}
	}
	return nil
}
