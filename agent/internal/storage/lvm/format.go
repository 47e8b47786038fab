package lvm

import (
	"context"
	"hash/crc32"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/storage/hostdisk"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

const (
	// metadataBytes holds two versions of the metadata of about 20,000 LVs.
	metadataBytes = 32 << 20
	// Every host of a pool writes to the first leaseBytes of its LUN within leaseInterval.
	leaseBytes    = metadataBytes + 16<<20
	leaseInterval = 25 * time.Second
)

// Format implements storage.Formatter.
func (b *Backend) Format(ctx context.Context, wipe string) (content string, _ error) {
	d, err := b.open(ctx)
	if err != nil {
		return "", problem.New(problem.NotFound, "", "%w", err)
	}
	if _, err := b.read(ctx); !noGroup(err) {
		return "", err
	}
	target := hostdisk.Disk{Name: b.wwid, Path: d.path}
	found := target.Inspect(ctx)
	if found.GetUnusable() != "" {
		return "", problem.New(problem.Conflict, "", "cannot format LUN %s: %s", b.wwid, found.GetUnusable())
	}
	if content = found.GetContent(); d.labeled {
		if out, _ := b.output(ctx, "pvs", "--nolocking", "--foreign", "--noheadings", "--options=vg_name", d.path); len(strings.Fields(string(out))) > 0 {
			content += " of volume group " + strings.Fields(string(out))[0]
		}
	}
	if content != "" && content != wipe {
		return content, nil
	}
	if content != "" {
		if err := b.needIdle(ctx, d.path); err != nil {
			return "", err
		}
	}
	if _, err := b.startDaemons(ctx); err != nil {
		return "", err
	}
	if err := target.Wipe(ctx, found.GetContent()); err != nil {
		return "", err
	}
	return "", b.lvm(ctx, "vgcreate", "--shared", "--lock-type=sanlock", "--lockopt=skipgl", "--physicalextentsize=1m", "--metadatasize", inBytes(metadataBytes), b.vg, d.path)
}

// needIdle refuses a LUN on which another host renews a lease, or changes anything else near the start.
func (b *Backend) needIdle(ctx context.Context, path string) error {
	var before, after uint32
	_, err := readStart(path, leaseBytes, func(data []byte) { before = crc32.ChecksumIEEE(data) })
	if err == nil {
		err = delay.Sleep(ctx, leaseInterval)
	}
	if err == nil {
		_, err = readStart(path, leaseBytes, func(data []byte) { after = crc32.ChecksumIEEE(data) })
	}
	if err == nil && before != after {
		return problem.New(problem.Conflict, "", "another host is writing to LUN %s", b.wwid).WithRemedy("check the pool's WWID, or disconnect that host")
	}
	return err
}
