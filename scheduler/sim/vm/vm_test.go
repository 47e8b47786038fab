package vm

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"

	"pgregory.net/rapid"
)

func drawHosts(t *rapid.T) []Host {
	hosts := make([]Host, rapid.IntRange(1, 8).Draw(t, "hosts"))
	for i := range hosts {
		hosts[i] = Host{Name: hostName(i), Rack: rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "rack")}
		for range 2 {
			hosts[i].Cells = append(hosts[i].Cells, Room{rapid.Int64Range(0, 8).Draw(t, "CPUs"), rapid.Int64Range(0, 8).Draw(t, "memory") * 1024})
		}
	}
	return hosts
}

func drawVMs(t *rapid.T) []Machine {
	vms := make([]Machine, rapid.IntRange(1, 30).Draw(t, "machines"))
	for i := range vms {
		m := &vms[i]
		m.Cells = rapid.IntRange(1, 2).Draw(t, "cells")
		m.Room = Room{int64(m.Cells) * rapid.Int64Range(1, 3).Draw(t, "CPUs"), 1024 * int64(m.Cells)}
		m.Strategy = Strategy(rapid.IntRange(0, 3).Draw(t, "strategy"))
		m.Group, m.Domain = rapid.IntRange(0, 1).Draw(t, "group"), 0
		if m.Strategy == FaultDomain {
			m.Domain = rapid.IntRange(0, 2).Draw(t, "domain")
		}
	}
	return vms
}

// No policy breaks a rule, and Berth rejects a VM only if it fits nowhere.
func TestPoliciesObeyRules(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		hosts, vms := drawHosts(t), drawVMs(t)
		rules := Rules{SameHost: rapid.Bool().Draw(t, "same host")}
		for _, name := range Policies() {
			got, err := Place(hosts, vms, name, rules)
			if err != nil {
				t.Fatal(err)
			}
			if got.Violations != 0 || got.Placed+got.Unplaced != len(vms) {
				t.Fatalf("%s: %+v", name, got)
			}
			again, _ := Place(hosts, vms, name, rules)
			if !reflect.DeepEqual(got, again) {
				t.Fatalf("%s: the result is not reproducible", name)
			}
		}
		// Check each rejection against a scan of all hosts.
		b, err := newBerth(hosts, vms, rules)
		if err != nil {
			t.Fatal(err)
		}
		shadow := newGreedy(hosts, vms, rules, nil)
		for i := range vms {
			at, ok := b.place(i)
			if ok {
				shadow.change(&vms[i], at, 1)
			} else if other, fits := shadow.place(i); fits {
				t.Fatalf("VM %d, %+v, was rejected but fits on host %d", i, vms[i], other.host)
			}
		}
	})
}

// The ledger detects each kind of violation.
func TestLedgerDetectsViolations(t *testing.T) {
	hosts := []Host{{Name: "x", Rack: "a", Cells: []Room{{4, 4096}, {4, 4096}}}, {Name: "y", Rack: "b", Cells: []Room{{4, 4096}, {4, 4096}}}}
	one := Room{2, 1024}
	for name, test := range map[string]struct {
		vms  []Machine
		at   []location
		want int
	}{
		"right":              {[]Machine{{Room: one, Cells: 1}, {Room: one, Cells: 2}}, []location{{0, []int{0}}, {0, []int{0, 1}}}, 0},
		"too much in a cell": {[]Machine{{Room: Room{3, 1}, Cells: 1}, {Room: one, Cells: 1}}, []location{{0, []int{0}}, {0, []int{0}}}, 1},
		"one cell for two":   {[]Machine{{Room: one, Cells: 2}}, []location{{0, []int{1}}}, 1},
		"one cell twice":     {[]Machine{{Room: one, Cells: 2}}, []location{{0, []int{1, 1}}}, 1},
		"not together":       {[]Machine{{Room: one, Cells: 1, Strategy: Affinity}, {Room: one, Cells: 1, Strategy: Affinity}}, []location{{0, []int{0}}, {1, []int{0}}}, 1},
		"not apart":          {[]Machine{{Room: one, Cells: 1, Strategy: AntiAffinity}, {Room: one, Cells: 1, Strategy: AntiAffinity}}, []location{{0, []int{0}}, {0, []int{1}}}, 1},
		"two domains in a rack": {[]Machine{{Room: one, Cells: 1, Strategy: FaultDomain}, {Room: one, Cells: 1, Strategy: FaultDomain, Domain: 1}},
			[]location{{0, []int{0}}, {0, []int{1}}}, 1},
	} {
		b := newLedger(hosts)
		for i := range test.vms {
			b.record(i, &test.vms[i], test.at[i])
		}
		if got := b.violations + groupViolations(hosts, test.vms, b.at, Rules{}); got != test.want {
			t.Errorf("%s: %d violations, want %d", name, got, test.want)
		}
	}
}

