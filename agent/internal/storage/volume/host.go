package volume

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// probeTimeout limits a stat, which can hang on a network file system.
const probeTimeout = 5 * time.Second

func parseHosts(hosts map[string]string) (all []*berthv1.Volume, err error) {
	const field = "agent.host_volumes"
	if len(hosts) > berthv1.MaxNodeVolumes {
		return nil, problem.New(problem.Invalid, field, "%d host volumes exceed the limit of %d", len(hosts), berthv1.MaxNodeVolumes)
	}
	for _, name := range slices.Sorted(maps.Keys(hosts)) {
		path, readOnly := strings.CutSuffix(hosts[name], ":ro")
		if !berthv1.ValidVolumeName(name) {
			return nil, problem.New(problem.Invalid, field, "invalid volume name %q", name).WithRemedy(`use letters, digits, "-", "_" and "."`)
		}
		if !filepath.IsAbs(path) {
			return nil, problem.New(problem.Invalid, field+"."+name, "%q is not an absolute path", path).WithRemedy(`use "/srv/data" or "/srv/data:ro"`)
		}
		all = append(all, &berthv1.Volume{Name: name, Type: berthv1.VolumeHost, Path: filepath.Clean(path), ReadOnly: readOnly})
	}
	return all, nil
}

// Probe checks that the directories of the host volumes exist. A missing directory is never
// created, because it usually means that a disk is not mounted.
func (m *Manager) Probe(ctx context.Context) {
	probed := make([]*berthv1.Volume, len(m.hosts))
	var wg sync.WaitGroup
	for i, v := range m.hosts {
		probed[i] = proto.CloneOf(v)
		wg.Go(func() {
			if err := m.probe(ctx, v.GetPath()); err != nil {
				probed[i].Status, probed[i].StatusReason = berthv1.Volume_unavailable, err.Error()
			}
		})
	}
	wg.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.probed = probed
}

// probe is checkDir with a timeout. A hung path occupies at most one goroutine.
func (m *Manager) probe(ctx context.Context, path string) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	select {
	case result := <-m.probes.DoChan(path, func() (any, error) { return nil, checkDir(path) }):
		return result.Err
	case <-ctx.Done():
		return fmt.Errorf("stat %s: %w", path, ctx.Err())
	}
}

func checkDir(path string) error {
	info, err := os.Stat(path)
	if err == nil && !info.IsDir() {
		return fmt.Errorf("%s is not a directory", path)
	}
	return err
}
