package egress

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/berthd/berth/problem"
)

// fakePolicy opens no socket. Its dialer fails with the address that it received.
func fakePolicy() *Policy {
	answers := map[string]string{"blocked.test": "169.254.7.7", "mixed.test": "fe80::7 192.0.2.1", "rebind.test": "192.0.2.2"}
	return &Policy{
		AllowAddresses: []netip.Prefix{netip.MustParsePrefix("169.254.8.0/24")},
		Lookup: func(_ context.Context, _, host string) (ips []netip.Addr, _ error) {
			for ip := range strings.FieldsSeq(answers[host]) {
				ips = append(ips, netip.MustParseAddr(ip))
			}
			answers["rebind.test"] = "169.254.7.7"
			return ips, nil
		},
		Dial: func(_ context.Context, _, address string) (net.Conn, error) {
			return nil, errors.New("dialed " + address)
		},
	}
}

func TestDial(t *testing.T) {
	for host, want := range map[string]string{
		"169.254.7.7": "is blocked", "::ffff:169.254.7.7": "is blocked", "64:ff9b::a9fe:707": "is blocked",
		"fe80::7%eth9": "is blocked", "fd00:ec2::7": "is blocked", "blocked.test": "is blocked",
		"169.254.8.1": "dialed 169.254.8.1:80", "192.0.2.1": "dialed 192.0.2.1:80",
		"mixed.test": "dialed 192.0.2.1:80", "rebind.test": "dialed 192.0.2.2:80", "unknown.test": "no such host",
	} {
		_, err := fakePolicy().Guard(&http.Transport{}).DialContext(t.Context(), "tcp", net.JoinHostPort(host, "80"))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", host, err, want)
		}
	}
}

func TestNilPolicyBlocks(t *testing.T) {
	guarded := (*Policy)(nil).Guard(&http.Transport{DialContext: fakePolicy().Dial})
	if _, err := guarded.DialContext(t.Context(), "tcp", "169.254.7.7:80"); !problem.Is(err, problem.Invalid) {
		t.Error(err)
	}
}

func TestProxiedTargets(t *testing.T) {
	guarded := fakePolicy().Guard(&http.Transport{Proxy: http.ProxyURL(&url.URL{Host: "proxy.test"})})
	for host, allowed := range map[string]bool{
		"169.254.7.7": false, "[fe80::7]": false, "blocked.test": false, "mixed.test": false,
		"2851997447": false, "0xA9FE0707": false, "0251.0376.7.7.": false, "169。254。7。7": false,
		"169.254.8.1": true, "192.0.2.1": true, "unknown.test": true, "host1": true,
	} {
		if _, err := guarded.Proxy(&http.Request{URL: &url.URL{Host: host}}); (err == nil) != allowed {
			t.Errorf("%s: %v", host, err)
		}
	}
}

func TestDialSkipsUnreachableAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		want, _ := net.Pipe()
		got, err := dialFirst(t.Context(), func(ctx context.Context, _, address string) (net.Conn, error) {
			switch address {
			case "works":
				return want, nil
			case "hangs":
				<-ctx.Done()
			}
			return nil, errors.New(address)
		}, "tcp", []string{"hangs", "refuses", "works"})
		if got != want || err != nil {
			t.Errorf("got %v, %v", got, err)
		}
	})
}

func TestResolveFile(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(
		os.Mkdir(dir+"/open", 0o755), os.WriteFile(dir+"/open/file", nil, 0o644), os.WriteFile(dir+"/open-not", nil, 0o644),
		os.Symlink("open", dir+"/alias"), os.Symlink("file", dir+"/open/in"), os.Symlink("../open-not", dir+"/open/out"),
	); err != nil {
		t.Fatal(err)
	}
	p := &Policy{HostDirs: []string{dir + "/alias"}}
	for _, name := range []string{"/alias/file", "/open/file", "/open/in"} {
		if got, err := p.ResolveFile(dir + name); err != nil || !strings.HasSuffix(got, "/open/file") {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
	for _, name := range []string{"/open-not", "/open/out", "/open/../open-not", "/missing"} {
		if _, err := p.ResolveFile(dir + name); !problem.Is(err, problem.Invalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
