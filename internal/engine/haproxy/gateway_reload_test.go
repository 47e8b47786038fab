package haproxy

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// startMaster is like start. reload and sync apply the current input.
func (r *region) startMaster() (reload, sync func()) {
	if Path() == "" {
		r.Skip("needs haproxy")
	}
	client := Client{Dir: r.TempDir()}
	write := func() *GatewayConfig {
		config, err := RenderGateway(r.GatewayInput)
		r.must(err)
		config.Files[ConfigFile], config.Files[GatewayStateFile] = []byte(config.Text), []byte("1\n")
		for name, content := range config.Files {
			r.must(os.WriteFile(filepath.Join(client.Dir, name), content, 0o600))
		}
		return config
	}
	first := write()
	r.must(Check(r.Context(), Path(), client.Dir, ConfigFile))
	cmd := exec.Command(Path(), Args()...)
	cmd.Dir, cmd.SysProcAttr = client.Dir, &syscall.SysProcAttr{Setpgid: true}
	r.must(cmd.Start())
	r.Cleanup(func() { syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL); cmd.Wait() })
	r.await("unknown.default.eu.berth", "no peer exports")
	return func() {
			write()
			pin, err := client.Reload(r.Context())
			r.must(err)
			pin.Close()
		}, func() {
			config := write()
			if config.ID != first.ID {
				r.Fatal("the change needs a reload")
			}
			_, err := client.Sync(r.Context(), nil, &config.Config)
			r.must(err)
		}
}

func TestGatewayChangesKeepHTTPConnections(t *testing.T) {
	suite.Full(t)
	eu, us := newRegion(t, "eu"), newRegion(t, "us")
	eu.peer(us)
	us.peer(eu)
	eu.export("default", "us")
	eu.export("replacement")
	us.Routes.Imports = []*berthv1.ImportedService{{Region: "eu", Service: &berthv1.PeerService{
		Namespace: "default", Name: "web", Protocol: "http", Gateway: "default/main", Available: true,
	}}}
	// Calls succeed only after both certificates have been replaced.
	validEU, validUS := eu.SVID, us.SVID
	eu.SVID, us.SVID = eu.issue("spiffe://eu/other", "*."+GatewayDomain("other")), us.issue("spiffe://us/other")
	reloadEU, syncEU := eu.startMaster()
	reloadUS, syncUS := us.startMaster()
	eu.SVID, us.SVID = validEU, validUS
	syncEU()
	syncUS()
	us.await("web.default.eu.berth", "default in eu")

	conn, err := net.Dial("tcp", fmt.Sprint(us.Addresses[0], ":", us.Routes.GetSpec().GetHttpPort()))
	us.must(err)
	defer conn.Close()
	reader := bufio.NewReader(conn)
	post := func(want string) {
		t.Helper()
		fmt.Fprint(conn, "POST / HTTP/1.1\r\nHost: web.default.eu.berth\r\nContent-Length: 0\r\n\r\n")
		resp, err := http.ReadResponse(reader, nil)
		us.must(err)
		defer resp.Body.Close()
		if got, _ := io.ReadAll(resp.Body); string(got) != want {
			t.Fatalf("the response is %q, want %q", got, want)
		}
	}
	post("default in eu")

	// The first instance has left the service, but still accepts requests.
	original := eu.Instances["default/web"]
	eu.Instances["default/web"] = eu.Instances["replacement/web"]
	syncEU()
	post("replacement in eu")
	post("replacement in eu")
	eu.Instances["default/web"] = original
	reloadEU()
	post("default in eu")
	post("default in eu")
	reloadUS()
	post("default in eu")
}

func TestDefaultClients(t *testing.T) {
	got := DefaultClients([]string{"2001:db8::1", "10.0.0.1", "192.0.2.1", "", "192.0.2.1", "fe80::1%eth0"})
	if want := slices.Concat(privateRanges, []string{"192.0.2.1/32", "2001:db8::1/128"}); !slices.Equal(got, want) {
		t.Errorf("the clients are %q, want %q", got, want)
	}
}
