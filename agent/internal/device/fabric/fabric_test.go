package fabric

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/berthd/berth/internal/fleet/place"
)

// recorded returns the recorded outputs by command line.
func recorded(t testing.TB) map[string]string {
	archive, err := txtar.ParseFile("testdata/recorded.txtar")
	if err != nil {
		t.Fatal(err)
	}
	outputs := map[string]string{}
	for _, f := range archive.Files {
		outputs[f.Name] = string(f.Data)
	}
	return outputs
}

// replay returns a runner for a host that has only the listed programs. A command without an output fails.
func replay(outputs map[string]string, installed string) runner {
	return func(_ context.Context, program string, args ...string) (string, error) {
		if !strings.Contains(installed, program) {
			return "", exec.ErrNotFound
		}
		if out, ok := outputs[strings.Join(append([]string{program}, args...), " ")]; ok {
			return out, nil
		}
		return "", errors.New("no answer")
	}
}

const allPrograms = "ibstat smpquery lldpctl"

var twoNICs = map[string]NIC{"eth0": {Up: true, SpeedMbit: 1000}, "eth1": {Up: true, SpeedMbit: 100_000}}

func newProber(file string, nics map[string]NIC) *Prober {
	p := New(Config{File: file, Log: slog.New(slog.DiscardHandler), OnChange: func() {}})
	p.SetNICs(nics)
	return p
}

func attributesOf(p *Prober) string {
	attributes := map[string]string{"node.switch": "stale"}
	p.SetAttributes(attributes)
	return strings.TrimPrefix(fmt.Sprint(attributes), "map")
}

const recordedPlace = "[node.spine:ib-0000000000200003 node.switch:ib-0000000000200000]"

