package queuesim

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// policy is a variant of the queue to simulate.
type policy struct {
	name                      string
	holds, fairShare, pastUse bool
}

var policies = []policy{{name: "fair-share", holds: true, fairShare: true}, {name: "fifo", holds: true}, {name: "greedy"}}

var pastUsePolicy = policy{name: "past-use", holds: true, fairShare: true, pastUse: true}

// Run simulates the same workload under three policies: "fair-share" and "fifo" are Berth's
// queue with and without fair share, and "greedy" starts every job that fits and holds nothing.
// With a half-life, "past-use" follows, which is "fair-share" with past use.
func Run(ctx context.Context, cfg Config) (*Result, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	jobs, err := generate(&cfg)
	if err != nil {
		return nil, err
	}
	result := &Result{Config: cfg}
	selected := policies
	if cfg.HalfLife > 0 {
		selected = slices.Concat(policies, []policy{pastUsePolicy})
	}
	for _, p := range selected {
		outcome, err := simulate(ctx, p, &cfg, jobs)
		if err != nil {
			return nil, err
		}
		result.Policies = append(result.Policies, outcome)
	}
	return result, nil
}

func simulate(ctx context.Context, p policy, cfg *Config, jobs []*job) (Outcome, error) {
	fleet, err := newFleet(cfg)
	if err != nil {
		return Outcome{}, err
	}
	s := &simulation{fleet: fleet, holds: p.holds, holders: map[string][]scheduler.Holder{}, started: map[*job]time.Duration{}}
	if p.fairShare {
		s.policy.Share = s.share
	}
	if p.pastUse {
		s.policy.PastUse = true
		s.past = &queuepolicy.PastUse{HalfLife: cfg.HalfLife, Time: s.clock()}
		s.charge(namespace(0), fleet.Capacity(), s.clock().Add(-cfg.PastUse))
	}
	if err := s.run(ctx, jobs); err != nil {
		return Outcome{}, err
	}
	return summarize(p.name, cfg, jobs, s.started), nil
}

// renewInterval is how often the hold of the job at the head of the queue is replanned.
const renewInterval = 10 * time.Second

type simulation struct {
	fleet  *scheduler.Fleet
	policy queuepolicy.Policy
	holds  bool
	past   *queuepolicy.PastUse // nil unless the policy weighs it

	now     time.Duration
	queues  [][]*job // pending jobs, one queue per namespace, in the order of arrival
	running []exit   // the next to exit is last
	holders map[string][]scheduler.Holder
	started map[*job]time.Duration
	shares  map[string]float64 // cached until usage changes

	head    *job
	hold    *scheduler.Hold
	horizon time.Time
	renewed time.Duration
}

// exit is the scheduled completion of a running job.
type exit struct {
	at     time.Duration
	allocs []*berthv1.Alloc
}

func (s *simulation) clock() time.Time { return time.Unix(0, 0).Add(s.now) }

func (s *simulation) holdersOn(nodeID string) []scheduler.Holder { return s.holders[nodeID] }

func (s *simulation) share(namespace string) float64 {
	share, cached := s.shares[namespace]
	if !cached {
		share = queuepolicy.Share(s.fleet.Quotas().Usage(namespace), s.past.Total(queuepolicy.Project{Name: namespace}), s.fleet.Capacity(), 1)
		s.shares[namespace] = share
	}
	return share
}

// advance moves the clock, and adds the time in between to the past use.
func (s *simulation) advance(to time.Duration) {
	from := s.clock()
	if s.now = to; s.past == nil {
		return
	}
	s.past = s.past.Decayed(s.clock())
	for _, namespace := range s.fleet.Quotas().Namespaces() {
		s.charge(namespace, s.fleet.Quotas().Usage(namespace), from)
	}
}

// charge adds what a namespace has held from a time until now.
func (s *simulation) charge(namespace string, held scheduler.Use, from time.Time) {
	amount := queuepolicy.Amount{CPUMilli: float64(held.CPUMilli), MemoryMiB: float64(held.MemoryMiB), GPUMilli: float64(held.DevicesMilli["gpu"])}
	s.past.Charge(queuepolicy.Project{Name: namespace}, "", "", amount, from, s.clock())
}

// run handles arrivals and exits in the order of their times, until none is left.
func (s *simulation) run(ctx context.Context, arrivals []*job) error {
	for len(arrivals)+len(s.running) > 0 && ctx.Err() == nil {
		if last := len(s.running) - 1; last >= 0 && (len(arrivals) == 0 || s.running[last].at <= arrivals[0].submit) {
			s.release(s.running[last])
			s.running = s.running[:last]
		} else {
			s.submit(arrivals[0])
			arrivals = arrivals[1:]
		}
		s.schedule()
	}
	return ctx.Err()
}

func (s *simulation) submit(j *job) {
	s.advance(j.submit)
	at := slices.IndexFunc(s.queues, func(q []*job) bool { return q[0].Namespace == j.Namespace })
	if at < 0 {
		at, s.queues = len(s.queues), append(s.queues, nil)
	}
	s.queues[at] = append(s.queues[at], j)
}

