package disks

import (
	"context"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// scanPeriod is how often retentions are checked.
	scanPeriod = time.Minute
	// settleDelay lets a successor take over disks before they are reported as unused.
	settleDelay = time.Second
	// maxReported and maxReportBytes bound the report, which is part of the node's registration.
	maxReported    = 128
	maxReportBytes = 32 << 10
)

// changed schedules a scan.
func (k *Keeper) changed() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// Run enforces retentions and reports the node's retained disks until ctx is cancelled.
func (k *Keeper) Run(ctx context.Context) {
	var last []*berthv1.RetainedDisk
	for {
		if err := k.purge(); err != nil {
			k.cfg.Log.Warn("cannot clean up the recycle bin; retrying later", "error", err)
		}
		now := k.retained(last)
		if !slices.EqualFunc(last, now, func(a, b *berthv1.RetainedDisk) bool { return proto.Equal(a, b) }) {
			k.cfg.Report(now)
		}
		last = now
		select {
		case <-ctx.Done():
		case <-time.After(scanPeriod):
		case <-k.wake:
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(settleDelay):
		}
	}
}

// retained lists the bin, followed by the data of ended allocations. It reuses the sizes in last.
func (k *Keeper) retained(last []*berthv1.RetainedDisk) (all []*berthv1.RetainedDisk) {
	var ended, binned []*source
	for _, id := range subdirs(k.allocDir("")) {
		if r := k.scanAlloc(id); r != nil {
			ended = append(ended, &source{record: r, data: k.allocDir(id)})
		}
	}
	for _, e := range k.entries() {
		if !e.Discard && (exists(k.binData(e.ID)) || len(e.Shared) > 0) {
			binned = append(binned, &source{record: e, data: k.binData(e.ID)})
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
func (k *Keeper) scanAlloc(id string) *record {
	k.mu.Lock()
	defer k.mu.Unlock()
	o := k.cfg.Owner(id)
	if o == nil {
		return nil
	}
	r := k.load(o)
	if r == nil {
		return nil
	}
	if err := k.collectReplaced(r); err != nil {
		k.cfg.Log.Warn("cannot move a replaced disk to the recycle bin", "alloc", id, "error", err)
	}
	if !o.ended() || r.Discard || !k.hasData(r) {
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
