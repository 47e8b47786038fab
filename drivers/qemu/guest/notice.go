package guest

import (
	"fmt"
	"os"
	"path/filepath"
)

// Notice returns the origin and the copyright files of the Debian packages in the guest, which must accompany a copy.
func (g *Guest) Notice() ([]byte, error) {
	files, err := filepath.Glob(filepath.Join(g.packagesDir(), "usr/share/doc/*/copyright"))
	if err != nil || len(files) == 0 {
		return nil, fmt.Errorf("the guest's packages in %s have no copyright files", g.packagesDir())
	}
	notice := []byte("The guest's kernel, its modules and BusyBox are unmodified files of the Debian packages below.\n" +
		"They are not covered by Berth's licence. https://snapshot.debian.org has their sources.\n")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		notice = fmt.Appendf(notice, "\n==== %s\n\n%s", filepath.Base(filepath.Dir(file)), text)
	}
	return notice, nil
}
