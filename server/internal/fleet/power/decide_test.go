package power

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// model is a cluster of hosts with slots, and of instances that each need one slot of a class of hosts.
type model struct {
	class, slots map[*berthv1.Node]int
	on           []*berthv1.Node
	work         [2]int // by class
	// useless hosts seem to have slots until they are on.
	useless map[*berthv1.Node]bool
}

func (m *model) simulate(s scenario) forecast {
	f := forecast{used: map[string]bool{}}
	hosts := slices.Concat(without(m.on, s.drain), s.on, s.back)
	for class, work := range m.work {
		var total, before int
		var sizes []int
		for _, n := range hosts {
			if m.class[n] == class && (!m.useless[n] || !slices.Contains(m.on, n) || slices.Contains(s.back, n)) {
				f.used[n.GetId()], total, sizes = total < work, total+m.slots[n], append(sizes, m.slots[n])
			}
		}
		for _, n := range m.on {
			if m.class[n] == class && !m.useless[n] {
				before += m.slots[n]
			}
		}
		if total < min(before, work) {
			f.stuck = "it fits nowhere else"
		}
		f.waiting += max(0, work-total)
		for _, size := range sizes {
			if s.margin {
				f.lost += max(0, min(work, total)-(total-size))
			}
		}
	}
	return f
}

func drawModel(t *rapid.T) (m *model, all []*berthv1.Node) {
	m = &model{class: map[*berthv1.Node]int{}, slots: map[*berthv1.Node]int{}}
	for i := range rapid.IntRange(1, 12).Draw(t, "hosts") {
		n := &berthv1.Node{Id: fmt.Sprint("h", i)}
		m.class[n], m.slots[n], all = rapid.IntRange(0, 1).Draw(t, "class"), rapid.IntRange(1, 8).Draw(t, "slots"), append(all, n)
		if rapid.Bool().Draw(t, "on") {
			m.on = append(m.on, n)
		}
	}
	return m, all
}

func itself(n *berthv1.Node) *berthv1.Node { return n }

// After any change of the work, the hosts settle: those that are needed start at once, spare ones stop, and none
// starts again.
func TestHostsSettleWithoutFlapping(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m, all := drawModel(t)
		p := planner{simulate: m.simulate}
		for range 4 {
			m.work = [2]int{rapid.IntRange(0, 30).Draw(t, "first"), rapid.IntRange(0, 30).Draw(t, "second")}
			best := p.with(without(all, m.on), true).need
			woken, _ := p.wanted(without(all, m.on), true)
			m.on = append(m.on, woken...)
			for range len(all) + 1 {
				if now := p.with(nil, true).need; now.exceeds(best) != "" {
					t.Fatalf("the cluster lacks %+v, but only %+v with all hosts", now, best)
				}
				if again, _ := p.wanted(without(all, m.on), true); len(again) > 0 {
					t.Fatalf("%v starts although the work is unchanged", again)
				}
				spare, _ := p.spare(nil, m.on, itself)
				m.on = without(m.on, spare[:min(len(spare), 1)])
			}
			if best == (need{}) && m.work == [2]int{} && len(m.on) > 0 {
				t.Fatalf("%d hosts stay on without work", len(m.on))
			}
		}
	})
}

func TestOnlyUsefulHostsStart(t *testing.T) {
	m, spares := &model{class: map[*berthv1.Node]int{}, slots: map[*berthv1.Node]int{}, work: [2]int{0, 8}}, []*berthv1.Node(nil)
	for i := range 200 {
		n := &berthv1.Node{Id: fmt.Sprint("h", i)}
		if m.slots[n], spares = 4, append(spares, n); i%50 == 49 {
			m.class[n] = 1
		}
	}
	_, reasons := planner{simulate: m.simulate}.wanted(spares, true)
	if got, want := fmt.Sprint(reasons), fmt.Sprint(map[string]string{"h49": forQueue, "h99": forQueue, "h149": forMargin}); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// Each of three hosts is spare alone, but not together with another.
func TestSpareHostsAreSpareTogether(t *testing.T) {
	a, b, c := &berthv1.Node{Id: "a"}, &berthv1.Node{Id: "b"}, &berthv1.Node{Id: "c"}
	m := &model{slots: map[*berthv1.Node]int{a: 4, b: 4, c: 4}, on: []*berthv1.Node{a, b, c}, work: [2]int{3}}
	p := planner{simulate: m.simulate}
	if spare, refused := p.spare(nil, m.on, itself); !slices.Equal(spare, m.on[:1]) || refused["b"] != forMargin {
		t.Errorf("spare: %v, refused: %v", spare, refused)
	}
	if spare, _ := p.spare([]*berthv1.Node{c, b}, nil, itself); !slices.Equal(spare, m.on[2:]) {
		t.Errorf("of two hosts that were spare, %v remain", spare)
	}
}

func TestHostThatWouldBeWokenAgainStaysOn(t *testing.T) {
	a := &berthv1.Node{Id: "a"}
	m := &model{slots: map[*berthv1.Node]int{a: 4}, useless: map[*berthv1.Node]bool{a: true}, on: []*berthv1.Node{a}, work: [2]int{1}}
	if spare, refused := (planner{simulate: m.simulate}).spare(nil, m.on, itself); len(spare) > 0 || refused["a"] != forQueue {
		t.Errorf("spare: %v, refused: %v", spare, refused)
	}
}

func TestSleepIsCountedOnce(t *testing.T) {
	now, rec := time.Unix(1e9, 0), &record{PoolPowerRecord: &berthv1.PoolPowerRecord{}}
	asleep := func(name string, idle, off *float64) *berthv1.Node {
		return &berthv1.Node{Name: name, Hold: &berthv1.NodeHold{Power: &berthv1.HostPower{
			OffTime: timestamppb.New(now.Add(-2 * time.Hour)), IdleWatts: idle, OffWatts: off,
		}}}
	}
	for range 2 { // as after a leader change between the record and the hold
		rec.endSleep(asleep("a", new(210.0), new(10.0)), now, "")
		rec.endSleep(asleep("b", new(100.0), nil), now, "")
		rec.endSleep(asleep("c", nil, nil), now, "")
	}
	if e := rec.GetEnergy(); e.GetSavedWattHours() != 600 || e.GetMeasuredHours() != 4 || e.GetUnmeasuredHours() != 2 {
		t.Errorf("energy: %v", e)
	}
}
