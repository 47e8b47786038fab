package ramdisk

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/metal/disk"
	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

// controllers describes the storage controllers, each by its address or name.
type controllers struct {
	// probing have not finished looking for disks.
	probing []string
	// silent are SCSI, SAS and RAID controllers, which add disks without showing that more will follow.
	silent     []string
	driverless []string
}

func readControllers(root string) (c controllers) {
	read := func(elements ...string) string {
		data, _ := os.ReadFile(filepath.Join(elements...))
		return strings.TrimSpace(string(data))
	}
	glob := func(elements ...string) []string {
		matches, _ := filepath.Glob(filepath.Join(elements...))
		return matches
	}
	for _, dir := range glob(root, "sys/bus/pci/devices/*") {
		class, address := read(dir, "class"), filepath.Base(dir)
		driver, _ := os.Readlink(filepath.Join(dir, "driver"))
		switch {
		case !strings.HasPrefix(class, "0x01"), strings.HasPrefix(filepath.Base(driver), "virtio"):
		case driver == "":
			c.driverless = append(c.driverless, address)
		case strings.HasPrefix(class, "0x0108"):
			if len(glob(dir, "nvme/nvme*")) == 0 {
				c.probing = append(c.probing, address)
			}
		case !strings.HasPrefix(class, "0x0106") && !strings.HasPrefix(class, "0x0101"): // libata scans before its module has loaded
			c.silent = append(c.silent, address)
		}
	}
	for _, dir := range slices.Concat(glob(root, "sys/class/nvme/*"), glob(root, "sys/class/scsi_host/*")) {
		if slices.Contains([]string{"new", "connecting", "resetting", "created", "recovery"}, read(dir, "state")) {
			c.probing = append(c.probing, filepath.Base(dir))
		}
	}
	return c
}

// listDisks returns all disks once no controller is expected to add another. It fails rather than
// return an incomplete list, because an unlisted disk would not be cleaned for the next tenant.
func (m *machine) listDisks(ctx context.Context) (disks []order.Disk, notes []string, _ error) {
	known, changed := m.hello.Disks, m.started
	for start := time.Now(); ; {
		c, found := readControllers(m.root), disk.Scan(m.root)
		if len(c.probing) > 0 || !slices.EqualFunc(known, found, func(a order.Disk, b disk.Found) bool { return a.DiskID == b.DiskID }) {
			known, changed = nil, time.Now()
			for _, d := range found {
				known = append(known, d.Disk)
			}
		}
		earliest := changed.Add(min(settleTime, m.diskWait))
		if len(c.silent) > 0 {
			earliest = slices.MaxFunc([]time.Time{m.started.Add(m.diskWait), changed.Add(m.diskWait / 3)}, time.Time.Compare)
		}
		if len(c.probing) == 0 && !time.Now().Before(earliest) {
			for _, address := range c.driverless {
				notes = append(notes, fmt.Sprintf("storage controller %s has no driver, so its disks are not listed", address))
			}
			return describeDisks(found), notes, nil
		}
		if waited := time.Since(start); waited > 5*m.diskWait {
			return nil, nil, problem.New(problem.Timeout, "", "the list of disks is incomplete after %s; controllers that are not ready: %q", waited.Round(time.Second), c.probing).
				WithRemedy("read the recorded console, and replace or remove the faulty controller or disk")
		}
		if delay.Sleep(ctx, scanInterval) != nil {
			return nil, nil, ctx.Err()
		}
	}
}

func describeDisks(found []disk.Found) []order.Disk {
	disks := []order.Disk{}
	for _, d := range found {
		d.Blank = d.IsBlank()
		disks = append(disks, d.Disk)
	}
	return disks
}
