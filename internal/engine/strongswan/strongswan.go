// Package strongswan finds strongSwan's daemon and plugins, whose packaging differs among
// distributions. The agent runs them for VPNs, and `berth doctor` reports what is missing.
package strongswan

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
)

const (
	// Daemon is the variant of the daemon that has no fixed PID file, so several can run on a host.
	Daemon = "charon-systemd"
	// UserspaceESP is the plugin that is needed only if the kernel has no ESP.
	UserspaceESP = "kernel-libipsec"
)

var (
	// plugins are in the order of loading. UserspaceESP must precede kernel-netlink to replace its ESP.
	plugins = []string{"nonce", "random", "openssl", "hmac", "kdf", UserspaceESP, "kernel-netlink", "socket-default", "vici"}
	// optional plugins are not built by default since strongSwan 6, whose openssl plugin replaces them.
	optional = []string{"hmac", "kdf"}
)

// Installation is a usable strongSwan.
type Installation struct {
	// Libraries is the directory of the daemon's libraries.
	Libraries string
	// Plugins are the names of the plugins to load, in order.
	Plugins []string
	// Relocated is set outside /usr, where the daemon may not find its libraries and plugins.
	Relocated bool
}

// Find returns the installation of the daemon at path, which is empty if there is none. The error
// names the missing file.
func Find(path string, userspace bool) (*Installation, error) {
	missing := func(name string) error {
		return problem.New(problem.Unsupported, "", "%s is not installed", name).WithRemedy("%s", distro.Remedy(distro.StrongSwan))
	}
	bin, err := filepath.EvalSymlinks(filepath.Dir(path)) // /sbin may lead to /usr/sbin
	if path == "" || err != nil {
		return nil, missing(Daemon)
	}
	prefix := filepath.Dir(bin)
	in := &Installation{Libraries: filepath.Join(prefix, "lib/ipsec"), Relocated: prefix != "/usr"}
	for _, dir := range []string{"lib64/strongswan", "lib/strongswan", "lib64/ipsec"} {
		if dir = filepath.Join(prefix, dir); !exists(in.PluginFile(plugins[0])) && exists(dir+"/plugins") {
			in.Libraries = dir
		}
	}
	for _, name := range plugins {
		switch {
		case name == UserspaceESP && !userspace:
		case exists(in.PluginFile(name)):
			in.Plugins = append(in.Plugins, name)
		case !slices.Contains(optional, name):
			return nil, missing(in.PluginFile(name))
		}
	}
	return in, nil
}

// PluginFile returns the path of a plugin.
func (in *Installation) PluginFile(name string) string {
	return filepath.Join(in.Libraries, "plugins", "libstrongswan-"+name+".so")
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
