package disks

import (
	"context"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// scanPeriod is how often the bin is checked for expired entries.
	scanPeriod = time.Minute
	// settleDelay lets a successor take over disks before they are reported as unused.
	settleDelay = time.Second
	// maxReported and maxReportBytes bound the report, which is part of the node's registration.
	maxReported    = 128
	maxReportBytes = 32 << 10
)

// scheduleScan makes Run scan the node's disks again.
func (m *Manager) scheduleScan() {
	wake.Signal(m.wake)
}

// Run enforces retentions and reports the node's retained disks until ctx is cancelled.
func (m *Manager) Run(ctx context.Context) {
	var last []*berthv1.RetainedDisk
	for {
		if err := m.purge(); err != nil {
			m.cfg.Log.Warn("cannot clean up the recycle bin; retrying later", "error", err)
		}
		current := m.retained(last)
		if !slices.EqualFunc(last, current, func(a, b *berthv1.RetainedDisk) bool { return proto.Equal(a, b) }) {
			m.cfg.Report(current)
		}
		last = current
		select {
		case <-ctx.Done():
		case <-time.After(scanPeriod):
		case <-m.wake:
		}
		if delay.Sleep(ctx, settleDelay) != nil {
			return
		}
	}
}

// retained lists the bin entries, followed by the data of terminated allocations. It reuses the
// sizes from the previous report, last.
func (m *Manager) retained(last []*berthv1.RetainedDisk) (all []*berthv1.RetainedDisk) {
	var ended, binned []*source
	for _, id := range subdirs(m.allocDir("")) {
		if r := m.scanAlloc(id); r != nil {
			ended = append(ended, &source{record: r, data: m.allocDir(id)})
		}
	}
	for _, e := range m.entries() {
		if !e.Discard && (exists(m.binData(e.ID)) || len(e.Shared) > 0) {
			binned = append(binned, &source{record: e, data: m.binData(e.ID)})
		}
	}
	size := 0
	for _, s := range slices.Concat(binned, ended) {
		d := s.proto()
		if size += proto.Size(d); size > maxReportBytes || len(all) == maxReported {
			break
		}
		if i := slices.IndexFunc(last, func(o *berthv1.RetainedDisk) bool { return o.GetId() == s.ID }); i >= 0 {
			d.Bytes = last[i].GetBytes()
		} else {
			d.Bytes = usage(s.data)
		}
		all = append(all, d)
	}
	return all
}

// scanAlloc recycles an allocation's replaced disks, and returns its record if its data is unused.
func (m *Manager) scanAlloc(id string) *record {
	m.mu.Lock()
	defer m.mu.Unlock()
	o := m.cfg.Owner(id)
	if o == nil {
		return nil
	}
	r := m.load(o)
	if r == nil {
		return nil
	}
	if err := m.collectReplaced(r); err != nil {
		m.cfg.Log.Warn("cannot move a replaced disk to the recycle bin", "alloc", id, "error", err)
	}
	if !o.ended() || r.Discard || !m.hasData(r) {
		return nil
	}
	r.retire(o)
	return r
}

// usage returns the space that the readable files under dir occupy.
func usage(dir string) (bytes uint64) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		var st syscall.Stat_t
		if syscall.Lstat(path, &st) == nil {
			bytes += uint64(st.Blocks) * 512
		}
		return nil
	})
	return bytes
}
