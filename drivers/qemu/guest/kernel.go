package guest

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ulikunitz/xz"

	"github.com/berthd/berth/internal/lib/debs"
)

// NestedKVM is a CPU model with AMD's virtualization, which QEMU emulates well enough for the module kvm-amd.
const NestedKVM = "EPYC,+svm,+npt"

// WithNewestKernel returns the guest with the kernel that a metapackage such as linux-image-amd64 selects today in
// a Debian release. It loads only the given modules. The test is skipped if the mirror cannot be read.
func (g *Guest) WithNewestKernel(t testing.TB, release, metapackage string, modules ...string) *Guest {
	t.Helper()
	packages, err := debs.NewestKernel(t.Context(), release, g.Arch, metapackage)
	if err != nil {
		t.Skipf("no guest with the newest kernel of %s: %v", release, err)
	}
	t.Log("kernel:", filepath.Base(packages))
	return g.withKernel(t, packages, modules)
}

// withKernel returns the guest with the kernel and the modules of an unpacked package.
func (g *Guest) withKernel(t testing.TB, packages string, modules []string) *Guest {
	t.Helper()
	found, _ := filepath.Glob(filepath.Join(packages, "boot", "vmlinuz-*"))
	if len(found) != 1 {
		t.Fatalf("%s has %d kernels", packages, len(found))
	}
	order, err := loadOrder(packages, modules) // Debian 12 has them in /lib, and Debian 13 in /usr/lib
	if err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{}
	for _, m := range order {
		files["modules/"+m.name+".ko"] = m.content
		files["modules/order"] = fmt.Appendln(files["modules/order"], m.name)
	}
	extended := g.withArchive(t, files)
	extended.Kernel = found[0]
	return extended
}

// readModule returns a module's content. Debian 13 compresses its modules.
func readModule(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if err != nil || !strings.HasSuffix(path, ".xz") {
		return content, err
	}
	r, err := xz.NewReader(bytes.NewReader(content))
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", path, err)
	}
	return io.ReadAll(r)
}
