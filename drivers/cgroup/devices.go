package cgroup

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
)

// charMajors is the kernel's CHRDEV_MAJOR_MAX.
const charMajors = 512

// Device grants access to one character device.
type Device struct {
	Major, Minor uint32
	// Permissions is a subset of "rwm".
	Permissions string
}

// DenyDevices denies the group all character devices with the given major numbers, except those in
// allow. Other devices are unaffected. Call it once, on a new group.
func (g *Group) DenyDevices(majors []uint32, allow []Device) error {
	if len(majors) == 0 {
		return nil
	}
	allow = slices.DeleteFunc(slices.Clone(allow), func(d Device) bool { return !slices.Contains(majors, d.Major) })
	if hier := g.host.find("devices"); hier != nil {
		return denyDevicesV1(g.dir(hier), majors, allow)
	}
	if hier := &g.host.hierarchies[0]; hier.v2 {
		return attachDeviceFilter(g.dir(hier), deviceFilter(majors, allow))
	}
	return fmt.Errorf("the devices cgroup is not mounted: %w", errors.ErrUnsupported)
}

func denyDevicesV1(dir string, majors []uint32, allow []Device) error {
	var denied, others []string
	for major := range uint32(charMajors) {
		rule := "c " + strconv.Itoa(int(major)) + ":* rwm"
		if slices.Contains(majors, major) {
			denied = append(denied, rule)
		} else {
			others = append(others, rule)
		}
	}
	if len(allow) == 0 {
		return writeRules(dir+"/devices.deny", denied...)
	}
	// A v1 denial can have no exceptions, so deny everything and list what remains allowed.
	for _, d := range allow {
		others = append(others, fmt.Sprintf("c %d:%d %s", d.Major, d.Minor, d.Permissions))
	}
	if err := writeRules(dir+"/devices.deny", "a"); err != nil {
		return err
	}
	return writeRules(dir+"/devices.allow", append(others, "b *:* rwm")...)
}

func writeRules(file string, rules ...string) error {
	f, err := os.OpenFile(file, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	for _, rule := range rules {
		if _, err := f.WriteString(rule); err != nil {
			return fmt.Errorf("device rule %q: %w", rule, err)
		}
	}
	return nil
}
