package image

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/berthd/berth/problem"
)

// CheckReferences refuses a VM's directory if a qcow2 in it would make qemu-img open a file elsewhere. It covers
// bases, detached disks and staged restores, and accepts any other damage. No other process may replace the files.
func CheckReferences(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if !e.Type().IsRegular() || !strings.Contains(e.Name(), ".qcow2") || strings.HasSuffix(e.Name(), ".raw") {
			continue
		}
		header, err := readHeader(filepath.Join(dir, e.Name()))
		if err != nil && !errors.Is(err, os.ErrNotExist) { // a running VM's restore renames files
			return err
		}
		if err := checkReferences(header, strings.HasSuffix(e.Name(), baseSuffix)); err != nil {
			return problem.New(problem.Denied, "config.disk", "cannot use %q in the VM's directory: %w", e.Name(), err).
				WithRemedy("have an operator remove it from %s, or restore the VM from a backup", dir)
		}
	}
	return nil
}

func readHeader(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, 64<<10))
}

func checkReferences(header []byte, isBase bool) error {
	const v3Length, dataFileBit = 104, 1 << 2
	if !strings.HasPrefix(string(header[:min(len(header), 4)]), "QFI\xfb") {
		return nil
	}
	if len(header) < v3Length { // QEMU reads the missing bytes as zeros
		header = append(header, make([]byte, v3Length)...)
	}
	be := binary.BigEndian
	at, length := be.Uint64(header[8:]), uint64(be.Uint32(header[16:]))
	switch size := uint64(len(header)); {
	case be.Uint32(header[4:]) >= 3 && be.Uint64(header[72:])&dataFileBit != 0:
		return errors.New("it has an external data file")
	case at == 0:
		return nil
	case isBase || at > size || length > size-at:
		return errors.New("it has an unexpected backing file")
	}
	backing := string(header[at : at+length])
	if name, local := strings.CutPrefix(backing, "./"); !local || strings.ContainsAny(name, "/\x00") || !strings.HasSuffix(name, ".qcow2"+baseSuffix) {
		return fmt.Errorf("its backing file %.200q is not a base in the same directory", backing)
	}
	_, err := backingFormat(header) // other formats can name more files
	return err
}
