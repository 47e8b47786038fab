// Package bootdir builds the files that a conductor netboots: a distribution's kernel, a ramdisk
// that contains the berth binary, and network boot loaders. It needs neither root privileges nor
// distribution tools, except apt to download packages.
package bootdir

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/debs"
	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
)

// Options configures Build. Errors name the fields by the flags of `berth machine ramdisk build`.
type Options struct {
	// Dir is the boot directory. The files go into its subdirectory Arch.
	Dir string
	// Arch is "amd64" or "arm64". Default: this host's.
	Arch string
	// Root is a file system tree with an installed kernel. If empty, Debian packages are downloaded.
	Root string
	// Kernel is the kernel version. It is required if Root has several kernels.
	Kernel string
	// Modules are included in addition to the storage and network drivers.
	Modules []string
	// Binary is a static berth binary for Arch. Default: the running one.
	Binary string
}

// Result describes a built boot directory.
type Result struct {
	Dir    string `json:"dir"`
	Arch   string `json:"arch"`
	Kernel string `json:"kernel"`
	// Modules and Firmware count the files in the ramdisk.
	Modules  int `json:"modules"`
	Firmware int `json:"firmware"`
	// Files has the size of each file in bytes.
	Files    map[string]int `json:"files"`
	Warnings []string       `json:"warnings,omitempty"`
}

// loaders lists where Debian and Fedora install the boot loaders. iPXE's "snponly" builds use the
// firmware's network driver, so they work with every adapter that can netboot.
var loaders = map[string]map[string][]string{
	"amd64": {
		order.BIOSLoader: {"usr/lib/ipxe/undionly.kpxe", "usr/share/ipxe/undionly.kpxe"},
		order.UEFILoader: {"usr/lib/ipxe/snponly.efi", "usr/share/ipxe/ipxe-snponly-x86_64.efi"},
	},
	"arm64": {
		order.GRUBLoader: {"usr/lib/grub/arm64-efi/monolithic/grubnetaa64.efi"},
	},
}

// mediaLoaders lists where the boot loaders for virtual media are installed. They are optional.
var mediaLoaders = map[string]map[string][]string{
	"amd64": {
		order.CDLoader:       {"usr/lib/grub/x86_64-efi/monolithic/gcdx64.efi"},
		order.ISOLINUXLoader: {"usr/lib/ISOLINUX/isolinux.bin", "usr/share/syslinux/isolinux.bin"},
		order.ISOLINUXModule: {"usr/lib/syslinux/modules/bios/ldlinux.c32", "usr/share/syslinux/ldlinux.c32"},
	},
	"arm64": {
		order.CDLoader: {"usr/lib/grub/arm64-efi/monolithic/gcdaa64.efi"},
	},
}

// optionalPackages returns the packages that are downloaded if the host's release has them. Debian
// 13 moved the firmware of Intel's E810 and GRUB's images into new packages.
func optionalPackages(arch string) []string {
	return []string{
		"firmware-bnx2", "firmware-bnx2x", "firmware-qlogic", "firmware-realtek", "firmware-myricom", "firmware-misc-nonfree",
		"firmware-intel-misc", "grub-efi-" + arch + "-unsigned",
	}
}

type builder struct {
	Options
	result *Result
}

// Build writes the boot files of one architecture. Existing files are replaced only after all
// new ones are complete.
func Build(ctx context.Context, o Options) (*Result, error) {
	o.Arch = cmp.Or(o.Arch, runtime.GOARCH)
	if loaders[o.Arch] == nil {
		return nil, problem.New(problem.Invalid, "-arch", "unsupported architecture %q", o.Arch).WithRemedy("use amd64 or arm64")
	}
	if o.Root == "" && o.Kernel != "" {
		return nil, problem.New(problem.Invalid, "-kernel", "the flag requires -root").WithRemedy("add -root /")
	}
	program, err := readStatic(cmp.Or(o.Binary, "/proc/self/exe"), o.Arch)
	if err != nil {
		return nil, problem.New(problem.Invalid, cmp.Or(o.Binary, "this berthd binary"), "cannot be the ramdisk's init: %w", err).
			WithRemedy("pass -binary with berthd from the %s package, or one built with CGO_ENABLED=0 GOARCH=%[1]s", o.Arch)
	}
	b := &builder{o, &Result{Dir: filepath.Join(o.Dir, o.Arch), Arch: o.Arch, Files: map[string]int{}}}
	if err := os.MkdirAll(o.Dir, 0o755); err != nil {
		return nil, problem.New(problem.Invalid, "-o", "%w", err).WithRemedy("run the command as root, or choose another directory")
	}
	work, err := os.MkdirTemp(o.Dir, ".build-")
	if err != nil {
		return nil, problem.New(problem.Invalid, "-o", "%w", err).WithRemedy("run the command as root, or choose another directory")
	}
	defer os.RemoveAll(work)
	if b.Root == "" {
		b.Root = filepath.Join(work, "root")
		if err := b.download(ctx); errors.Is(err, debs.ErrNoTools) {
			return nil, problem.New(problem.Invalid, "", "cannot download Debian's kernel: %w", err).
				WithRemedy("%s, or pass -root / to use this host's kernel", distro.Remedy(distro.DebianArchive))
		} else if err != nil {
			return nil, problem.New(problem.Invalid, "", "downloading Debian's kernel: %w", err).WithRemedy("pass -root / to use this host's kernel")
		}
	}
	files, err := b.assemble(program)
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return nil, err
	}
	return b.result, b.install(work, files)
}