func TestChurn(t *testing.T) {
	flavors, err := ReadFlavors(strings.NewReader("1,1.75 b\n2,3.5 g\n"))
	if err != nil {
		t.Fatal(err)
	}
	bins, err := ReadIntervals(strings.NewReader("0 0\n300 1\n600 2\n900 2\n"))
	if err != nil || !reflect.DeepEqual(bins, map[int]int64{0: 150, 1: 450, 2: 900}) {
		t.Fatalf("%v %v", bins, err)
	}
	vms, err := ReadArrivals(strings.NewReader("300 g,|,b,b,|\n4500 g,|\n9000 b,|"), strings.NewReader("300 U1,|,U0,C46,|\n4500 U2,|\n9000 U0,|"), flavors, bins)
	if err != nil || len(vms) != 5 || vms[0].Until != 750 || vms[2].Until != 0 {
		t.Fatalf("%+v %v", vms, err)
	}
	hosts, err := UniformHosts(2, 2, Room{4, 8192})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range Policies() {
		got, err := Churn(hosts, vms, name)
		if err != nil {
			t.Fatal(err)
		}
		counts := []int{}
		for _, s := range got.Samples {
			counts = append(counts, s.Machines)
		}
		// All three run at 300 s. At 3900, 7500 and 11100 s only the one without an end does.
		if got.Placed != 5 || got.Violations != 0 || !reflect.DeepEqual(counts, []int{3, 1, 1, 1}) {
			t.Errorf("%s: %d placed, samples %v, %d violations", name, got.Placed, counts, got.Violations)
		}
	}
}

func TestReaderErrors(t *testing.T) {
	hosts := func(s string) error { _, err := ReadHosts(strings.NewReader(s)); return err }
	vms := func(s string) error { _, err := ReadMachines(strings.NewReader(s)); return err }
	racks := func(s string) error { return ReadRacks(strings.NewReader(s), make([]Host, 2)) }
	flavors := func(s string) error { _, err := ReadFlavors(strings.NewReader(s)); return err }
	bins := func(s string) error { _, err := ReadIntervals(strings.NewReader(s)); return err }
	arrivals := func(a string) func(string) error {
		return func(d string) error {
			_, err := ReadArrivals(strings.NewReader(a), strings.NewReader(d), map[string]Room{"g": {1, 1}}, map[int]int64{1: 450})
			return err
		}
	}
	const header = "flavor_vcpus,flavor_ram,numa,strategy,group,domain\n"
	for _, test := range []struct {
		read func(string) error
		text string
		want string
	}{
		{hosts, "", "empty"},
		{hosts, "CPU1,RAM1,CPU2\n", "RAM2"},
		{hosts, "CPU1,RAM1,CPU2,RAM2\n", "no hosts"},
		{hosts, "CPU1,RAM1,CPU2,RAM2\n1,2,x,4\n", "line 2: CPU2"},
		{hosts, "CPU1,RAM1,CPU2,RAM2\n1,2,-3,4\n", "line 2: CPU2"},
		{vms, header + "4,8,3,,,\n", "numa"},
		{vms, header + "3,8,2,,,\n", "divided"},
		{vms, header + "4,8,1,friends,,\n", "friends"},
		{vms, header + "4,8,1,affinity,,\n", "group"},
		{vms, header, "no VMs"},
		{racks, "host_id,rack_id\nh,1\n", "racks for only 1 of"},
		{racks, "host_id,rack_id\nh,1\nh,\n", "rack is missing"},
		{flavors, "x,1 a\n", "line 1"},
		{flavors, "1,1\n", "flavour"},
		{flavors, "1,nan a\n", "flavour"},
		{bins, "a b\n", "line 1"},
		{arrivals("300 g,|\n"), "600 U1,|\n", "do not match"},
		{arrivals("300 g,|\n"), "300 U1\n", "do not match"},
		{arrivals("300 x,|\n"), "300 U1,|\n", `flavour "x"`},
		{arrivals("300 g,|\n"), "300 V1,|\n", "lifetime"},
		{arrivals("300 g,|\n"), "300 U9,|\n", "unknown bin 9"},
		{arrivals("300 g,|\n"), "300 U1,U1\n", "does not match"},
		{arrivals("300 g,|\n"), "300 U1,|\n600 U1,|\n", "no arrivals"},
		{arrivals("soon g,|\n"), "soon U1,|\n", "invalid time"},
	} {
		if err := test.read(test.text); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%q: %v, want %q", test.text, err, test.want)
		}
	}
}

