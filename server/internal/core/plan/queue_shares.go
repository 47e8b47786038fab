package plan

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
)

// shareReport is what Queue copies from the loop to report the shares outside it.
type shareReport struct {
	view     *state.View
	capacity scheduler.Use
	past     *queuepolicy.PastUse
	borrowed map[string]scheduler.Use
	users    map[string]map[string]*berthv1.UserShare // by namespace and ID
}

func (l *Loop) newShareReport() *shareReport {
	r := &shareReport{view: l.view, past: l.pastUse(), borrowed: map[string]scheduler.Use{}, users: map[string]map[string]*berthv1.UserShare{}}
	r.capacity.Add(l.fleet.Capacity())
	for namespace := range l.quotas.borrowers {
		r.borrowed[namespace] = l.fleet.Quotas().Borrowed(namespace)
	}
	for account, h := range l.quotas.users.All {
		r.user(account.Namespace, h.User).DominantShare, _ = queuepolicy.DominantShare(h.Use, r.capacity, 1)
	}
	return r
}

// user returns a user's row, and creates it if needed.
func (r *shareReport) user(namespace string, user *berthv1.Author) *berthv1.UserShare {
	if r.users[namespace] == nil {
		r.users[namespace] = map[string]*berthv1.UserShare{}
	}
	row := r.users[namespace][user.GetId()]
	if row == nil {
		row = &berthv1.UserShare{}
		if r.users[namespace][user.GetId()] = row; user.GetId() != "" {
			row.User = user
		}
	}
	return row
}

// addTo adds the settings and the shares to a queue that has its jobs.
func (r *shareReport) addTo(out *berthv1.Queue) {
	config := r.view.SchedulerConfig()
	if out.FairShare = config.GetFairShare(); config.EffectiveHalfLife() > 0 {
		out.HalfLife = durationpb.New(config.EffectiveHalfLife())
	}
	if r.past != nil {
		out.PastUseTime = timestamppb.New(r.past.Time)
	}
	waiting := map[string]uint32{}
	for _, j := range out.GetJobs() {
		if waiting[j.GetNamespace()]++; out.GetHalfLife() != nil {
			r.user(j.GetNamespace(), j.GetUser()).WaitingJobs++
		}
	}
	for ns := range r.view.Namespaces() {
		share := r.shareOf(ns)
		share.WaitingJobs, share.Users = waiting[ns.GetName()], r.usersOf(ns.GetName())
		out.Shares = append(out.Shares, share)
	}
	slices.SortStableFunc(out.Shares, func(a, b *berthv1.NamespaceShare) int { return cmp.Compare(a.GetWeightedShare(), b.GetWeightedShare()) })
}

// shareOf takes the usage from the view, because the fleet does not count every namespace.
func (r *shareReport) shareOf(ns *berthv1.Namespace) *berthv1.NamespaceShare {
	var used scheduler.Use
	for spec := range r.view.Jobs(ns.GetName(), "") {
		for a := range r.view.AllocRowsByJob(ns.GetName(), spec.GetName()) {
			if a.HoldsGrant() && r.view.Node(a.NodeID()).ChargesQuota(r.view.FeatureLevel()) {
				used.Add(scheduler.UseOf(a.Assignment()))
			}
		}
	}
	past := r.past.Total(projectOf(r.view, ns.GetName()))
	share := &berthv1.NamespaceShare{
		Namespace: ns.GetName(), Weight: max(1, ns.GetWeight()), Used: used.Quota(),
		PastShare: past.Share(r.capacity), WeightedShare: queuepolicy.Share(used, past, r.capacity, ns.GetWeight()),
	}
	share.DominantShare, share.DominantResource = queuepolicy.DominantShare(used, r.capacity, 1)
	if use, borrows := r.borrowed[ns.GetName()]; borrows {
		share.Borrowed = use.Quota()
	}
	return share
}

func (r *shareReport) usersOf(namespace string) []*berthv1.UserShare {
	for id, u := range r.past.Users(projectOf(r.view, namespace)) {
		r.user(namespace, &berthv1.Author{Id: id, Name: u.Name}).PastShare = u.Mean.Share(r.capacity)
	}
	return slices.SortedFunc(maps.Values(r.users[namespace]), func(a, b *berthv1.UserShare) int {
		return cmp.Or(cmp.Compare(a.GetDominantShare()+a.GetPastShare(), b.GetDominantShare()+b.GetPastShare()), cmp.Compare(a.GetUser().GetId(), b.GetUser().GetId()))
	})
}
