package overcommit

import (
	"fmt"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// guest returns a VM of 8 GiB that has reserved half. A negative available means that the guest reports nothing.
func guest(id string, used, available int64) *vm {
	v := &vm{id: id, size: 8192, reserved: 4096, overcommitted: 4096, used: used}
	if available >= 0 {
		v.AvailableMiB = new(uint64(available))
	}
	return v
}

// node returns a reading of a host with 40 GiB, whose watermarks are 1, 2 and 4 GiB.
func node(available int64, vms ...*vm) *reading {
	return &reading{host: host{total: 40 << 10, available: available}, vms: vms}
}

func with[T any](x *T, edit func(*T)) *T {
	edit(x)
	return x
}

func TestFirstDecision(t *testing.T) {
	inflated := func(available int64) *vm {
		return with(guest("a", 6000, available), func(v *vm) { v.BalloonMiB = 2000 })
	}
	for name, c := range map[string]struct {
		r                        *reading
		balloon, shortage, spare int64
		held                     bool
	}{
		"plenty":                     {r: node(10000, guest("a", 8000, 6000)), spare: 5904},
		"between the watermarks":     {r: node(3000, guest("a", 8000, 6000))},
		"the balloon suffices":       {r: node(2000, guest("a", 8000, 6000)), balloon: 819},
		"the guest needs its memory": {r: node(2000, guest("a", 8000, 1000)), shortage: 2096},
		"no balloon driver":          {r: node(2000, guest("a", 8000, -1)), shortage: 2096},
		"within its reservation":     {r: node(100, guest("a", 4000, 6000))},
		"the host is exhausted":      {r: node(500, guest("a", 8000, 0)), shortage: 3596, held: true},
		"stalls start it early":      {r: with(node(3000, guest("a", 8000, 0)), func(r *reading) { r.stall = 30 }), shortage: 1096},
		"stalls with free memory":    {r: with(node(5000, guest("a", 8000, 0)), func(r *reading) { r.stall = 90 }), spare: 904},
		"an idle container's memory": {r: with(node(10000, guest("a", 8000, 0)), func(r *reading) { r.promised = map[uint32]int64{0: 8500} }), shortage: 2596},
		"best-effort work yields":    {r: with(node(500, guest("a", 8000, 0)), func(r *reading) { r.evictable = 9000 }), spare: 5404},
		"a container's cell is full": {r: with(node(20000, guest("a", 8000, 0)), func(r *reading) {
			r.cells, r.promised = map[uint32]int64{0: 1600, 1: 18400}, map[uint32]int64{0: 1000}
		}), shortage: 2896},
		"a full cell without containers": {r: with(node(20000, guest("a", 8000, 0)), func(r *reading) { r.cells = map[uint32]int64{0: 0, 1: 20000} }), spare: 15904},
		"a balloon stays":                {r: node(5000, inflated(3000)), balloon: 2000},
		"a balloon deflates":             {r: node(9000, inflated(3000)), balloon: 1181, spare: 2904},
		"a guest gets memory back":       {r: node(5000, inflated(1138)), balloon: 1000},
		"a silent guest gets all back":   {r: node(5000, inflated(-1))},
	} {
		d, v := new(decider).decide(c.r, time.Now()), c.r.vms[0]
		if d.balloons[v] != c.balloon || d.shortage != c.shortage || d.spare != c.spare || d.held[v] != c.held {
			t.Errorf("%s: balloon %d, shortage %d, spare %d, held %v; want %d, %d, %d, %v", name, d.balloons[v], d.shortage, d.spare, d.held[v], c.balloon, c.shortage, c.spare, c.held)
		}
	}
}

func TestShortageIsReportedWhenBalloonsAreSlow(t *testing.T) {
	var s decider
	start := time.Now()
	for _, step := range []struct {
		after     time.Duration
		available int64
		reported  bool
	}{{0, 2000, false}, {balloonGrace - time.Second, 3000, false}, {balloonGrace, 3000, true}, {time.Minute, 4000, true}, {2 * time.Minute, 4096, false}, {3 * time.Minute, 3000, false}} {
		if d := s.decide(node(step.available, guest("a", 8000, 6000)), start.Add(step.after)); d.shortage > 0 != step.reported {
			t.Errorf("after %s with %d MiB, the shortage is %d", step.after, step.available, d.shortage)
		}
	}
}

func TestOnlyGrowingVMsArePaused(t *testing.T) {
	var s decider
	vms := []*vm{guest("a", 6000, 0), guest("b", 6000, 0), guest("c", 6000, 0), guest("small", 1000, 0)}
	step := func(headroom int64, want string) {
		t.Helper()
		r := node(20000, vms...)
		r.promised = map[uint32]int64{0: 20000 - headroom}
		d, held := s.decide(r, time.Now()), ""
		for _, v := range vms {
			if v.Held = d.held[v]; v.Held {
				held += v.id
			}
		}
		if held != want {
			t.Errorf("with a headroom of %d, %q are paused, want %q", headroom, held, want)
		}
	}
	step(900, "")
	vms[0].used, vms[1].used, vms[3].used = 6100, 6100, 4000
	step(-2300, "ab")
	step(1500, "ab")
	step(2500, "b")
	step(2500, "")
}

// A guest that fills its cache faster than its balloon inflates must not stay paused on a node that no VM can leave.
func TestPausedVMsGiveUpTheirCaches(t *testing.T) {
	for name, c := range map[string]struct {
		available int64
		inflates  bool
		turns     int
		held      bool
	}{
		"the guest inflates its balloon": {available: 700, inflates: true, turns: 1},
		"the guest ignores its balloon":  {available: 700, turns: 1, held: true},
		"the host has nothing left":      {available: 400, inflates: true, held: true},
	} {
		var s decider
		v, turns := guest("a", 8000, 7000), 0
		for range 20 {
			d := s.decide(node(c.available+int64(v.BalloonMiB), v), time.Now())
			if v.Held && !d.held[v] {
				turns++
			}
			if v.Held = d.held[v]; !v.Held && c.inflates {
				size := d.balloons[v]
				v.BalloonMiB, v.used, v.AvailableMiB = uint64(size), 8000-size, new(uint64(7000-size))
			}
		}
		if turns != c.turns || v.Held != c.held {
			t.Errorf("%s: the VM was resumed %d times, and held is %v", name, turns, v.Held)
		}
	}
}

func TestDecisionsRespectReservations(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var s decider
		now := time.Now()
		for range 5 {
			r := node(rapid.Int64Range(0, 10000).Draw(t, "available"))
			r.promised = map[uint32]int64{0: rapid.Int64Range(0, 5000).Draw(t, "promised")}
			for i := range rapid.IntRange(0, 4).Draw(t, "vms") {
				v := guest(fmt.Sprint(i), rapid.Int64Range(0, 8300).Draw(t, "used"), rapid.Int64Range(-1, 8192).Draw(t, "guest"))
				v.BalloonMiB, v.Held = rapid.Uint64Range(0, 8192).Draw(t, "balloon"), rapid.Bool().Draw(t, "held")
				if rapid.Bool().Draw(t, "full") {
					v.reserved, v.overcommitted = 8192, 0
				}
				r.vms = append(r.vms, v)
			}
			now = now.Add(10 * time.Second)
			d := s.decide(r, now)
			for _, v := range r.vms {
				size, grows := d.balloons[v], d.balloons[v] > int64(v.BalloonMiB)
				if size < 0 || size > v.overcommitted || grows && (v.slack() < size-int64(v.BalloonMiB) || v.excess() == 0) || d.held[v] && v.excess() == 0 {
					t.Fatalf("%+v gets a balloon of %d, held %v", v, size, d.held[v])
				}
			}
			if d.shortage > 0 && d.spare > 0 {
				t.Fatalf("the node lacks %d and spares %d", d.shortage, d.spare)
			}
		}
	})
}
