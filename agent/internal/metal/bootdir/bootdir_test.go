package bootdir

import (
	"bytes"
	"compress/gzip"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/lib/debs"
	"github.com/berthd/berth/internal/testkit/suite"
)

func debian(t *testing.T) string {
	root, err := debs.Cached(t.Context(), "amd64", debs.BootPackages("amd64")...)
	if err != nil {
		t.Skipf("cannot fetch Debian's kernel: %v", err)
	}
	return root
}

// withFirmware returns a root with Debian's files and one compressed firmware file.
func withFirmware(t *testing.T, debian string) string {
	root := t.TempDir()
	err := errors.Join(os.MkdirAll(root+"/lib/firmware/tigon", 0o755), os.WriteFile(root+"/lib/firmware/tigon/tg3.bin", []byte("firmware"), 0o644))
	for _, name := range []string{"boot", "bin", "usr", "lib/modules"} {
		err = errors.Join(err, os.Symlink(filepath.Join(debian, name), filepath.Join(root, name)))
	}
	if err != nil {
		t.Fatal(err)
	}
	return root
}

func TestBuild(t *testing.T) {
	suite.Full(t)
	root, dir := withFirmware(t, debian(t)), t.TempDir()
	if _, err := exec.LookPath("busybox"); err != nil {
		t.Skip("busybox is not installed")
	}
	// Any static program will do as init.
	o := Options{Dir: dir, Arch: "amd64", Root: root, Modules: []string{"usb-storage"}}
	o.Binary = (&builder{Options: o}).find("usr/bin/busybox", "bin/busybox")
	result, err := Build(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if len(result.Files) != 7 || len(result.Warnings) != 1 || !strings.Contains(result.Warnings[0], "bnx2x") || !strings.Contains(result.Warnings[0], " ice,") {
		t.Errorf("got %+v, want seven files and a warning about firmware", result)
	}
	listing, err := exec.Command("busybox", "cpio", "-t", "-F", dir+"/amd64/initrd").Output()
	if err != nil {
		t.Fatal(err)
	}
	names := strings.Fields(strings.NewReplacer("lib/modules/berth/", "", ".ko.zst", "").Replace(string(listing)))
	for _, name := range strings.Fields("init sbin/modprobe bin/busybox index lib/firmware/tigon/tg3.bin usb_storage nvme nvme_core ahci sd_mod " +
		"megaraid_sas mpt3sas smartpqi hpsa aacraid vmd igb ixgbe i40e ice tg3 bnxt_en mlx4_en mlx5_core mlxfw crc32c_generic") {
		if !slices.Contains(names, name) {
			t.Errorf("the ramdisk lacks %s", name)
		}
	}
	for _, name := range []string{"lpfc", "qla2xxx", "nvme_tcp", "iscsi_tcp"} {
		if slices.Contains(names, name) {
			t.Errorf("the ramdisk can reach shared storage through %s", name)
		}
	}

	before, _ := os.Stat(dir + "/amd64/initrd")
	for want, change := range map[string]func(*Options){
		`no module "missing"`:        func(o *Options) { o.Modules = []string{"missing"} },
		"-kernel: must be one of 6.": func(o *Options) { o.Kernel = "2.6" },
		"has no kernel":              func(o *Options) { o.Root = t.TempDir() },
		"EM_X86_64, not for arm64":   func(o *Options) { o.Arch = "arm64" },
		"unsupported architecture":   func(o *Options) { o.Arch = "../x" },
		"cannot be the ramdisk's":    func(o *Options) { o.Binary = "/bin/sh" },
	} {
		bad := o
		change(&bad)
		if _, err := Build(t.Context(), bad); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	after, _ := os.Stat(dir + "/amd64/initrd")
	if entries, _ := os.ReadDir(dir); len(entries) != 1 || !os.SameFile(before, after) {
		t.Errorf("failed builds changed the directory: %v", entries)
	}
}

func TestDecompress(t *testing.T) {
	var compressed bytes.Buffer
	z := gzip.NewWriter(&compressed)
	_, _ = z.Write([]byte("module"))
	_ = z.Close()
	files := map[string][]byte{".gz": compressed.Bytes(), ".zst": []byte("\x28\xb5\x2f\xfd\x20\x06\x31\x00\x00module")}
	xz := exec.Command("xz", "--check=crc32", "--lzma2=dict=1MiB") // as the kernel's build runs it
	xz.Stdin = strings.NewReader("module")
	if out, err := xz.Output(); err == nil {
		files[".xz"] = out
	}
	for extension, data := range files {
		if got, err := decompress(data, extension); err != nil || string(got) != "module" {
			t.Errorf("%s: got %q, %v", extension, got, err)
		}
		if _, err := decompress(data[:len(data)-3], extension); err == nil {
			t.Errorf("%s: accepted a truncated file", extension)
		}
	}
}

func FuzzParseModinfo(f *testing.F) {
	f.Add("depends=a,b\x00softdep=pre: c post: d\x00alias=pci:v* x\x00firmware=../a\x00firmware=b/c.bin")
	f.Fuzz(func(t *testing.T, info string) {
		m := parseModinfo("name", info)
		if line := m.Line(); strings.Count(line, "\t") != 3 || strings.Count(line, "\n") != 1 {
			t.Fatalf("malformed index line %q", line)
		}
		for _, name := range m.firmware {
			if !strings.HasPrefix(filepath.Join("/lib/firmware", name)+"/", "/lib/firmware/") {
				t.Fatalf("firmware %q is outside its directory", name)
			}
		}
	})
}
