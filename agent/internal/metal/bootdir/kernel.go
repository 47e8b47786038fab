package bootdir

import (
	"bytes"
	"debug/elf"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/metal/modules"
	"github.com/berthd/berth/internal/lib/compression"
	"github.com/berthd/berth/problem"
)

// driverDirs are the directories, below a kernel's module tree, whose modules are all included.
var driverDirs = []string{
	"drivers/ata/", "drivers/scsi/", "drivers/nvme/host/", "drivers/message/fusion/", "drivers/pci/controller/", "drivers/virtio/",
	"drivers/net/ethernet/", "drivers/net/phy/", "drivers/net/mdio/", "drivers/char/hw_random/", "drivers/usb/host/",
}

// namedModules are included by name: further drivers, keyboard support, and the filesystems that a
// rescue shell may mount.
var namedModules = []string{
	"virtio_blk", "virtio_net", "vmxnet3", "mtip32xx", "usbhid", "hid_generic",
	"ext4", "xfs", "btrfs", "vfat", "isofs", "nls_ascii", "nls_cp437", "nls_utf8",
}

// fabricModules give access to storage that other machines may share. Modules that depend on them
// are omitted unless explicitly requested, so that cleaning all disks never erases a SAN.
var fabricModules = []string{"scsi_transport_fc", "scsi_transport_iscsi", "scsi_transport_srp", "nvme_fabrics", "libfc"}

// maxFile limits a decompressed module or firmware file.
const maxFile = 256 << 20

// module is a kernel module with its .modinfo.
type module struct {
	modules.Module
	content  []byte
	firmware []string
}

// moduleTree is the modules of one kernel.
type moduleTree struct {
	arch   string
	files  map[string]string // by module name
	parsed map[string]*module
	// builtin holds the names of drivers that are part of the kernel image.
	builtin map[string]bool
}

func readModuleTree(dir, arch string) (*moduleTree, error) {
	t := &moduleTree{arch: arch, files: map[string]string{}, parsed: map[string]*module{}, builtin: map[string]bool{}}
	err := filepath.WalkDir(dir+"/", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		// Modules in updates/ and extra/ replace those in kernel/.
		if name, _, ok := strings.Cut(d.Name(), ".ko"); ok && (t.files[modules.Name(name)] == "" || !strings.Contains(path, "/kernel/")) {
			t.files[modules.Name(name)] = path
		}
		return nil
	})
	list, _ := os.ReadFile(filepath.Join(dir, "modules.builtin"))
	for path := range strings.FieldsSeq(string(list)) {
		t.builtin[modules.Name(strings.TrimSuffix(filepath.Base(path), ".ko"))] = true
	}
	return t, err
}

// choose returns the default modules and the extra ones, with their dependencies, ordered by name.
func (t *moduleTree) choose(extra []string) ([]*module, error) {
	chosen := map[string]*module{}
	for name, path := range t.files {
		if !slices.Contains(namedModules, name) && !slices.ContainsFunc(driverDirs, func(dir string) bool { return strings.Contains(path, "/"+dir) }) {
			continue
		}
		closure := map[string]*module{}
		if err := t.collect(name, closure); err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(fabricModules, func(name string) bool { return closure[name] != nil }) {
			maps.Copy(chosen, closure)
		}
	}
	for _, name := range extra {
		if name = modules.Name(name); t.files[name] == "" && !t.builtin[name] {
			return nil, problem.New(problem.Invalid, "-modules", "the kernel has no module %q", name)
		}
		if err := t.collect(name, chosen); err != nil {
			return nil, err
		}
	}
	return slices.SortedFunc(maps.Values(chosen), func(a, b *module) int { return strings.Compare(a.Name, b.Name) }), nil
}

// collect adds a module and its dependencies. A module without a file is assumed to be built in.
func (t *moduleTree) collect(name string, into map[string]*module) error {
	name = modules.Name(name)
	if t.files[name] == "" {
		name += "_generic" // a soft dependency may name an algorithm, such as crc32c
	}
	if into[name] != nil || t.files[name] == "" {
		return nil
	}
	if t.parsed[name] == nil {
		content, err := readDecompressed(t.files[name])
		if err == nil {
			t.parsed[name], err = parseModule(name, content, t.arch)
		}
		if err != nil {
			return problem.New(problem.Invalid, t.files[name], "cannot read the module: %w", err)
		}
	}
	m := t.parsed[name]
	into[name] = m
	for _, dependency := range slices.Concat(m.Before, m.After) {
		if err := t.collect(dependency, into); err != nil {
			return err
		}
	}
	return nil
}

func parseModule(name string, content []byte, arch string) (*module, error) {
	f, err := openELF(content, arch)
	if err != nil {
		return nil, err
	}
	section := f.Section(".modinfo")
	if section == nil {
		return nil, fmt.Errorf("the module has no .modinfo section")
	}
	info, err := section.Data()
	m := parseModinfo(name, string(info))
	m.content = content
	return m, err
}

func parseModinfo(name, info string) *module {
	m := &module{Module: modules.Module{Name: name}}
	for entry := range strings.SplitSeq(info, "\x00") {
		key, value, _ := strings.Cut(entry, "=")
		switch key {
		case "depends":
			m.Before = append(m.Before, strings.Fields(strings.ReplaceAll(value, ",", " "))...)
		case "softdep":
			list := &m.Before
			for word := range strings.FieldsSeq(value) {
				switch word {
				case "pre:":
					list = &m.Before
				case "post:":
					list = &m.After
				default:
					*list = append(*list, word)
				}
			}
		case "alias":
			m.Aliases = append(m.Aliases, strings.Join(strings.Fields(value), "?"))
		case "firmware":
			if filepath.IsLocal(value) {
				m.firmware = append(m.firmware, value)
			}
		}
	}
	return m
}

var elfMachines = map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}

func openELF(content []byte, arch string) (*elf.File, error) {
	f, err := elf.NewFile(bytes.NewReader(content))
	if err == nil && f.Machine != elfMachines[arch] {
		return nil, fmt.Errorf("the file is built for %s, not for %s", f.Machine, arch)
	}
	return f, err
}

// readDecompressed reads a file, and undoes the compression that its extension indicates.
func readDecompressed(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return decompress(data, filepath.Ext(path))
}

func decompress(data []byte, extension string) ([]byte, error) {
	if !slices.Contains([]string{".gz", ".xz", ".zst"}, extension) {
		return data, nil
	}
	r, err := compression.NewReader(bytes.NewReader(data), extension)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	if data, err = io.ReadAll(io.LimitReader(r, maxFile+1)); len(data) > maxFile {
		return nil, fmt.Errorf("the file decompresses to more than %d MiB", maxFile>>20)
	}
	return data, err
}
