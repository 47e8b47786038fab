package csidriver

import (
	"io/fs"
	"path"
	"strings"
)

// FindDisk returns the device of the SCSI disk with a serial number, or "". sys is the guest's /sys.
// It does not use udev's links, which can outlive a disk or lag behind it.
func FindDisk(sys fs.FS, serial string) string {
	pages, _ := fs.Glob(sys, "block/sd*/device/vpd_pg80")
	for _, name := range pages {
		const header = 4
		if page, err := fs.ReadFile(sys, name); err == nil && len(page) > header && strings.Trim(string(page[header:]), " \x00") == serial {
			return "/dev/" + path.Base(path.Dir(path.Dir(name)))
		}
	}
	return ""
}
