package manager

import (
	"path/filepath"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/csi"
	"github.com/berthd/berth/agent/internal/storage/local"
	"github.com/berthd/berth/agent/internal/storage/lun"
	"github.com/berthd/berth/agent/internal/storage/lvm"
	"github.com/berthd/berth/agent/internal/storage/rbd"
	"github.com/berthd/berth/agent/internal/storage/sharedfs"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (m *Manager) poolDir(name string) string { return filepath.Join(m.cfg.RunDir, "pools", name) }

// backend returns the backend of a pool without accessing it. directories is Pool.Directories.
func (m *Manager) backend(access *berthv1.PoolAccess, directories bool) (storage.Backend, error) {
	name := access.GetName()
	if !validID.MatchString(name) && !berthv1.ValidVolumeName(name) {
		return nil, problem.New(problem.Invalid, "pool", "invalid pool name %.80q", name)
	}
	p := storage.Pool{
		Name: name, Spec: access.GetSpec(), Credentials: access.GetCredentials(), Dir: m.poolDir(name),
		NodeID: m.cfg.NodeID, NodeName: m.cfg.NodeName, Log: m.log, Directories: directories, HostID: access.GetHostId(),
	}
	if replacement := m.cfg.Backends[name]; replacement != nil {
		return replacement(p), nil
	}
	switch {
	case p.Spec != nil:
	case name == localPool:
		p.Spec = &berthv1.StoragePool{Local: &berthv1.LocalPool{Path: m.cfg.DataDir}}
	case m.cfg.Storage[name] != "":
		p.Spec = &berthv1.StoragePool{Filesystem: &berthv1.FilesystemPool{Type: "mounted", Source: m.cfg.Storage[name]}}
	default:
		return nil, problem.New(problem.Unavailable, "pool", "the node has no storage %q", name).WithRemedy("add it to agent.storage in the agent's configuration")
	}
	switch {
	case directories && p.Spec.GetFilesystem() != nil:
		return sharedfs.NewTrees(p)
	case directories && access.GetCephfs() != "":
		return sharedfs.NewCephTrees(p, access.GetCephfs())
	case directories && p.Spec.GetCsi() == nil:
		return nil, problem.New(problem.Unsupported, "pool", "pool %q cannot hold shared volumes", name)
	case p.Spec.GetLocal() != nil:
		return local.New(p)
	case p.Spec.GetRbd() != nil:
		return rbd.New(p)
	case p.Spec.GetFilesystem() != nil:
		return sharedfs.New(p)
	case p.Spec.GetLun() != nil:
		return lun.New(p)
	case p.Spec.GetLvm() != nil:
		return lvm.New(p)
	case p.Spec.GetCsi() != nil:
		return csi.New(p)
	}
	return nil, problem.New(problem.Unsupported, "pool", "the agent does not support the type of pool %q", name).WithRemedy("upgrade the agent")
}
