package catalogue

import (
	"strings"
	"testing"
)

func TestFindChecksum(t *testing.T) {
	a, b, long := strings.Repeat("a", 64), strings.Repeat("b", 64), strings.Repeat("c", 128)
	for _, c := range []struct{ format, sums, want string }{
		{"Debian", b + b + "  disk.qcow2.json\n" + long + "  disk.qcow2\n", "sha512:" + long},
		{"Ubuntu", b + " *other.qcow2\n" + a + " *disk.qcow2", "sha256:" + a},
		{"Fedora", "-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n# disk.qcow2: 5 bytes\nSHA256 (disk.qcow2) = " + a + "\r\n", "sha256:" + a},
		{"MD5", a[:32] + "  disk.qcow2\n", ""},
		{"another file", a + "  big-disk.qcow2\n", ""},
	} {
		if got := findChecksum(c.sums, "disk.qcow2"); got != c.want {
			t.Errorf("%s: got %q, want %q", c.format, got, c.want)
		}
	}
}

func TestBuiltin(t *testing.T) {
	all := Builtin()
	for _, i := range all {
		dir := i.GetUrl()[:strings.LastIndexByte(i.GetUrl(), '/')+1]
		if Find(all, i.GetName()) != i || !strings.HasPrefix(dir, "https://") || !strings.HasPrefix(i.GetChecksumUrl(), dir) || strings.Contains(i.GetUrl()+i.GetChecksumUrl(), "{") {
			t.Errorf("invalid entry %v", i)
		}
	}
	if got := Find(all, "rocky-10-arm64").GetUrl(); got != "https://dl.rockylinux.org/pub/rocky/10/images/aarch64/Rocky-10-GenericCloud-Base.latest.aarch64.qcow2" {
		t.Errorf("rocky-10-arm64 has the URL %q", got)
	}
}
