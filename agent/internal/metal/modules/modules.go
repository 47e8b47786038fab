// Package modules loads the ramdisk's kernel modules by hardware alias, in place of udev and
// modprobe. Package bootdir writes the index that it reads.
package modules

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"
)

// Dir holds the index and one file NAME.ko.zst per module. Modules are compressed individually, so
// a machine decompresses only those that it needs.
const (
	Dir       = "/lib/modules/berth"
	IndexFile = Dir + "/index"
)

// Module is an entry of the index.
type Module struct {
	Name string
	// Before and After name the modules to load with this one.
	Before, After []string
	// Aliases are glob patterns for the devices and services that the module supports.
	Aliases []string
}

// Line returns the module's line in the index.
func (m Module) Line() string {
	return strings.Join([]string{m.Name, strings.Join(m.Before, " "), strings.Join(m.After, " "), strings.Join(m.Aliases, " ")}, "\t") + "\n"
}

// Name normalizes a module name as the kernel does.
func Name(name string) string { return strings.ReplaceAll(name, "-", "_") }

// Loader loads each module at most once. It is not safe for concurrent use.
type Loader struct {
	modules []Module
	// insert loads one module into the kernel.
	insert func(name string) error
	// requested and tried hold the aliases and module names that were already handled.
	requested, tried map[string]bool
}

// Open reads the ramdisk's index.
func Open() (*Loader, error) {
	index, err := os.ReadFile(IndexFile)
	if err != nil {
		return nil, err
	}
	return newLoader(string(index), insert), nil
}

func newLoader(index string, insert func(string) error) *Loader {
	l := &Loader{insert: insert, requested: map[string]bool{}, tried: map[string]bool{}}
	for line := range strings.Lines(index) {
		if f := strings.Split(line, "\t"); len(f) == 4 {
			l.modules = append(l.modules, Module{f[0], strings.Fields(f[1]), strings.Fields(f[2]), strings.Fields(f[3])})
		}
	}
	return l
}

// Matches reports whether a module has the given name or alias.
func (m Module) Matches(request string) bool {
	if m.Name == Name(request) {
		return true
	}
	for _, alias := range m.Aliases {
		// Comparing the literal prefix first avoids thousands of glob matches per device.
		prefix := alias
		if i := strings.IndexAny(alias, "*?["); i >= 0 {
			prefix = alias[:i]
		}
		if !strings.HasPrefix(request, prefix) {
			continue
		}
		if ok, _ := path.Match(alias, request); ok {
			return true
		}
	}
	return false
}

// Load loads the modules that have the given name or alias. Finding none is not an error, because
// the driver may be built in.
func (l *Loader) Load(request string) error {
	if l.requested[request] {
		return nil
	}
	l.requested[request] = true
	var errs []error
	for _, m := range l.modules {
		if l.tried[m.Name] || !m.Matches(request) {
			continue
		}
		l.tried[m.Name] = true
		for _, name := range m.Before {
			errs = append(errs, l.Load(name))
		}
		if err := l.insert(m.Name); err != nil {
			errs = append(errs, fmt.Errorf("loading module %s: %w", m.Name, err))
		}
		for _, name := range m.After {
			errs = append(errs, l.Load(name))
		}
	}
	return errors.Join(errs...)
}

// LoadForDevices loads the drivers of all devices in the sysfs below root, including devices that
// those drivers reveal. It reports whether it loaded any.
func (l *Loader) LoadForDevices(root string) (loaded bool, err error) {
	for {
		before := len(l.tried)
		files, _ := filepath.Glob(filepath.Join(root, "sys/bus/*/devices/*/modalias"))
		for _, file := range files {
			alias, _ := os.ReadFile(file)
			err = errors.Join(err, l.Load(strings.TrimSpace(string(alias))))
		}
		if len(l.tried) == before {
			return loaded, err
		}
		loaded = true
	}
}

func insert(name string) error {
	compressed, err := os.ReadFile(filepath.Join(Dir, name+".ko.zst"))
	if err != nil {
		return err
	}
	z, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer z.Close()
	image, err := z.DecodeAll(compressed, nil)
	if err != nil {
		return err
	}
	// ENODEV means that the module is for other hardware, such as a checksum module for another
	// CPU.
	if err := unix.InitModule(image, ""); !errors.Is(err, unix.EEXIST) && !errors.Is(err, unix.ENODEV) {
		return err
	}
	return nil
}