func (s *simulation) release(e exit) {
	s.advance(e.at)
	for _, a := range e.allocs {
		s.fleet.ChangeAlloc(a, nil)
		s.holders[a.GetNodeId()] = slices.DeleteFunc(s.holders[a.GetNodeId()], func(h scheduler.Holder) bool { return h.Alloc == a })
	}
}

// attempt identifies a kind of placement. After one fails, identical attempts fail too until
// capacity is freed.
type attempt struct {
	size     int
	usesHold bool
}

// schedule offers the free capacity to the job at the head of the queue, and then to the other
// jobs in queue order.
func (s *simulation) schedule() {
	s.shares = map[string]float64{}
	if s.head != nil && !s.isHeadDisplaced() && s.start(s.head, true) {
		s.setHead(nil)
	} else if s.head != nil && (s.now-s.renewed >= renewInterval || !s.hold.Valid()) {
		s.renew()
	}
	failed := map[attempt]bool{}
	rest := slices.Clone(s.queues)
	for j := s.pop(rest); j != nil; j = s.pop(rest) {
		if _, started := s.started[j]; started {
			continue
		}
		head := s.headState()
		first := s.head == nil || j == s.head || s.policy.Displaces(j.Job, head)
		try := attempt{j.size, first || s.policy.MayUseHold(j.Job, head, s.clock())}
		switch started := !failed[try] && s.start(j, try.usesHold); {
		case started && j == s.head:
			s.setHead(nil)
		case started && first && s.head != nil:
			s.renew()
		case !started && first && j != s.head && s.holds:
			s.setHead(j)
			clear(failed)
		case !started:
			failed[try] = true
		}
	}
	for i := range s.queues {
		s.queues[i] = slices.DeleteFunc(s.queues[i], func(j *job) bool { _, started := s.started[j]; return started })
	}
	s.queues = slices.DeleteFunc(s.queues, func(q []*job) bool { return len(q) == 0 })
}

func (s *simulation) headState() queuepolicy.Head {
	if s.head == nil {
		return queuepolicy.Head{}
	}
	return queuepolicy.Head{Job: s.head.Job, Start: s.hold.Start(), Horizon: s.horizon, Progressed: s.hold.Progressed()}
}

// isHeadDisplaced reports whether a pending job displaces the job at the head of the queue.
func (s *simulation) isHeadDisplaced() bool {
	head := s.headState()
	return slices.ContainsFunc(s.queues, func(q []*job) bool { return s.policy.Displaces(q[0].Job, head) })
}

// pop removes and returns the first job of all queues, or nil.
func (s *simulation) pop(queues [][]*job) *job {
	best := -1
	for i, q := range queues {
		if len(q) > 0 && (best < 0 || s.policy.Compare(q[0].Job, queues[best][0].Job) < 0) {
			best = i
		}
	}
	if best < 0 {
		return nil
	}
	j := queues[best][0]
	queues[best] = queues[best][1:]
	return j
}

func (s *simulation) setHead(j *job) {
	s.hold.Release()
	s.head, s.hold, s.renewed = nil, nil, s.now
	if j == nil {
		return
	}
	if s.hold = s.fleet.HoldCapacity(j.asks, s.holdersOn, s.clock()); s.hold != nil {
		s.head, s.horizon = j, s.hold.LastDeadline()
	}
}

func (s *simulation) renew() {
	if s.hold, s.renewed = s.fleet.RenewHold(s.hold, s.holdersOn, s.clock()), s.now; s.hold == nil {
		s.head = nil
	}
}

// start places a job and reports whether it fitted.
func (s *simulation) start(j *job, usesHold bool) bool {
	var placed []scheduler.Placement
	place := func() { placed, _ = scheduler.PlaceGang(s.fleet, j.asks) }
	if usesHold {
		s.hold.Suspend(place)
	} else {
		place()
	}
	if len(placed) == 0 {
		return false
	}
	key, e := j.asks[0].Group.Key, exit{at: s.now + j.runTime}
	for i, p := range placed {
		a := &berthv1.Alloc{Id: fmt.Sprint(key.Job, "-", i), Namespace: key.Namespace, Job: key.Job, Group: key.Group, NodeId: p.NodeID,
			Assignment: p.Assignment, CreateRevision: uint64(len(s.started))}
		h := scheduler.HolderOf(a, j.Priority)
		if j.MaxRunTime > 0 {
			h.Deadline = s.clock().Add(j.MaxRunTime)
		}
		e.allocs, s.holders[p.NodeID] = append(e.allocs, a), append(s.holders[p.NodeID], h)
	}
	at, _ := slices.BinarySearchFunc(s.running, e, func(a, b exit) int { return cmp.Compare(b.at, a.at) })
	s.running, s.started[j] = slices.Insert(s.running, at, e), s.now
	clear(s.shares)
	return true
}
