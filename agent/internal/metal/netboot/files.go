package netboot

import (
	"io"
	"io/fs"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/problem"
)

// The files of an armed machine, in addition to the boot loaders.
const (
	ipxeScript = "boot.ipxe"
	grubScript = "grub.cfg"
	kernelFile = "kernel"
	initrdFile = "initrd"
)

// filePath returns the path of a file, which is the same for TFTP and HTTP.
func filePath(mac, arch, name string) string {
	return "boot/" + strings.ReplaceAll(mac, ":", "-") + "/" + arch + "/" + name
}

// bootFile returns the file that the firmware loads next, after checking that the boot can succeed.
func (g *Gate) bootFile(target *Target, f firmware, server netip.Addr) (string, error) {
	if target.Arch != "" && target.Arch != f.arch {
		return "", problem.New(problem.Invalid, "", "wrong architecture: the machine netboots as %s, but %s is required", f, target.Arch).
			WithRemedy("use an image for %s, or enroll the machine with the right architecture", f.arch)
	}
	name, payload := ipxeScript, target.Payload(f.arch, server)
	needed := []string{payload.Kernel, payload.Initrd}
	if !f.ipxe {
		name = order.BIOSLoader
		if f.uefi {
			name = order.UEFILoader
			if g.hasLoader(f.arch, order.GRUBLoader) && !g.hasLoader(f.arch, name) {
				name = order.GRUBLoader
			}
		}
		needed = append(needed, filepath.Join(g.cfg.Dir, f.arch, name))
	}
	for _, path := range needed {
		if _, err := os.Stat(path); err != nil && path != "" {
			return "", problem.New(problem.NotFound, "", "the conductor has no boot files for %s: %w", f, err).
				WithRemedy("on the conductor, run: berth machine ramdisk build -arch %s -o %s", f.arch, g.cfg.Dir)
		}
	}
	return name, nil
}

func (g *Gate) hasLoader(arch, name string) bool {
	_, err := os.Stat(filepath.Join(g.cfg.Dir, arch, name))
	return err == nil
}

// file is an open boot file.
type file struct {
	io.ReadCloser
	size int64
	// onSent must be called once the file was sent completely.
	onSent func()
}

func textFile(text string) *file {
	return &file{io.NopCloser(strings.NewReader(text)), int64(len(text)), func() {}}
}

func diskFile(path string) (*file, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		f.Close()
		return nil, err
	}
	return &file{f, info.Size(), func() {}}, nil
}

// open opens the boot file at a requested path. The path is untrusted, so its elements are used in
// a file system path only if they equal known constants.
func (g *Gate) open(path string, server netip.Addr) (*file, error) {
	parts := strings.Split(strings.TrimLeft(path, "/"), "/")
	if len(parts) >= 2 && parts[len(parts)-2] == "grub" && parts[len(parts)-1] == grubScript {
		return textFile(grubEntry(server)), nil
	}
	if len(parts) != 4 || parts[0] != "boot" {
		return nil, fs.ErrNotExist
	}
	mac, name := strings.ReplaceAll(parts[1], "-", ":"), parts[3]
	arch := map[string]string{"amd64": "amd64", "x86_64": "amd64", "arm64": "arm64"}[parts[2]]
	target := g.target(mac)
	if target == nil || arch == "" || target.Arch != "" && target.Arch != arch {
		return nil, fs.ErrNotExist
	}
	payload := target.Payload(arch, server)
	switch name {
	case order.BIOSLoader, order.UEFILoader, order.GRUBLoader:
		return diskFile(filepath.Join(g.cfg.Dir, arch, name))
	case ipxeScript, grubScript:
		text, err := script(name, payload, netip.AddrPortFrom(server, g.cfg.HTTPPort), filePath(mac, arch, ""))
		if err != nil {
			target.Observe(Event{Err: err})
			return nil, err
		}
		target.Observe(Event{Stage: Scripted, Detail: name})
		return textFile(text), nil
	case kernelFile, initrdFile:
		f, err := diskFile(map[string]string{kernelFile: payload.Kernel, initrdFile: payload.Initrd}[name])
		if err == nil && (name == initrdFile || payload.Initrd == "") {
			f.onSent = func() { target.Observe(Event{Stage: Loaded}) }
		}
		return f, err
	}
	return nil, fs.ErrNotExist
}

// Handler serves the files of armed machines on n over HTTP.
func (g *Gate) Handler(n *Network) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f, err := g.open(r.URL.Path, n.Address.Addr())
		if err != nil {
			http.NotFound(w, r)
			return
		}
		defer f.Close()
		w.Header().Set("Content-Length", strconv.FormatInt(f.size, 10))
		w.Header().Set("Content-Type", "application/octet-stream")
		if strings.HasSuffix(r.URL.Path, ".efi") {
			w.Header().Set("Content-Type", "application/efi")
		}
		if r.Method == http.MethodHead {
			return
		}
		if _, err := io.Copy(w, f.ReadCloser); err == nil {
			f.onSent()
		}
	})
}
