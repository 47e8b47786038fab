package scheduler

import (
	"maps"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PlaceGang places all asks or none, in the smallest part of the network that has room for them. It places none while
// the gang waits for a smaller part; see SetHolders. Unplaced lists only the asks that failed.
func PlaceGang(f *Fleet, asks []*Ask) ([]Placement, []Unplaced) {
	rule := f.requiredLocality(asks)
	if rule != nil || f.prefersLocality(asks) {
		patient := f.isPatient(asks)
		placed := f.placeClose(asks, rule)
		if placed != nil && patient {
			return f.keepIfClose(asks, placed)
		}
		if placed != nil {
			return placed, nil
		}
	}
	placed, unplaced := f.placeAnywhere(asks)
	if rule == nil || len(placed) == 0 {
		return placed, unplaced
	}
	f.undoAll(asks, placed)
	if closest := f.placeClose(asks, nil); closest != nil { // what the gang would get without its requirement
		f.undoAll(asks, closest)
		placed = closest
	}
	return nil, f.explainLocality(asks, rule, placed)
}

// placeAnywhere is PlaceGang without regard to the network. If the asks have same_property constraints and do not fit
// in the preferred domain, it tries every other domain.
func (f *Fleet) placeAnywhere(asks []*Ask) ([]Placement, []Unplaced) {
	placed, unplaced := placeAll(f, asks)
	if len(unplaced) == 0 || slices.ContainsFunc(unplaced, func(u Unplaced) bool { return u.OverQuota }) {
		return placed, unplaced
	}
	for _, confined := range f.combinations(asks, f.domainChoices(asks)) {
		if !slices.ContainsFunc(confined, func(a *Ask) bool { return a.within != nil }) {
			break
		}
		if placed, failed := placeAll(f, confined); len(failed) == 0 {
			return placed, nil
		}
	}
	return nil, f.explainOversized(asks, unplaced)
}

// explainOversized corrects an explanation that blames held capacity for a gang that would not fit
// even on the empty fleet. In that case it returns the failures on the empty fleet. Otherwise it
// returns unplaced.
func (f *Fleet) explainOversized(asks []*Ask, unplaced []Unplaced) []Unplaced {
	blamesHold := slices.ContainsFunc(unplaced, func(u Unplaced) bool {
		return slices.ContainsFunc(u.Explanation.GetFailed(), func(c *berthv1.FailedCheck) bool { return c.GetCheck() == checkHeld })
	})
	if !blamesHold {
		return unplaced
	}
	empty := f.emptyCopy()
	placed, oversized := PlaceGang(empty, asks)
	if empty.undoAll(asks, placed); len(oversized) == 0 {
		return unplaced
	}
	for _, u := range oversized {
		if e := u.Explanation; e != nil {
			e.Remedies = slices.Insert(e.Remedies, 0, "reduce the gang or add nodes: it would not fit even if the nodes were empty")
		}
	}
	return oversized
}

// placeAll is like Place, but reverts all placements if any ask fails.
func placeAll(f *Fleet, asks []*Ask) ([]Placement, []Unplaced) {
	placed, unplaced := Place(f, asks)
	if len(unplaced) == 0 {
		return placed, nil
	}
	f.undoAll(asks, placed)
	return nil, unplaced
}

func (f *Fleet) undoAll(asks []*Ask, placed []Placement) {
	for _, p := range placed {
		f.Undo(asks[p.Ask].Group, p)
	}
}

// placeTogether places all asks within their locality requirement, or reports false.
func (f *Fleet) placeTogether(asks []*Ask) ([]Placement, bool) {
	if rule := f.requiredLocality(asks); rule != nil {
		placed := f.placeClose(asks, rule)
		return placed, placed != nil
	}
	placed, unplaced := placeAll(f, asks)
	return placed, len(unplaced) == 0
}

// fitsAll reports whether all asks fit, and leaves the fleet unchanged.
func (f *Fleet) fitsAll(asks []*Ask) bool {
	placed, ok := f.placeTogether(asks)
	f.undoAll(asks, placed)
	return ok
}

// fitsSomewhere is like fitsAll, but tries every domain of the asks' same_property constraints.
func (f *Fleet) fitsSomewhere(asks []*Ask) bool {
	return slices.ContainsFunc(f.combinations(asks, f.domainChoices(asks)), f.fitsAll)
}

// maxDomainCombinations limits the number of domain combinations that are tried when groups choose
// their domains independently. All values of the first attribute are always tried. For attributes
// that would exceed the limit, the first placed instance determines the domain.
const maxDomainCombinations = 256

// domainChoice is a same_property attribute whose value a gang must choose, with the asks that
// share the constraint.
type domainChoice struct {
	attribute string
	owner     GroupKey
	asks      []int
}

// domainCombinations is combinations for the asks' same_property constraints, and a locality that allows one domain.
func (f *Fleet) domainCombinations(asks []*Ask) [][]*Ask {
	choices := f.domainChoices(asks)
	if rule := f.requiredLocality(asks); rule != nil && rule.MaxDomains == 1 {
		choices = slices.Insert(choices, 0, rule.choiceFor(asks))
	}
	return f.combinations(asks, choices)
}

// choiceFor returns the choice of one domain of the locality's level for all asks.
func (l *locality) choiceFor(asks []*Ask) domainChoice {
	choice := domainChoice{attribute: levelAttributes[l.Level]}
	for i := range asks {
		choice.asks = append(choice.asks, i)
	}
	return choice
}

// combinations returns a copy of the asks for each possible combination of the choices' domains.
// Each copy is restricted to the nodes of those domains and has Silent set. If there is no domain
// to choose, the result is one unrestricted copy.
func (f *Fleet) combinations(asks []*Ask, choices []domainChoice) [][]*Ask {
	silent := make([]*Ask, len(asks))
	for i := range asks {
		ask := *asks[i]
		ask.Silent, silent[i] = true, &ask
	}
	all := [][]*Ask{silent}
	for i, choice := range choices {
		var split [][]*Ask
		for _, confined := range all {
			if split = append(split, f.splitBy(choice, confined)...); i > 0 && len(split) > max(len(all), maxDomainCombinations) {
				return all
			}
		}
		all = split
	}
	return all
}

// domainChoices returns the same_property constraints whose value is not yet fixed by an existing
// instance.
func (f *Fleet) domainChoices(asks []*Ask) (choices []domainChoice) {
	for i, ask := range asks {
		g := ask.Group
		for k := range g.limits {
			l := &g.limits[k]
			owner, _ := l.key(g, 0)
			if l.scope == sameJob {
				owner.Group = ""
			}
			decided := slices.ContainsFunc(slices.Collect(l.keys(g)), func(key GroupKey) bool { return !f.groups[key].empty() })
			if l.kind != limitSame || decided || ask.Nodes != nil {
				continue
			}
			at := slices.IndexFunc(choices, func(c domainChoice) bool { return c.attribute == l.attribute && c.owner == owner })
			if at < 0 {
				at, choices = len(choices), append(choices, domainChoice{attribute: l.attribute, owner: owner})
			}
			choices[at].asks = append(choices[at].asks, i)
		}
	}
	return choices
}

// splitBy returns a copy of the asks for each value of the choice's attribute, ordered by value.
// It skips a value if one of the choice's asks has no eligible node with that value.
func (f *Fleet) splitBy(choice domainChoice, asks []*Ask) (split [][]*Ask) {
	col := f.column(choice.attribute)
	slots := map[string][][]int32{} // by value, then by position in choice.asks
	for k, i := range choice.asks {
		for slot := range f.slotsFor(asks[i]) {
			if col.ofSlot[slot] == 0 {
				continue
			}
			value := col.values[col.ofSlot[slot]]
			if slots[value] == nil {
				slots[value] = make([][]int32, len(choice.asks))
			}
			slots[value][k] = append(slots[value][k], slot)
		}
	}
	for _, value := range slices.Sorted(maps.Keys(slots)) {
		if slices.ContainsFunc(slots[value], func(s []int32) bool { return s == nil }) {
			continue
		}
		confined := slices.Clone(asks)
		for k, i := range choice.asks {
			ask := *asks[i]
			ask.within, confined[i] = slots[value][k], &ask
		}
		split = append(split, confined)
	}
	return split
}