func TestChoosesTheJobsFabric(t *testing.T) {
	for name, tc := range map[string]struct {
		installed string
		nics      map[string]NIC
		want      string
	}{
		"InfiniBand":                  {allPrograms, twoNICs, recordedPlace},
		"InfiniBand without answers":  {"ibstat lldpctl", twoNICs, "[]"},
		"fastest NIC":                 {"lldpctl", twoNICs, "[node.switch:leaf1.example]"},
		"fastest NIC without LLDP":    {"lldpctl", map[string]NIC{"eth0": {true, 1000}, "eth2": {true, 100_000}}, "[]"},
		"unused fast NIC":             {"lldpctl", map[string]NIC{"eth0": {true, 1000}, "eth2": {false, 100_000}}, "[node.switch:mgmt1.example]"},
		"interfaces that are no NICs": {"lldpctl", map[string]NIC{}, "[]"},
		"no programs":                 {"", twoNICs, "[]"},
	} {
		file := filepath.Join(t.TempDir(), "place.json")
		p := newProber(file, tc.nics)
		p.run = replay(recorded(t), tc.installed)
		p.probe(t.Context())
		if got := attributesOf(p); got != tc.want {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
		if _, err := os.Stat(file); tc.installed == "" && err == nil {
			t.Error("a host without the programs has written a file")
		}
	}
}

func TestFailedProbeKeepsThePlace(t *testing.T) {
	const smpquery = "smpquery -C ibsim0 -P 1 -D "
	for name, tc := range map[string]struct{ installed, command, old, replacement string }{
		"ibstat fails":      {allPrograms, "ibstat", "", ""},
		"no driver":         {allPrograms, "ibstat", "Link layer", "none"},
		"link down":         {allPrograms, "ibstat", "LinkUp", "Polling"},
		"silent leaf":       {allPrograms, smpquery + "nodeinfo 0,1", "", ""},
		"garbled leaf":      {allPrograms, smpquery + "nodeinfo 0,1", "0x", "?"},
		"interrupted scan":  {allPrograms, smpquery + "portinfo 0,1 5", "", ""},
		"lldpd is stopped":  {"lldpctl", "lldpctl -f json0", "", ""},
		"neighbour expired": {"lldpctl", "lldpctl -f json0", "eth1", "other"},
		"garbled JSON":      {"lldpctl", "lldpctl -f json0", "{", "<"},
	} {
		file, outputs := filepath.Join(t.TempDir(), "place.json"), recorded(t)
		p := newProber(file, twoNICs)
		p.run = replay(outputs, tc.installed)
		p.probe(t.Context())
		p.SetNVLink("rack1")
		want := attributesOf(p)

		outputs[tc.command] = strings.ReplaceAll(outputs[tc.command], tc.old, tc.replacement)
		if tc.old == "" {
			delete(outputs, tc.command)
		}
		p = newProber(file, twoNICs) // the agent restarts
		p.run = replay(outputs, tc.installed)
		p.probe(t.Context())
		if got := attributesOf(p); got != want || !strings.Contains(got, "node.switch") || !strings.Contains(got, "node.nvlink:rack1") {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

func TestRails(t *testing.T) {
	rail := func(leaf, spine string) link { return link{SpeedMbit: 400_000, Switch: leaf, Spine: spine} }
	nameOf := func(ls links) string { leaf, spine := ls.place(); return leaf + " " + spine }
	host := links{"p0": rail("a", "s1"), "p1": rail("b", "s2"), "storage": {SpeedMbit: 100_000, Switch: "0", Spine: "0"}}
	want := nameOf(host)
	if !strings.HasPrefix(want, "a+") || !strings.HasSuffix(want, " s1") {
		t.Errorf("the place is %s", want)
	}
	if got := nameOf(links{"x": rail("b", "s2"), "y": rail("a", "s1"), "z": rail("a", "s1")}); got != want {
		t.Errorf("other ports to the same leaves give %s, want %s", got, want)
	}
	if got := nameOf(links{"p0": rail("a", "s1"), "p1": rail("c", "s2")}); got == want {
		t.Errorf("other leaves also give %s", got)
	}
	if host["p0"] = host["p0"].update(link{SpeedMbit: 200_000, Switch: "a"}); nameOf(host) != want {
		t.Errorf("a degraded rail gives %s, want %s", nameOf(host), want)
	}
	if moved := host["p0"].update(link{SpeedMbit: 200_000, Switch: "c"}); moved != (link{SpeedMbit: 200_000, Switch: "c"}) {
		t.Errorf("after recabling, the link is %v", moved)
	}
}

func TestParseIBStat(t *testing.T) {
	port := func(number int, state, rate, layer string) string {
		return fmt.Sprintf("\tPort %d:\n\t\tPhysical state: %s\n\t\tRate: %s\n\t\tLink layer: %s\n", number, state, rate, layer)
	}
	out := "CA 'mlx5_0'\n\tCA type: MT4129\n" + port(1, "LinkUp", "400", "InfiniBand") + port(2, "Polling", "2.5", "InfiniBand") +
		"CA 'mlx5_1'\n" + port(1, "LinkUp", "200", "Ethernet") + port(2, "LinkUp", "40 (FDR10)", "InfiniBand")
	if got, want := fmt.Sprint(parseIBStat(out)), "[{mlx5_0 1 true 400000} {mlx5_0 2 false 2500} {mlx5_1 2 true 40000}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestParseLLDP(t *testing.T) {
	neighbour := func(name string, bridge bool) string {
		return fmt.Sprintf(`{"name": "e", "chassis": [{"id": [{"value": "02:00:00:00:00:01"}], "name": [{"value": %q}], "capability": [{"type": "Bridge", "enabled": %t}]}]}`, name, bridge)
	}
	for _, tc := range []struct {
		neighbours []string
		want       string
	}{
		{nil, ""},
		{[]string{neighbour("Rack 4", false)}, "Rack-4"},
		{[]string{neighbour("localhost.localdomain", true)}, "02:00:00:00:00:01"},
		{[]string{neighbour(strings.Repeat("a", 200), true)}, "02:00:00:00:00:01"},
		{[]string{neighbour("host", false), neighbour("leaf", true), neighbour("leaf", true)}, "leaf"},
		{[]string{neighbour("host1", false), neighbour("host2", false)}, ""},
	} {
		got, err := parseLLDP(`{"lldp": [{"interface": [` + strings.Join(tc.neighbours, ",") + `]}]}`)
		if err != nil || got["e"] != tc.want {
			t.Errorf("%s: got %v, %v, want %q", tc.neighbours, got, err, tc.want)
		}
	}
}

func TestProbesAreRare(t *testing.T) {
	for installed, want := range map[string]string{
		"lldpctl": "[0s 1m0s 9m0s 1h13m0s 7h13m0s 13h13m0s 15h0m0s 15h1m0s]",
		"":        "[0s 15h0m0s]",
	} {
		synctest.Test(t, func(t *testing.T) {
			p, start := newProber(filepath.Join(t.TempDir(), "place.json"), twoNICs), time.Now()
			var times []time.Duration
			p.run = func(ctx context.Context, program string, _ ...string) (string, error) {
				if program == "lldpctl" {
					times = append(times, time.Since(start))
				}
				return replay(nil, installed)(ctx, program)
			}
			go p.Run(t.Context())
			time.Sleep(14 * time.Hour)
			p.SetNICs(twoNICs)
			time.Sleep(time.Hour)
			p.SetNICs(map[string]NIC{"eth0": {}})
			time.Sleep(5 * time.Minute)
			synctest.Wait()
			if got := fmt.Sprint(times); got != want {
				t.Errorf("with %q: probed at %s, want %s", installed, got, want)
			}
		})
	}
}

// FuzzOutputs checks that no output of a program gives an invalid name.
func FuzzOutputs(f *testing.F) {
	outputs := recorded(f)
	f.Add(outputs["ibstat"], outputs["smpquery -C ibsim0 -P 1 -D nodeinfo 0,1"], outputs["lldpctl -f json0"])
	f.Fuzz(func(t *testing.T, ibstat, smpquery, lldpctl string) {
		run := func(_ context.Context, program string, _ ...string) (string, error) {
			return map[string]string{"ibstat": ibstat, "smpquery": smpquery, "lldpctl": lldpctl}[program], nil
		}
		infiniBand, _ := probeInfiniBand(t.Context(), run, nil)
		ethernet, _ := probeLLDP(t.Context(), run, twoNICs, nil)
		for _, ls := range []links{infiniBand, ethernet} {
			leaf, spine := ls.place()
			if err := errors.Join(place.CheckName(leaf), place.CheckName(spine)); err != nil {
				t.Error(err)
			}
		}
	})
}
