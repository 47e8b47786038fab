package agent

import (
	"cmp"
	"os"
	"path/filepath"
	"time"

	"github.com/berthd/berth/agent/internal/core/inventory"
	"github.com/berthd/berth/internal/lib/atomicfile"
)

// isolatesSince returns when an agent of feature level 5 or higher first used a directory. Tasks that started
// before then have the defaults of an earlier release. A time in the future means that the clock was set back.
func isolatesSince(dir string, now time.Time) (time.Time, error) {
	path := filepath.Join(dir, "isolates-since")
	text, _ := os.ReadFile(path) // an unreadable time is replaced, which at worst lists too many tasks
	if since, err := time.Parse(time.RFC3339, string(text)); err == nil && !since.After(now) {
		return since, nil
	}
	return now, atomicfile.Write(path, []byte(now.UTC().Format(time.RFC3339Nano)), 0o600, atomicfile.SyncFile)
}

// addOldDefaults adds the attributes from which servers tell which tasks run under an old default.
func (a *Agent) addOldDefaults(attributes map[string]string) {
	attributes[inventory.AttrAgentIsolation] = a.isolatesSince.UTC().Format(time.RFC3339Nano)
	devices := cmp.Or(a.cfg.Devices, &Devices{})
	channel := filepath.Join(cmp.Or(devices.NVIDIADriverRoot, "/"), "dev/nvidia-caps-imex-channels/channel0")
	if _, err := os.Stat(channel); err == nil && len(devices.IMEXChannels) == 0 {
		attributes[inventory.AttrIMEX] = "true"
	}
}
