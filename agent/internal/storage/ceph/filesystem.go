package ceph

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The pools of the filesystem for shared volumes.
const (
	metadataPool = "cephfs." + storagekind.CephFS + ".meta"
	filesPool    = storagekind.CephFilesPool
	// metadataGroups is the least number of placement groups that Ceph allows in a metadata pool.
	metadataGroups = 16
)

func (p poolEntry) holdsFiles() bool { return p.Name == metadataPool || p.Name == filesPool }

// fsMap is the output of ceph fs dump.
type fsMap struct {
	Standbys    []mdsEntry
	Filesystems []struct {
		MDSMap struct {
			Name string `json:"fs_name"`
			Info map[string]mdsEntry
		}
	}
}

type mdsEntry struct {
	Name, State string
	// LaggySince is set if the daemon has stopped responding, and no standby could replace it.
	LaggySince string `json:"laggy_since"`
}

// describe returns the state of Berth's filesystem, or nil if that does not exist.
func (m *fsMap) describe() (state *berthv1.CephFilesystem) {
	for _, fs := range m.Filesystems {
		if fs.MDSMap.Name != storagekind.CephFS {
			continue
		}
		state = &berthv1.CephFilesystem{}
		for _, d := range fs.MDSMap.Info {
			if d.State == "up:active" && d.LaggySince == "" {
				state.Active = max(state.GetActive(), d.Name) // an operator may have added ranks
			}
		}
		for _, d := range m.Standbys {
			state.Standbys = append(state.Standbys, d.Name)
		}
		slices.Sort(state.Standbys)
	}
	return state
}

// readFilesystem returns the state of the filesystem, or nil if there is none. It also reports whether a
// metadata server is waiting for one.
func (c client) readFilesystem(ctx context.Context) (_ *berthv1.CephFilesystem, standby bool, _ error) {
	var m fsMap
	err := c.query(ctx, &m, "fs", "dump")
	return m.describe(), len(m.Standbys) > 0, err
}

// createFilesystem creates the filesystem last, so that its existence shows that all steps are complete.
func (c client) createFilesystem(ctx context.Context, copies uint32) error {
	// The permissions p and s are for quotas and snapshots.
	_, err := c.ceph(ctx, "auth", "caps", "client."+storagekind.CephUser, "mon", "profile rbd, allow r fsname="+storagekind.CephFS,
		"osd", "profile rbd pool="+storagekind.CephPool+", allow rw pool="+filesPool, "mds", "allow rwps fsname="+storagekind.CephFS)
	if err != nil {
		return err
	}
	return c.do(ctx, fmt.Sprintf("osd pool create %s %d --size %d", metadataPool, metadataGroups, copies),
		fmt.Sprintf("osd pool create %s %d --size %d", filesPool, initialGroups, copies), "fs new "+storagekind.CephFS+" "+metadataPool+" "+filesPool)
}

// ensureFilesystem adds the filesystem's state to a report. If wanted, it creates a missing one once a metadata
// server runs, because Ceph reports an error for a filesystem without one.
func (c client) ensureFilesystem(ctx context.Context, osds *osdMap, wanted bool, report *berthv1.CephReport) error {
	if !wanted && !slices.ContainsFunc(osds.Pools, poolEntry.holdsFiles) {
		return nil
	}
	state, standby, err := c.readFilesystem(ctx)
	if report.Filesystem = state; err != nil || state != nil || !wanted || !standby || report.GetCopies() == 0 {
		return err
	}
	if err := c.createFilesystem(ctx, report.GetCopies()); err != nil {
		report.Problems = append(report.Problems, "cannot create the filesystem for shared volumes: "+err.Error())
	} else {
		report.Filesystem = &berthv1.CephFilesystem{}
	}
	return nil
}

// checkNoFiles returns an error unless the filesystem's data pool is empty. Every shared volume has an object there.
func (c client) checkNoFiles(ctx context.Context) error {
	pools, err := c.usage(ctx)
	if err != nil {
		return err
	}
	found := pools[filesPool].Objects > 0
	if !found { // the statistics may be outdated, but they rule out a long list
		out, err := run(ctx, "rados", "-c", c.conf, "--client_mount_timeout=20", "--rados_osd_op_timeout=30", "-p", filesPool, "ls")
		if err != nil {
			return err
		}
		found = strings.TrimSpace(string(out)) != ""
	}
	if found {
		return problem.New(problem.Conflict, "", "Ceph's filesystem still has files, or is still deleting them").WithRemedy("adopt and delete the shared volumes that berth volume pools lists")
	}
	return nil
}

// createMetadataServer writes the key of the host's MDS, which keeps all of its state in the pools.
func (h *Host) createMetadataServer(ctx context.Context, m *berthv1.CephMember) error {
	if !m.GetMetadataServer() {
		return nil
	}
	return h.create("mds", func(dir string) error {
		if err := storage.Need("ceph-mds"); err != nil {
			return err
		}
		_, err := h.client().ceph(ctx, "auth", "get-or-create", "mds."+m.GetHost(), "mon", "allow profile mds", "mgr", "allow profile mds",
			"osd", "allow rw tag cephfs *=*", "mds", "allow", "-o", filepath.Join(dir, "keyring"))
		return err
	})
}
