package ceph

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// upgraded returns a healthy cluster of the release quincy, whose hosts have installed reef.
func upgraded(disks ...string) (*berthv1.CephStatus, *berthv1.CephReport) {
	s := running(disks...)
	for _, h := range s.GetHosts() {
		h.Version, h.Release, h.Outdated = "18.2.7", "reef", []string{"osd"}
		if h.GetMonitor() {
			h.Outdated, h.Gateway = slices.Clone(storagekind.CephDaemons), &berthv1.CephGateway{Address: h.GetName(), Ready: true}
		}
	}
	return s, &berthv1.CephReport{RequiredRelease: "quincy", Quorum: 3, Serving: true, Figures: &berthv1.CephFigures{}}
}

func available(*host) string { return "" }

func TestUpgradeOrder(t *testing.T) {
	s, report := upgraded("a:1", "b:1", "c:1", "d:1")
	s.Filesystem = &berthv1.CephFilesystem{Active: "a"}
	var steps []string
	for range 20 {
		switch step := planUpgrade(s, report, "", available); {
		case step.host != nil:
			steps, step.host.Outdated = append(steps, step.daemon+"."+step.host.GetName()), slices.DeleteFunc(step.host.Outdated, func(d string) bool { return d == step.daemon })
		case step.release != "":
			steps, report.RequiredRelease = append(steps, step.release), step.release
		case step.text != "":
			t.Fatal(step.text)
		}
	}
	if got, want := strings.Join(steps, " "), "mon.a mon.b mon.c mgr.a mgr.b mgr.c osd.a osd.b osd.c osd.d mds.b mds.c mds.a rgw.a rgw.b rgw.c reef"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestUpgradeWaits(t *testing.T) {
	type (
		status = berthv1.CephStatus
		report = berthv1.CephReport
	)
	for want, change := range map[string]func(*status, *host, *report){
		"c has 17.2.8":             func(_ *status, c *host, _ *report) { c.Version, c.Release, c.Outdated = "17.2.8", "quincy", nil },
		"of Ceph on c is complete": func(_ *status, c *host, _ *report) { c.Version, c.Release = "", "" },
		"host c is busy":           func(_ *status, c *host, _ *report) { c.Problem = "is busy" },
		"from the release octopus": func(_ *status, _ *host, r *report) { r.RequiredRelease = "octopus" },
		"from the release squid":   func(_ *status, _ *host, r *report) { r.RequiredRelease = "squid" },
		"all monitors are up":      func(_ *status, _ *host, r *report) { r.Quorum = 2 },
		"disk c:1 is up":           func(_ *status, c *host, _ *report) { c.Disks[0].State = storagekind.DiskDown },
		"gateway on c is ready":    func(_ *status, c *host, _ *report) { c.Gateway.Ready, c.Outdated = false, nil },
		"data has its copies":      func(_ *status, _ *host, r *report) { r.Figures.Recovery = &berthv1.CephRecovery{Missing: 1} },
		"has its copies":           func(_ *status, _ *host, r *report) { r.Figures = nil },
		"its copies":               func(_ *status, _ *host, r *report) { r.Serving = false },
		"a metadata server":        func(_ *status, _ *host, r *report) { r.Filesystem = &berthv1.CephFilesystem{} },
		"you reboot a":             func(s *status, _ *host, _ *report) { s.Monitors = map[string]string{"a": "1"} },
	} {
		s, r := upgraded("a:1", "b:1", "c:1")
		change(s, s.GetHosts()[2], r)
		if step := planUpgrade(s, r, "", (*host).GetProblem); step.host != nil || step.release != "" || !strings.Contains(step.text, want) {
			t.Errorf("got %+v, want %q", step, want)
		}
	}
}

func TestRacks(t *testing.T) {
	s, spec := running("a:1", "b:1", "c:1", "d:1"), specOf("a:1", "b:1", "c:1", "d:1")
	spec.FailureDomain = storagekind.CephRack
	for _, tc := range []struct{ labels, want string }{
		{"xxy!", "map[a:x b:x c:y] 0 problems, host d true"},
		{"xxyz", "map[a:x b:x c:y d:z] 0 problems, host d false"},
		{"xxy!", "map[a:x b:x c:y d:z] 0 problems, host d false"},
		{"xxyy", "map[a:x b:x c:y d:z] 1 problems, host d false"},
		{"xzyy", "map[a:x b:z c:y d:y] 0 problems, host d false"},
	} {
		d := s.GetHosts()[3]
		d.Problem = ""
		problems := assignRacks(s, spec, func(h *host) string { return string(tc.labels[h.GetName()[0]-'a']) })
		if got := fmt.Sprint(adminOrder(s, spec).GetRacks(), len(problems), " problems, host d ", d.GetProblem() != ""); got != tc.want {
			t.Errorf("%s: got %s, want %s", tc.labels, got, tc.want)
		}
	}
	without := specOf("b:1", "c:1", "d:1")
	if followSpec(s, without); adminOrder(s, without).GetRemainingHosts() != 2 {
		t.Error("a rack's last host may leave")
	}
	if assignRacks(s, without, nil); len(adminOrder(s, without).GetRacks()) > 0 {
		t.Error("the racks outlast the failure domain")
	}
}

func TestMonitorsPreferNewRacks(t *testing.T) {
	s := running("a:1")
	followSpec(s, specOf("a:1", "b:1", "c:1", "d:1", "e:1"))
	for i, h := range s.GetHosts() {
		h.Rack = string("xxyyz"[i])
	}
	if chooseMonitors(s, func(*host) bool { return true }); monitorsOf(s) != "ace" || len(sharedRacks(s)) > 0 {
		t.Errorf("monitors %s, warnings %q", monitorsOf(s), sharedRacks(s))
	}
	if s.GetHosts()[2].Rack = "x"; len(sharedRacks(s)) != 1 {
		t.Errorf("warnings %q", sharedRacks(s))
	}
}

func TestEstimates(t *testing.T) {
	var history trend
	poll := func(after time.Duration, stored uint64, r *berthv1.CephRecovery) *berthv1.CephFigures {
		report := &berthv1.CephReport{Serving: true, StoredMib: stored, Figures: &berthv1.CephFigures{AvailableMib: 36000, Recovery: r}}
		history.estimate(time.Unix(0, 0).Add(after), report)
		return report.GetFigures()
	}
	for _, tc := range []struct {
		after  time.Duration
		stored uint64
		want   time.Duration // 0: unknown
	}{{0, 1000, 0}, {30 * time.Minute, 9000, 0}, {time.Hour, 4600, 10 * time.Hour}, {2 * time.Hour, 1000, 0}, {3 * time.Hour, 500, 0}, {27 * time.Hour, 86900, 10 * time.Hour}} {
		if got := poll(tc.after, tc.stored, nil).GetFullIn().AsDuration(); got != tc.want {
			t.Errorf("after %v: full in %v, want %v", tc.after, got, tc.want)
		}
	}
	for _, tc := range []struct {
		r    *berthv1.CephRecovery
		want string
	}{
		{&berthv1.CephRecovery{Missing: 150, Misplaced: 50, Rate: 1}, "0 0s"},
		{&berthv1.CephRecovery{Missing: 50, Active: true}, "75 0s"},
		{&berthv1.CephRecovery{Misplaced: 20, Active: true, Rate: 2}, "90 10s"},
		{nil, "0 0s"},
		{&berthv1.CephRecovery{Missing: 10, Active: true}, "0 0s"},
	} {
		if r := poll(28*time.Hour, 0, tc.r).GetRecovery(); fmt.Sprint(r.GetPercentDone(), r.GetTimeLeft().AsDuration()) != tc.want {
			t.Errorf("got %v, want %s", r, tc.want)
		}
	}
}

func TestEndpointOutlastsARestart(t *testing.T) {
	s, _ := upgraded("a:1", "b:1", "c:1")
	s.ServesBuckets = true
	l := &leader{}
	for _, tc := range []struct {
		minute            int64
		ready, spec, want string
	}{
		{1, "", "", ""}, {2, "bc", "", "http://b"}, {3, "abc", "", "http://b"}, {4, "ac", "", "http://b"}, {9, "", "", "http://b"}, {9, "c", "", "http://c"},
		{9, "abc", "https://s3", "https://s3"}, {9, "abc", "", "http://a"},
	} {
		for _, h := range s.GetHosts() {
			h.Gateway.Ready = strings.Contains(tc.ready, h.GetName())
		}
		if l.chooseEndpoint(time.Unix(60*tc.minute, 0), s, &berthv1.Ceph{S3Endpoint: tc.spec}); s.GetS3Endpoint() != tc.want {
			t.Errorf("%+v: got %q", tc, s.GetS3Endpoint())
		}
	}
}
