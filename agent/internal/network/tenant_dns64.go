package network

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/core/resources"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const dns64Suffix = ".dns64"

// dns64Store holds the prefixes of the node's NAT64 gateways. Like a zone, each is also in a file for the
// standby process.
type dns64Store struct {
	dir string

	mu       sync.RWMutex
	gateways map[controller.Key]dns64
}

type dns64 struct {
	Key      controller.Key `json:"key"`
	Prefix   netip.Prefix   `json:"prefix"`
	Networks []string       `json:"networks"`
}

// RunDNS64 keeps the prefixes for DNS64 up to date until ctx is cancelled.
func (h *Hook) RunDNS64(ctx context.Context, cache *resources.Cache, log *slog.Logger) {
	s := &h.tenant.resolvers.dns64
	resources.ForKind[*berthv1.NAT64]{
		Kind: networkkind.NAT64, Name: "dns64",
		Apply: func(_ context.Context, r *berthv1.Resource, spec *berthv1.NAT64) (time.Duration, error) {
			key := controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()}
			prefix, err := netip.ParsePrefix(spec.GetPrefix())
			if err != nil || spec.Dns64 != nil && !spec.GetDns64() {
				return 0, s.delete(key)
			}
			return 0, s.save(dns64{key, prefix, resource.Details(r, &berthv1.NAT64Status{}).GetNetworks()})
		},
		Remove: func(_ context.Context, key controller.Key) error { return s.delete(key) },
		Existing: func(_ context.Context, add func(controller.Key)) {
			s.mu.RLock()
			defer s.mu.RUnlock()
			for key := range s.gateways {
				add(key)
			}
		},
	}.Controller(cache, log).Run(ctx)
}

func (s *dns64Store) path(key controller.Key) string {
	return filepath.Join(s.dir, key.Namespace+"."+key.Name+dns64Suffix)
}

// load skips unreadable files, which the controller writes again.
func (s *dns64Store) load(dir string) {
	s.dir, s.gateways = dir, map[controller.Key]dns64{}
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), dns64Suffix) {
			continue
		}
		var g dns64
		if data, err := os.ReadFile(filepath.Join(dir, entry.Name())); err == nil && json.Unmarshal(data, &g) == nil {
			s.gateways[g.Key] = g
		}
	}
}

func (s *dns64Store) save(g dns64) error {
	s.mu.Lock()
	s.gateways[g.Key] = g
	s.mu.Unlock()
	data, err := json.Marshal(g)
	if saved, _ := os.ReadFile(s.path(g.Key)); err != nil || slices.Equal(saved, data) {
		return err
	}
	return errors.Join(os.MkdirAll(s.dir, 0o700), atomicfile.Write(s.path(g.Key), data, 0o600, atomicfile.SyncFile))
}

func (s *dns64Store) delete(key controller.Key) error {
	s.mu.Lock()
	delete(s.gateways, key)
	s.mu.Unlock()
	return os.RemoveAll(s.path(key))
}

// prefixFor returns the prefix for a client that has no IPv4 address, or the zero value. The client's
// default route leads to its first network.
func (s *dns64Store) prefixFor(ports []tenantPort) netip.Prefix {
	for _, p := range ports {
		if slices.ContainsFunc(p.Addresses, func(a netip.Prefix) bool { return a.Addr().Is4() }) {
			return netip.Prefix{}
		}
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for key, g := range s.gateways {
		if len(ports) > 0 && key.Namespace == ports[0].Tenant && slices.Contains(g.Networks, ports[0].Network) {
			return g.Prefix
		}
	}
	return netip.Prefix{}
}
