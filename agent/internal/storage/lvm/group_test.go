package lvm

import (
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
)

// report is the output of vgs for a group of 2 GiB.
func report(lockArgs string, lvs ...[3]string) []byte {
	var rows []string
	for _, l := range lvs {
		rows = append(rows, `{"vg_size":"2147483648", "vg_free":"1772093440", "vg_lock_type":"sanlock", "vg_lock_args":"`+lockArgs+
			`", "lv_name":"`+l[0]+`", "lv_size":"`+l[1]+`", "lv_tags":"`+l[2]+`"}`)
	}
	return []byte(`{"report": [{"vg": [` + strings.Join(rows, ",") + `]}]}`)
}

func TestGroup(t *testing.T) {
	g, err := parseGroup(report("1.0.0:lvmlock",
		[3]string{"[lvmlock]", "268435456", ""},
		[3]string{"v.a-1", "67108864", "name=default/db,size=16777216"}, // its growth was interrupted
		[3]string{"s.a-1.0123", "16777216", "name=daily,size=16777216,time=1700000000"},
		[3]string{"c.a-1", "16777216", "name=next,size=16777216"},
		[3]string{"w.a-1.4567", "1048576", "name=n1,state=fenced"},
		[3]string{"t.a.x", "1048576", "size=1048576"},
		[3]string{"v", "4194304", ""}, // an operator's
	))
	if err != nil {
		t.Fatal(err)
	}
	if u := g.usage(); u.Bytes>>20 != 2048-256-512-10 || u.Used>>20 != 64+16+16+1+4 {
		t.Errorf("the pool has %d MiB, of which %d are used", u.Bytes>>20, u.Used>>20)
	}
	if fits, full := g.fits(1169<<20), g.fits(1170<<20); fits != nil || !problem.Is(full, problem.Exhausted) {
		t.Errorf("at the limit: %v; above it: %v", fits, full)
	}
	survey, err := g.survey(storage.Image{ID: "a-1"})
	var names []string
	for _, s := range survey.Snapshots {
		names = append(names, s.Name)
	}
	if err != nil || survey.Bytes != 16<<20 || !slices.Equal(names, []string{"daily", storage.TemporarySnapshot}) || survey.Snapshots[0].Created.Unix() != 1700000000 {
		t.Errorf("survey = %+v, %v", survey, err)
	}
	if _, err := g.survey(storage.Image{ID: "a"}); !problem.Is(err, problem.NotFound) || len(g.of(kindVolume, "")) != 1 || len(g.of(kindWriter, "a")) != 0 {
		t.Errorf("a staged image or a foreign LV counts as a volume: %v", err)
	}
	// An empty group would end every fence, and mark every volume as lost.
	for name, text := range map[string][]byte{"an interrupted vgcreate": report("", [3]string{}), "no rows": report(""), "no report": []byte("{}")} {
		if g, err := parseGroup(text); !noGroup(err) {
			t.Errorf("%s: %+v, %v", name, g, err)
		}
	}
}

func FuzzReports(f *testing.F) {
	f.Add(string(report(lockLV, [3]string{"", "-1", "size=9,="})))
	f.Add("0 1 mirror 2")
	f.Fuzz(func(t *testing.T, text string) {
		if g, err := parseGroup([]byte(text)); err == nil {
			g.usage()
			for _, l := range g.lvs {
				if l.size() < 0 || l.size() > max(l.bytes, 0) {
					t.Errorf("%+v shows %d bytes", l, l.size())
				}
			}
		}
		inSync(text)
		parseLockStatus(text, "lvm_vg")
		parseLeaseHolder(text)
	})
}

func TestNames(t *testing.T) {
	long := strings.Repeat("pool-", 12)
	if a, b := groupName(long+"a"), groupName(long+"b"); a == b || len("lvm_"+a) >= 48 || strings.Contains(a, "-") || groupName("a-b") == groupName("a.b") {
		t.Errorf("the groups are %s and %s", a, b)
	}
	if got := tag(tagName, "default/a b,state=fenced"); got != "name=default/a_b_state_fenced" {
		t.Errorf("the tag is %s", got)
	}
}

func TestInSync(t *testing.T) {
	for status, want := range map[string]string{
		"0 16384 mirror 2 254:1 254:3 8/8 1 AA 1 core\n": "done",
		"0 16384 mirror 2 254:1 254:3 7/8 1 AA 1 core\n": "copying",
		"0 16384 mirror 2 254:1 254:3 8/8 1 AD 1 core\n": "failed",
		"0 16384 mirror 2 254:1 254:3 3/8 1 SA 1 core\n": "failed",
		"0 16384 error \n": "failed",
	} {
		if done, err := inSync(status); done != (want == "done") || (err != nil) != (want == "failed") {
			t.Errorf("inSync(%q) = %t, %v, want %s", status, done, err, want)
		}
	}
}

func TestLockStatus(t *testing.T) {
	const daemon, other = "daemon a\n    use_watchdog=1\np -1 helper\n    ci=0\n", "s lvm_vg2:1:/dev/mapper/vg2-lvmlock:0\n    list=spaces\n"
	const lease = "lvm_vg:1:/dev/mapper/vg-lvmlock:0"
	const ours = "s " + lease
	for text, want := range map[string]lockStatus{
		"daemon a\n    use_watchdog=0\n":                        {host: "a"},
		daemon + other:                                          {host: "a", watchdog: true},
		daemon + ours + " ADD\n    list=add\n" + other:          {host: "a", watchdog: true, lease: lease},
		daemon + ours + "\n    list=spaces\n    renew_fail=0\n": {host: "a", watchdog: true, lease: lease, joined: true},
		daemon + ours + "\n    list=spaces\n    renew_fail=1\n": {host: "a", watchdog: true, lease: lease},
	} {
		if got := parseLockStatus(text, "lvm_vg"); got != want {
			t.Errorf("parseLockStatus(%q) = %+v", text, got)
		}
	}
}

func TestLeaseHolder(t *testing.T) {
	for text, want := range map[string]string{
		"owner_id 5\nresource_name n1.0a\ntimestamp 24\n": "n1.0a",
		"owner_id 5\nresource_name n1.0a\ntimestamp 0\n":  "", // it has left
		"read_leader done -5\n":                           "",
	} {
		if got := parseLeaseHolder(text); got != want {
			t.Errorf("parseLeaseHolder(%q) = %q", text, got)
		}
	}
}

func TestComplaint(t *testing.T) {
	const stderr = "  WARNING: skipping LV lock in lvmlockd.\n  LV locked by other host: vg/v.a\n  Failed to lock logical volume vg/v.a.\n"
	if got := complaint(stderr + stderr); got != "LV locked by other host: vg/v.a Failed to lock logical volume vg/v.a." {
		t.Errorf("got %q", got)
	}
}
