package machine

import (
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
)

// guestVisibleArgs returns the arguments that define guest-visible hardware, without the backends.
func guestVisibleArgs(m *Machine) (all []string) {
	for _, o := range options(m.Line()) {
		if node, bytes := memoryOf(o); bytes > 0 {
			all = append(all, memoryID(node))
		} else if guestVisible(o) {
			all = append(all, strings.Join(o, " "))
		}
	}
	return all
}

// A live-updated VM keeps its hardware on the destination, with that host's backends.
func TestLike(t *testing.T) {
	for name, c := range changes {
		if strings.Contains(name, "function") {
			continue // passthrough devices cannot migrate
		}
		t.Run(name, func(t *testing.T) {
			source, _, _ := changed(t, c.before, c.after)
			_, here := built(t, c.before, func(in *Input) {
				c.after(in)
				for i := range in.Disks {
					in.Disks[i].Path = "here/" + in.Disks[i].Path
				}
			})
			like, err := here.Like(source)
			if err != nil {
				t.Fatal(err)
			}
			if got, want := guestVisibleArgs(like), guestVisibleArgs(source); !slices.Equal(got, want) {
				t.Errorf("guest-visible hardware on the destination:\n%s\non the source:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
			}
			for _, a := range like.Line() {
				if strings.Contains(a, `"filename":"root`) {
					t.Errorf("the destination uses a file of the source: %s", a)
				}
			}
			if more, err := Change(like, here); err != nil || len(more) > 0 {
				t.Errorf("the migrated VM still needs changes: %v\n%s", err, stepsText(more))
			}
		})
	}
}

func TestLikeRejectsMismatch(t *testing.T) {
	for name, c := range map[string]struct {
		source, here change
		message      string
	}{
		"a disk being unplugged": {func(in *Input) { in.Disks = append(in.Disks, disk("old", "raw")) }, func(*Input) {}, "disk-old was removed from the job"},
		"other cells":            {func(in *Input) { withHotplugLimits(in); cores(in, "0", "16") }, func(in *Input) { withHotplugLimits(in); cores(in, "0-1") }, "has 2 NUMA nodes, but would have 1"},
		"another accelerator":    {func(in *Input) { in.Host.KVM = true }, func(in *Input) { in.Host.KVM = false }, "runs with kvm"},
	} {
		source, here := built(t, c.source, c.here)
		if _, err := here.Like(source); !problem.Is(err, problem.Conflict) || !strings.Contains(err.Error(), c.message) {
			t.Errorf("%s: %v, want %q", name, err, c.message)
		}
	}
}
