package modules

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestLoadForDevices(t *testing.T) {
	root := t.TempDir()
	plug := func(device, alias string) {
		dir := filepath.Join(root, "sys/bus", device)
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(dir+"/modalias", []byte(alias+"\n"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	var index string
	for _, m := range []Module{
		{Name: "ahci", Before: []string{"libata", "built_in"}, After: []string{"helper"}, Aliases: []string{"pci:v*d*bc01sc06i01*"}},
		{Name: "broken", Aliases: []string{"pci:v0000[0-9]086*"}},
		{Name: "crc32c_generic", Aliases: []string{"crc32c"}},
		{Name: "helper", Before: []string{"ahci"}},
		{Name: "libata"},
		{Name: "other", Aliases: []string{"pci:v00001000*"}},
		{Name: "sd_mod", Before: []string{"crc32c"}, Aliases: []string{"scsi:t-0x00*"}},
	} {
		index += m.Line()
	}
	var inserted []string
	l := newLoader(index, func(name string) error {
		switch inserted = append(inserted, name); name {
		case "ahci":
			plug("scsi/devices/0:0:0:0", "scsi:t-0x00")
		case "broken":
			return errors.New("no firmware")
		}
		return nil
	})
	plug("pci/devices/0000:00:17.0", "pci:v00008086d00002922bc01sc06i01")
	loaded, err := l.LoadForDevices(root)
	if want := []string{"libata", "ahci", "helper", "broken", "crc32c_generic", "sd_mod"}; !loaded || !slices.Equal(inserted, want) {
		t.Errorf("inserted %v, want %v", inserted, want)
	}
	if err == nil || !strings.Contains(err.Error(), "module broken: no firmware") {
		t.Errorf("got error %v", err)
	}
	if loaded, err := l.LoadForDevices(root); loaded || err != nil {
		t.Errorf("second scan: %v, %v", loaded, err)
	}
}
