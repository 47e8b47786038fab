// Package distro identifies the host's Linux distribution, and holds the only table of its package
// names. `berth host setup`, `berth doctor` and every error about a missing program use it.
package distro

import (
	"cmp"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Family is a group of distributions with the same package names.
type Family int

// The known families. Other distributions are shown Debian's names.
const (
	Other Family = iota
	Debian
	Ubuntu
	RHEL
)

// Release describes an installed distribution.
type Release struct {
	Family Family
	// Name is the human-readable name, with the version.
	Name string
	// Major is the major version of Debian, Ubuntu or Enterprise Linux, or 0.
	Major int
	// Arch is Go's name of the architecture.
	Arch string
	// Kernel is the release of the running kernel.
	Kernel string
}

// Local returns the release of this host.
var Local = sync.OnceValue(func() Release { return Detect(os.DirFS("/")) })

// Detect returns the release that is installed in a root filesystem.
func Detect(root fs.FS) Release {
	text, err := fs.ReadFile(root, "etc/os-release")
	if err != nil {
		text, _ = fs.ReadFile(root, "usr/lib/os-release") // without either file, the family is Other
	}
	fields := map[string]string{}
	for line := range strings.Lines(string(text)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		fields[key] = strings.Trim(value, `"'`)
	}
	kernel, _ := fs.ReadFile(root, "proc/sys/kernel/osrelease")
	r := Release{Name: cmp.Or(fields["PRETTY_NAME"], fields["ID"], "Linux"), Arch: runtime.GOARCH, Kernel: strings.TrimSpace(string(kernel))}
	major, _, _ := strings.Cut(fields["VERSION_ID"], ".")
	if fields["ID"] == "debian" || fields["ID"] == "ubuntu" { // derivatives have their own numbers
		r.Major, _ = strconv.Atoi(major)
	}
	switch ids := strings.Fields(fields["ID"] + " " + fields["ID_LIKE"]); {
	case slices.Contains(ids, "ubuntu"):
		r.Family = Ubuntu
	case slices.Contains(ids, "debian"):
		r.Family = Debian
	case slices.Contains(ids, "rhel"), slices.Contains(ids, "ol"):
		r.Family = RHEL
		r.Major, _ = strconv.Atoi(major)
	case fields["ID"] == "fedora":
		r.Family = RHEL
	}
	return r
}

// Remedy tells the user how to install components on this host.
func Remedy(components ...Component) string { return Local().Remedy(components...) }

// Remedy tells the user how to install components, such as "run: apt install haproxy".
func (r Release) Remedy(components ...Component) string {
	var names, repositories, steps []string
	for _, c := range components {
		s := r.Source(c)
		names = appendNew(names, s.Packages...)
		repositories, steps = appendNew(repositories, s.Repository), appendNew(steps, s.Manual)
	}
	if len(names) == 0 {
		return strings.Join(steps, "; ")
	}
	text := "run: apt install "
	switch r.Family {
	case RHEL:
		text = "run: dnf install "
	case Other:
		text = "install this distribution's equivalent of Debian's "
	}
	if len(repositories) > 0 {
		text = "enable " + strings.Join(repositories, " and ") + ", and " + text
	}
	return strings.Join(append(steps, text+strings.Join(names, " ")), "; ")
}

// RemoteRemedy tells the user how to install a component on another host, whose distribution is unknown.
func RemoteRemedy(c Component) string {
	return "run: berth host setup " + string(table[c].feature) + " (on Debian: apt install " + table[c].debian + ")"
}

func appendNew(list []string, items ...string) []string {
	for _, item := range items {
		if item != "" && !slices.Contains(list, item) {
			list = append(list, item)
		}
	}
	return list
}