func TestReadArrivalsReportsUnreadableDurations(t *testing.T) {
	long := strings.Repeat("U", maxLine+1)
	failAfter := func(text string) io.Reader {
		return io.MultiReader(strings.NewReader(text), iotest.ErrReader(errors.New("disk failure")))
	}
	for name, test := range map[string]struct {
		durations io.Reader
		want      string
	}{
		"long first line":            {strings.NewReader(long), "durations: line 1: the line exceeds"},
		"long line after the last":   {strings.NewReader("300 U1,|\n\n" + long), "durations: line 3: the line exceeds"},
		"error within a line":        {failAfter("300 U"), "durations: disk failure"},
		"error after the last match": {failAfter("300 U1,|\n"), "durations: disk failure"},
	} {
		_, err := ReadArrivals(strings.NewReader("300 g,|\n"), test.durations, map[string]Room{"g": {1, 1}}, map[int]int64{1: 450})
		if err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: got %v, want %q", name, err, test.want)
		}
	}
}

func FuzzReadMachines(f *testing.F) {
	f.Add("flavor_vcpus,flavor_ram,numa,strategy,group,domain\n8,16,1,fault_domain,0,1\n")
	f.Fuzz(func(t *testing.T, text string) {
		vms, err := ReadMachines(strings.NewReader(text))
		for _, m := range vms {
			if err == nil && (m.CPU < 1 || m.CPU > maxCPU || m.Cells < 1 || m.Cells > 2 || m.CPU%int64(m.Cells) != 0) {
				t.Errorf("%+v", m)
			}
		}
	})
}

func FuzzReadHosts(f *testing.F) {
	f.Add("CPU1,RAM1,CPU2,RAM2\n16,32,32,64\n", "host_id,rack_id\nhost-0,0\n")
	f.Fuzz(func(t *testing.T, text, racks string) {
		hosts, err := ReadHosts(strings.NewReader(text))
		if err == nil && ReadRacks(strings.NewReader(racks), hosts) == nil && hosts[0].Rack == "" {
			t.Error("a host has no rack")
		}
	})
}

func FuzzReadArrivals(f *testing.F) {
	f.Add("300 g,|\n", "300 U1,|\n", "1,1.75 g\n", "300 1\n")
	f.Fuzz(func(t *testing.T, arrivals, durations, flavors, bins string) {
		known, err := ReadFlavors(strings.NewReader(flavors))
		lives, err2 := ReadIntervals(strings.NewReader(bins))
		vms, err3 := ReadArrivals(strings.NewReader(arrivals), strings.NewReader(durations), known, lives)
		if err != nil || err2 != nil || err3 != nil {
			return
		}
		for i, m := range vms {
			if m.Until != 0 && m.Until < m.From || i > 0 && m.From < vms[i-1].From {
				t.Errorf("%+v", m)
			}
		}
	})
}

// Replaying the real dataset breaks no rule.
func TestRecorded(t *testing.T) {
	dir := ""
	for _, d := range []string{os.Getenv("BERTH_TESTDATA"), "../../../../shared/data"} {
		if _, err := os.Stat(filepath.Join(d, "huawei-numa-vm")); d != "" && err == nil {
			dir = filepath.Join(d, "huawei-numa-vm")
		}
	}
	if dir == "" || testing.Short() {
		t.Skip("huawei-numa-vm data not found in BERTH_TESTDATA or shared/data, or -short is set")
	}
	open := func(name string) *os.File {
		f, err := os.Open(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	hosts, err := ReadHosts(open("PM_res.csv"))
	if err == nil {
		err = ReadRacks(open("topology_provider.csv"), hosts)
	}
	if err != nil || len(hosts) != 1710 {
		t.Fatal(len(hosts), err)
	}
	vms, err := ReadMachines(open("VM_data_C1.csv"))
	if err != nil {
		t.Fatal(err)
	}
	got, err := Place(hosts, vms, "berth", Rules{})
	if err != nil || got.Violations != 0 || got.Machines != 4998 {
		t.Fatalf("%+v %v", got, err)
	}
	t.Logf("%+v", got)
}
