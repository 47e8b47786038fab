package announce

import (
	"log/slog"
	"net/netip"
	"regexp"
	"testing"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/testkit/netnstest"
)

func TestFullDiskDoesNotPreventFailover(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	cfg := Config{Dir: t.TempDir(), Log: slog.New(slog.NewTextHandler(t.Output(), nil))}
	netnstest.Shell(t, "mount -t tmpfs -o size=4k full "+cfg.Dir+" && echo >"+cfg.Dir+"/fill")
	defer netnstest.Shell(t, "umount "+cfg.Dir)
	a := New(cfg)
	hold := func(wantLifetime string) {
		t.Helper()
		if _, err := a.ensure(controller.Key{Namespace: "red", Name: "www"}, record{Address: netip.MustParseAddr("198.51.100.7"), Interface: "lo"}); err != nil {
			t.Fatal(err)
		}
		if got := netnstest.Shell(t, "ip -o address show to 198.51.100.7"); !regexp.MustCompile("valid_lft " + wantLifetime + "sec").MatchString(got) {
			t.Fatalf("got %q, want the lifetime %s", got, wantLifetime)
		}
	}
	hold(`\d\d?`)
	netnstest.Shell(t, "rm "+cfg.Dir+"/fill")
	hold(`\d{10}`)
	if len(New(cfg).records) != 1 {
		t.Error("the address was not recorded after space was freed")
	}
}
