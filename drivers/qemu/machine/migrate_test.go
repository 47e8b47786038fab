package machine

import (
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
)

// guestSees are the arguments that make what a guest sees, but for what is behind them.
func guestSees(m *Machine) (all []string) {
	for _, o := range options(m.Line()) {
		if node, bytes := memoryOf(o); bytes > 0 {
			all = append(all, memoryID(node))
		} else if seen(o) {
			all = append(all, strings.Join(o, " "))
		}
	}
	return all
}

// A machine that was changed while it ran goes on on another host as it is, of what that one has.
func TestLike(t *testing.T) {
	for name, c := range changes {
		if strings.Contains(name, "function") {
			continue // devices of a host do not move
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
			if got, want := guestSees(like), guestSees(source); !slices.Equal(got, want) {
				t.Errorf("its guest would see\n%s\nafter\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
			}
			for _, a := range like.Line() {
				if strings.Contains(a, `"filename":"root`) {
					t.Errorf("it would have a file of the other host: %s", a)
				}
			}
			if more, err := Change(like, here); err != nil || len(more) > 0 {
				t.Errorf("here it would be changed: %v\n%s", err, stepsText(more))
			}
		})
	}
}

func TestUnlike(t *testing.T) {
	for name, c := range map[string]struct {
		source, here change
		items        string
	}{
		"a disk on its way out": {func(in *Input) { in.Disks = append(in.Disks, disk("old", "raw")) }, func(*Input) {}, "no disk-old any more"},
		"other cells":           {func(in *Input) { roomy(in); cores(in, "0", "16") }, func(in *Input) { roomy(in); cores(in, "0-1") }, "in 2 nodes, and here it would have them in 1"},
		"another accelerator":   {func(in *Input) { in.Host.KVM = true }, func(in *Input) { in.Host.KVM = false }, "runs with kvm"},
	} {
		source, here := built(t, c.source, c.here)
		if _, err := here.Like(source); !problem.Is(err, problem.Conflict) || !strings.Contains(err.Error(), c.items) {
			t.Errorf("%s: %v, want %q", name, err, c.items)
		}
	}
}
