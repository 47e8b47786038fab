package nvidia

import (
	"context"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/internal/device/gpuwire"
	"github.com/berthd/berth/problem"
)

func (p *Provider) layoutPath(g gpuwire.GPU) string {
	return filepath.Join(p.cfg.Dir, url.PathEscape(g.UUID))
}

// Partition implements device.Partitioner.
func (p *Provider) Partition(ctx context.Context, host device.Host, id string, profiles []string) (string, error) {
	g, ok := p.find(id)
	if !ok {
		return "", problem.New(problem.NotFound, "device_id", "NVML reports no GPU %q", id).WithRemedy("list the GPUs with berth node device stats")
	}
	unlock, err := host.Lock(g.Address)
	if err != nil {
		return "", err
	}
	defer unlock()
	host.Changed()
	p.op.Lock()
	defer p.op.Unlock()
	p.helper.stop() // the helper's event registration would block the GPU reset that a mode change needs
	// Ignore cancellation, so that a client disconnect cannot leave a partial layout.
	if err := p.call(context.WithoutCancel(ctx), gpuwire.Request{Partition: g.UUID, Profiles: profiles}); err != nil {
		return "", problem.New(problem.Conflict, "", "cannot partition GPU %s: %w", g.Address, err)
	}
	p.mu.Lock()
	delete(p.restored, g.UUID)
	p.mu.Unlock()
	return g.Address, device.WriteFile(p.layoutPath(g), []byte(strings.Join(profiles, " ")))
}

// restoreLayouts recreates stored MIG layouts, which the driver loses at every reboot. It tries
// once per GPU.
func (p *Provider) restoreLayouts(ctx context.Context, host device.Host) {
	for _, g := range p.current().GPUs {
		p.mu.Lock()
		_, tried := p.restored[g.UUID]
		p.mu.Unlock()
		if tried || len(g.Instances) > 0 {
			continue
		}
		var err error
		p.op.Lock() // waits for a Partition that has not stored its layout yet
		layout, _ := os.ReadFile(p.layoutPath(g))
		p.op.Unlock()
		if current, _ := p.find(g.UUID); len(layout) > 0 && len(current.Instances) == 0 {
			_, err = p.Partition(ctx, host, g.UUID, strings.Fields(string(layout)))
		}
		p.mu.Lock()
		p.restored[g.UUID] = err
		p.mu.Unlock()
	}
}
