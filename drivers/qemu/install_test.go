package qemu

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

func TestRHELInstallation(t *testing.T) {
	t.Setenv("PATH", "")
	p := &hostProbe{files: installation{root: t.TempDir()}, log: slog.New(slog.DiscardHandler)}
	install := func(path, content string) {
		t.Helper()
		path = p.files.root + path
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o755)); err != nil {
			t.Fatal(err)
		}
	}
	install("/usr/libexec/qemu-kvm", "#!/bin/sh\necho 'QEMU emulator version 9.1.0 (qemu-kvm-9.1.0-15.el9)'\n"+
		"echo 'q35    RHEL-9.6.0 PC (Q35 + ICH9, 2009) (alias of pc-q35-rhel9.6.0)'\n")
	install("/usr/share/ipxe/qemu/efi-virtio.rom", "")
	host := p.probe(t.Context())
	if g := host.Guests[runtime.GOARCH]; len(host.Guests) != 1 || g.Version != "9.1.0" || g.Machines["q35"] != "pc-q35-rhel9.6.0" || !host.NetworkROMs {
		t.Errorf("host = %+v", host)
	}

	const dir = "/usr/share/edk2/ovmf/"
	for _, file := range []string{"OVMF_CODE.fd", "OVMF_VARS.fd", "code.qcow2", "vars.qcow2"} {
		install(dir+file, "")
	}
	check := func(code, format string) {
		t.Helper()
		if got := p.files.firmwares("amd64"); len(got) != 1 || got["uefi"].Code != dir+code || got["uefi"].Format != format {
			t.Errorf("firmware = %v, want %s", got, code)
		}
	}
	check("OVMF_CODE.fd", "raw")
	install("/usr/share/qemu/firmware/50-edk2.json", `{"interface-types": ["uefi"], "targets": [{"architecture": "x86_64"}], "mapping": {"device": "flash",
		"executable": {"filename": "`+dir+`code.qcow2", "format": "qcow2"}, "nvram-template": {"filename": "`+dir+`vars.qcow2"}}}`)
	check("code.qcow2", "qcow2")
	install("/etc/qemu/firmware/50-edk2.json", "")
	check("OVMF_CODE.fd", "raw")
}
