package pcibus

import (
	"errors"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A FIFO without a reader stands in for a driver that does not release its device.
func TestUnbindThatBlocks(t *testing.T) {
	const address = "0000:01:00.0"
	b := Bus{Root: t.TempDir(), UnbindTimeout: time.Millisecond}
	driver := t.TempDir()
	err := errors.Join(os.MkdirAll(b.Path(address), 0o700), os.Symlink(driver, b.Path(address, "driver")), unix.Mkfifo(driver+"/unbind", 0o600))
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Bind(address, ""); !errors.Is(err, ErrUnbinding) {
		t.Errorf("Bind: %v", err)
	}
	awaitUnbinding := func(want bool) {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); b.Unbinding(address) != want; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("Unbinding is not %t", want)
			}
		}
	}
	awaitUnbinding(true)
	if err := b.Restore(Binding{Address: address}); !errors.Is(err, ErrUnbinding) {
		t.Errorf("Restore: %v", err)
	}
	if written, err := os.ReadFile(driver + "/unbind"); string(written) != address+"\n" {
		t.Errorf("the driver received %q, %v", written, err)
	}
	awaitUnbinding(false)
}
