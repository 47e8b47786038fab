package resourcerules

import (
	"context"
	"maps"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

// Step is one write: a single change, or several that are valid only together.
type Step struct {
	Changes []*berthv1.ResourceChanged
	// Waits is set if controllers may have to act on earlier steps first.
	Waits bool
}

// Order returns steps that make all sets, or else the errors of those that would be invalid in the
// resulting state, by index. The steps keep the order of the sets where they can. They include only
// those deletions that a set needs. Order modifies d.
func Order(ctx context.Context, d *state.Draft, sets, deletions []*berthv1.ResourceChanged, check Checker) ([]Step, map[int]error, error) {
	o := &orderer{d: d, check: check, left: slices.Clone(sets)}
	refused := maps.Collect(CheckTogether(d, sets, check))
	if len(refused) > 0 && len(deletions) > 0 {
		o.left = append(o.left, deletions...)
		refused = o.dropRefusedDeletions(ctx)
	}
	if len(refused) > 0 {
		return nil, refused, ctx.Err()
	}
	// The changes that are left are always valid together, so there is no dead end.
	for len(o.left) > 0 && o.left[0].GetSet() != nil && ctx.Err() == nil {
		if first := o.left[0]; o.validAlone(first) {
			o.take(first)
		} else {
			o.takeGroup(o.neededByFirst(ctx))
		}
	}
	return o.steps, nil, ctx.Err()
}

type orderer struct {
	d     *state.Draft
	check Checker
	// left are the changes without a step: the sets, and then the deletions.
	left    []*berthv1.ResourceChanged
	steps   []Step
	delayed bool
}

// dropRefusedDeletions drops the deletions of objects that stay in use, and returns the errors of the sets.
func (o *orderer) dropRefusedDeletions(ctx context.Context) map[int]error {
	for {
		refused := maps.Collect(CheckTogether(o.d, o.left, o.check))
		var kept []*berthv1.ResourceChanged
		for i, c := range o.left {
			if c.GetSet() != nil || refused[i] == nil {
				kept = append(kept, c)
			}
		}
		if len(kept) == len(o.left) || ctx.Err() != nil {
			return refused
		}
		o.left = kept
	}
}

func (o *orderer) validAlone(c *berthv1.ResourceChanged) bool {
	return takers(o.d, c, o.left) == 0 && o.check(&o.d.View, c) == nil
}

func (o *orderer) valid(changes []*berthv1.ResourceChanged) bool {
	if slices.ContainsFunc(changes, func(c *berthv1.ResourceChanged) bool { return takers(o.d, c, changes) < takers(o.d, c, o.left) }) {
		return false
	}
	for range CheckTogether(o.d, changes, o.check) {
		return false
	}
	return true
}

// neededByFirst returns the first change that is left, and a minimal set of others that makes it
// valid. It tries to omit ever smaller runs of changes, starting with the deletions.
func (o *orderer) neededByFirst(ctx context.Context) []*berthv1.ResourceChanged {
	group := slices.Clone(o.left)
	for size := len(group); ctx.Err() == nil; size = (size + 1) / 2 {
		before := len(group)
		for end := len(group); end > 1; end -= size {
			if rest := slices.Concat(group[:max(end-size, 1)], group[end:]); o.valid(rest) {
				group = rest
			}
		}
		if size == 1 && len(group) == before {
			break
		}
	}
	return group
}

// takeGroup takes changes that are valid together: one by one while that is possible, and the rest as one step.
func (o *orderer) takeGroup(group []*berthv1.ResourceChanged) {
	for len(group) > 0 {
		i := slices.IndexFunc(group, o.validAlone)
		if i < 0 {
			o.take(group...)
			return
		}
		o.take(group[i])
		group = slices.Delete(group, i, i+1)
	}
}

func (o *orderer) take(changes ...*berthv1.ResourceChanged) {
	o.steps = append(o.steps, Step{Changes: changes, Waits: o.delayed})
	for _, c := range changes {
		o.delayed = project(o.d, c, changes) || o.delayed
	}
	o.left = slices.DeleteFunc(o.left, func(c *berthv1.ResourceChanged) bool { return slices.Contains(changes, c) })
}
