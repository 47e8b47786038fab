package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxSavedRecords limits the saved names plus their instances, to a file of about 2 MiB.
	maxSavedRecords = 1 << 15
	// savePause is the minimum interval between writes of the saved names.
	savePause = time.Second
)

// savedNames holds the last data of the topics that DNS needs, whether or not they are still
// watched. It never holds variables or tokens.
type savedNames struct {
	entries map[string]savedName // by topic key
	// complete reports whether entries has every service and node of the cluster.
	complete bool
	records  int
	updates  uint64
}

type savedName struct {
	data   *berthv1.Known
	update uint64 // orders the entries by age
}

func isReverse(t *berthv1.Topic) bool { return t.GetAddress()+t.GetInstance().GetAddress() != "" }
func isForward(t *berthv1.Topic) bool {
	return t.GetService() != nil || t.GetNode()+t.GetInstance().GetName() != ""
}
func isEmpty(k *berthv1.Known) bool {
	return len(k.GetInstances()) == 0 && k.GetNodeName() == "" && k.GetVirtualIp() == nil
}

// get returns a topic's saved data, or nil if it is unknown.
func (s *savedNames) get(topic *berthv1.Topic) *berthv1.Known {
	if e, ok := s.entries[topic.Key()]; ok {
		return e.data
	}
	if s.complete && isForward(topic) {
		return &berthv1.Known{Topic: topic}
	}
	return nil
}

// update applies a server's data, and reports whether anything has changed.
func (s *savedNames) update(k *berthv1.Known) bool {
	switch topic := k.GetTopic(); {
	case isForward(topic), isReverse(topic):
		changed := s.put(k)
		s.shrink()
		return changed
	case !topic.GetZone():
		return false
	}
	if s.complete = k.GetZoneComplete(); s.complete {
		for key, e := range s.entries {
			if isForward(e.data.GetTopic()) {
				s.delete(key)
			}
		}
	}
	for _, name := range k.GetZone() {
		s.put(name)
	}
	s.shrink()
	return true
}

func (s *savedNames) put(k *berthv1.Known) (changed bool) {
	key := k.GetTopic().Key()
	before := s.entries[key].data
	s.delete(key)
	if isEmpty(k) {
		return before != nil
	}
	k = k.ForDNS()
	s.updates++
	s.entries[key] = savedName{k, s.updates}
	s.records += 1 + len(k.GetInstances())
	return !proto.Equal(before, k)
}

func (s *savedNames) delete(key string) {
	if e, ok := s.entries[key]; ok {
		s.records -= 1 + len(e.data.GetInstances())
		delete(s.entries, key)
	}
}

// shrink enforces maxSavedRecords. It deletes addresses before names, and the oldest entries first.
func (s *savedNames) shrink() {
	if s.records <= maxSavedRecords {
		return
	}
	all := s.oldestFirst()
	for _, isKind := range []func(*berthv1.Topic) bool{isReverse, isForward} {
		for _, e := range all {
			// Free some extra capacity, so that the next updates need not sort again.
			if topic := e.data.GetTopic(); isKind(topic) && s.records > maxSavedRecords*9/10 {
				s.delete(topic.Key())
				s.complete = s.complete && isReverse(topic)
			}
		}
	}
}

func (s *savedNames) oldestFirst() []savedName {
	return slices.SortedFunc(maps.Values(s.entries), func(a, b savedName) int { return cmp.Compare(a.update, b.update) })
}

// LoadNames reads the names that SaveNames wrote. A missing file is not an error.
func (c *Catalog) LoadNames(path string) error {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	zone := new(berthv1.Known)
	if err == nil {
		err = proto.Unmarshal(b, zone)
	}
	if err != nil {
		return fmt.Errorf("reading %s: %w", path, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.saved.update(zone)
	return nil
}

// SaveNames keeps a file up to date with the services, nodes and addresses that the catalog has
// received, until ctx is cancelled.
func (c *Catalog) SaveNames(ctx context.Context, path string, log *slog.Logger) {
	failing := false
	for done := false; !done; {
		select {
		case <-c.unsaved:
		case <-ctx.Done():
			if done = true; len(c.unsaved) == 0 {
				return
			}
		}
		err := c.writeNames(path)
		if err != nil && !failing {
			log.Warn("cannot save DNS names; retrying", "error", err)
		}
		if failing = err != nil; failing {
			wake.Signal(c.unsaved)
			done = ctx.Err() != nil
		}
		delay.Sleep(ctx, savePause)
	}
}

func (c *Catalog) writeNames(path string) error {
	c.mu.Lock()
	zone := &berthv1.Known{Topic: berthv1.ZoneTopic(), ZoneComplete: c.saved.complete}
	for _, e := range c.saved.oldestFirst() {
		zone.Zone = append(zone.Zone, e.data)
	}
	c.mu.Unlock()
	b, err := proto.Marshal(zone)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, b, 0o600, atomicfile.SyncFile)
}
