package network

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/core/resources"
	"github.com/berthd/berth/agent/internal/network/dns"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// zoneStore holds the node's private DNS zones. Each is also in a file NAMESPACE.NAME.pb, because
// the standby process cannot read the agent's store.
type zoneStore struct {
	dir string

	mu    sync.RWMutex
	zones map[string]map[string]storedZone // by namespace and name
}

type storedZone struct {
	spec *berthv1.DNSZone
	zone *dns.Zone
}

// RunZones keeps the private DNS zones up to date until ctx is cancelled.
func (h *Hook) RunZones(ctx context.Context, cache *resources.Cache, log *slog.Logger) {
	s := &h.tenant.resolvers.zones
	resources.ForKind[*berthv1.DNSZone]{
		Kind: networkkind.DNSZone, Name: "dns_zone",
		Apply: func(_ context.Context, r *berthv1.Resource, spec *berthv1.DNSZone) (time.Duration, error) {
			return 0, s.save(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()}, spec)
		},
		Remove: func(_ context.Context, key controller.Key) error { return s.delete(key) },
		Existing: func(_ context.Context, add func(controller.Key)) {
			for _, key := range s.files() {
				add(key)
			}
		},
	}.Controller(cache, log).Run(ctx)
}

func (s *zoneStore) path(key controller.Key) string {
	return filepath.Join(s.dir, key.Namespace+"."+key.Name+".pb")
}

// files returns the keys of the saved zones.
func (s *zoneStore) files() (keys []controller.Key) {
	entries, _ := os.ReadDir(s.dir) // a node without zones has no directory
	for _, entry := range entries {
		base, ok := strings.CutSuffix(entry.Name(), ".pb")
		if dot := strings.LastIndexByte(base, '.'); ok && dot > 0 {
			keys = append(keys, controller.Key{Namespace: base[:dot], Name: base[dot+1:]})
		}
	}
	return keys
}

func (s *zoneStore) load(dir string) (errs error) {
	s.dir, s.zones = dir, map[string]map[string]storedZone{}
	for _, key := range s.files() {
		spec := &berthv1.DNSZone{}
		data, err := os.ReadFile(s.path(key))
		if err = errors.Join(err, proto.Unmarshal(data, spec)); err == nil {
			err = s.put(key, spec)
		}
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("reading %s: %w", s.path(key), err))
		}
	}
	return errs
}

func (s *zoneStore) put(key controller.Key, spec *berthv1.DNSZone) error {
	zone, err := dns.NewZone(spec)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.zones[key.Namespace] == nil {
		s.zones[key.Namespace] = map[string]storedZone{}
	}
	s.zones[key.Namespace][key.Name] = storedZone{spec, zone}
	return nil
}

func (s *zoneStore) save(key controller.Key, spec *berthv1.DNSZone) error {
	if err := s.put(key, spec); err != nil {
		return err
	}
	data, err := proto.Marshal(spec)
	if saved, _ := os.ReadFile(s.path(key)); err != nil || slices.Equal(saved, data) {
		return err
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(s.path(key), data, 0o600, atomicfile.SyncFile)
}

func (s *zoneStore) delete(key controller.Key) error {
	s.mu.Lock()
	if delete(s.zones[key.Namespace], key.Name); len(s.zones[key.Namespace]) == 0 {
		delete(s.zones, key.Namespace)
	}
	s.mu.Unlock()
	return os.RemoveAll(s.path(key))
}

// on returns the zones of some networks, in the order of the networks and then by name.
func (s *zoneStore) on(namespace string, networks []string) (zones []*dns.Zone) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	names := slices.Sorted(maps.Keys(s.zones[namespace]))
	for _, network := range networks {
		for _, name := range names {
			if z := s.zones[namespace][name]; slices.Contains(z.spec.GetNetworks(), network) {
				zones = append(zones, z.zone)
			}
		}
	}
	return zones
}