func (b *builder) download(ctx context.Context) error {
	return debs.With(ctx, b.Arch, b.Root, func(apt *debs.Apt) error {
		available := slices.DeleteFunc(optionalPackages(b.Arch), func(name string) bool { return !apt.Has(ctx, name) })
		return apt.Unpack(ctx, append(available, debs.BootPackages(b.Arch)...)...)
	})
}

func (b *builder) warn(format string, args ...any) {
	b.result.Warnings = append(b.result.Warnings, fmt.Sprintf(format, args...))
}

// find returns the first of the paths that exists below the root, or "".
func (b *builder) find(paths ...string) string {
	for _, path := range paths {
		if _, err := os.Stat(filepath.Join(b.Root, path)); err == nil {
			return filepath.Join(b.Root, path)
		}
	}
	return ""
}

// findKernel returns the image and module directory of the selected kernel.
func (b *builder) findKernel() (image, moduleDir string, err error) {
	base := b.find("usr/lib/modules", "lib/modules")
	imageOf := func(version string) string {
		return b.find("boot/vmlinuz-"+version, "usr/lib/modules/"+version+"/vmlinuz")
	}
	var versions []string
	entries, _ := os.ReadDir(base)
	for _, e := range entries {
		if imageOf(e.Name()) != "" {
			versions = append(versions, e.Name())
		}
	}
	if b.Kernel == "" && len(versions) == 1 {
		b.Kernel = versions[0]
	}
	if len(versions) == 0 {
		return "", "", problem.New(problem.Invalid, "-root", "%s has no kernel with modules in boot and lib/modules", b.Root)
	}
	if !slices.Contains(versions, b.Kernel) {
		return "", "", problem.New(problem.Invalid, "-kernel", "must be one of %s", strings.Join(versions, ", "))
	}
	if strings.Contains(b.Kernel, "cloud") {
		b.warn("kernel %s is for virtual machines and lacks drivers for most servers", b.Kernel)
	}
	b.result.Kernel = b.Kernel
	return imageOf(b.Kernel), filepath.Join(base, b.Kernel), nil
}

// assemble returns the contents of the boot files by name.
func (b *builder) assemble(program []byte) (map[string][]byte, error) {
	image, moduleDir, err := b.findKernel()
	if err != nil {
		return nil, err
	}
	kernel, err := os.ReadFile(image)
	if bytes.HasPrefix(kernel, []byte("\x1f\x8b")) { // some arm64 kernels, which UEFI cannot start compressed
		kernel, err = decompress(kernel, ".gz")
	}
	if err != nil {
		return nil, problem.New(problem.Invalid, image, "cannot read the kernel: %w", err)
	}
	files := map[string][]byte{order.KernelFile: kernel}
	for name, paths := range loaders[b.Arch] {
		if files[name], err = os.ReadFile(b.find(paths...)); err != nil {
			return nil, problem.New(problem.Invalid, "-root", "%s has no %s", b.Root, strings.Join(paths, " or ")).
				WithRemedy("omit -root to download Debian's boot loader, or install it there: iPXE for amd64, GRUB for UEFI for arm64")
		}
	}
	var missing []string
	for name, paths := range mediaLoaders[b.Arch] {
		if content, err := os.ReadFile(b.find(paths...)); err == nil {
			files[name] = content
		} else {
			missing = append(missing, paths[0])
		}
	}
	if slices.Sort(missing); missing != nil {
		b.warn("virtual media is unavailable without %s; install GRUB for UEFI and, on amd64, isolinux", strings.Join(missing, ", "))
	}
	files[order.InitrdFile], err = b.initrd(program, moduleDir)
	return files, err
}

func (b *builder) install(work string, files map[string][]byte) error {
	err := os.MkdirAll(b.result.Dir, 0o755)
	for name, content := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(work, name), content, 0o644))
		b.result.Files[name] = len(content)
	}
	for name := range files {
		if err == nil {
			err = os.Rename(filepath.Join(work, name), filepath.Join(b.result.Dir, name))
		}
	}
	return err
}
