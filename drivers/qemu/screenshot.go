package qemu

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// maxScreenshot is the maximum size of a screenshot in bytes.
const maxScreenshot = 64 << 20

// Screenshot implements drivers.Screenshotter. QEMU writes to a memfd, because it may lack
// permission to write anywhere else.
func (d *Driver) Screenshot(ctx context.Context, id string) ([]byte, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	mon, err := t.monitor(ctx)
	if err != nil {
		return nil, err
	}
	fd, err := unix.MemfdCreate("berth-screen", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, unavailable("creating the screenshot buffer", err)
	}
	png := os.NewFile(uintptr(fd), "berth-screen")
	defer png.Close()
	// QEMU requires the descriptor's access mode to match its own: write-only.
	writer, err := os.OpenFile("/proc/self/fd/"+itoa(fd), os.O_WRONLY, 0)
	if err != nil {
		return nil, unavailable("opening the screenshot buffer", err)
	}
	defer writer.Close()
	name, done, err := passFile(ctx, mon, writer)
	if err != nil {
		return nil, asProblem(ctx, err)
	}
	defer done()
	err = mon.Run(ctx, "screendump", map[string]any{"filename": name, "format": "png"}, nil)
	var qmpErr *qmp.Error
	if errors.As(err, &qmpErr) {
		return nil, problem.New(problem.Unsupported, "config.display", "cannot take a screenshot: %s", qmpErr.Reason).
			WithRemedy("the VM needs a display, and the node needs QEMU 7.1 or later")
	}
	if err != nil {
		return nil, asProblem(ctx, err)
	}
	size, err := png.Seek(0, 2)
	if err != nil {
		return nil, unavailable("reading the screenshot", err)
	}
	if size > maxScreenshot {
		return nil, problem.New(problem.Unavailable, "", "the screenshot has %d bytes; the limit is %d", size, maxScreenshot)
	}
	b := make([]byte, size)
	if _, err := png.ReadAt(b, 0); err != nil {
		return nil, unavailable("reading the screenshot", err)
	}
	return b, nil
}
