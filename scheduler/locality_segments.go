package scheduler

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/scheduler/internal/victim"
)

// The cheapest victims may use up a disruption budget, or the borrowed amount, in domains that never get room for a
// segment. A segmentSearch spends these budgets only on whole segments, and first on those that take the least.

// spareSteps is the number of segments that a segmentSearch may try beyond one for each domain and each segment.
const spareSteps = 512

// segmentSearch is a depth-first search for the domain of each segment. Without segments, each member is one.
type segmentSearch struct {
	t    *Trial
	node nodeSearch
	rule *locality
	// members has the index of each member's ask, in the order of ranks.
	members []int
	steps   int // remaining
}

// segmentOffer is a domain that can take another segment.
type segmentOffer struct {
	asks  []*Ask // confined to the domain
	price victim.Candidate
	// inUse is set if the domain has a segment already.
	inUse bool
}

func compareOffers(a, b segmentOffer) int {
	return cmp.Or(cmp.Compare(a.price.Weight, b.price.Weight), cmp.Compare(a.price.Losses, b.price.Losses), cmp.Compare(a.price.Priority, b.price.Priority))
}

// bySegments plans for a gang whose locality spans several domains, with victims that the budgets allow.
func (s *gangSearch) bySegments(asks []*Ask, rule *locality) *gangPlan {
	t, mark := s.t, len(s.t.steps)
	defer t.undoTo(mark)
	own := s.freeQuota(asks, &s.policy)
	search := segmentSearch{t: t, node: nodeSearch{policy: s.policy}, rule: rule}
	for i, ask := range asks {
		search.members = append(search.members, slices.Repeat([]int{i}, ask.Count)...)
	}
	var offers []segmentOffer
	for _, confined := range t.f.splitBy(rule.choiceFor(asks), asks) {
		offers = search.addOffer(offers, segmentOffer{asks: confined}, 0)
	}
	search.steps = len(offers) + len(search.members) + spareSteps
	victims, ok := search.extend(offers, 0, 0)
	if t.undoTo(mark); !ok {
		return &gangPlan{asks: asks}
	}
	return s.verify(asks, append(own, victims...))
}

// extend makes room for the members from first on, when a number of domains is in use, and returns their victims.
func (s *segmentSearch) extend(offers []segmentOffer, first, domains int) ([]Holder, bool) {
	if first >= len(s.members) {
		return nil, true
	}
	mark, next := len(s.t.steps), first+max(s.rule.Segment, 1)
	for i, o := range offers {
		spanned := domains + int(boolToUint(!o.inUse))
		if s.rule.MaxDomains > 0 && spanned > s.rule.MaxDomains {
			continue
		}
		if s.steps--; s.steps < 0 {
			break
		}
		if victims, ok := s.take(o, first); ok {
			o.inUse = true
			rest := s.addOffer(slices.Clone(offers[i+1:]), o, next) // the earlier offers have failed
			if more, ok := s.extend(rest, next, spanned); ok {
				return append(victims, more...), true
			}
		}
		s.t.undoTo(mark)
	}
	return nil, false
}

// addOffer inserts o in the order of prices, if its domain can take the segment that starts with the member first.
func (s *segmentSearch) addOffer(offers []segmentOffer, o segmentOffer, first int) []segmentOffer {
	defer s.t.undoTo(len(s.t.steps))
	victims, ok := s.take(o, first)
	if !ok {
		return offers
	}
	o.price = victimUnit(victims).candidate()
	i, _ := slices.BinarySearchFunc(offers, o, compareOffers)
	return slices.Insert(offers, i, o)
}

// take preempts for the segment that starts with the member first, and places it in the offer's domain.
func (s *segmentSearch) take(o segmentOffer, first int) (victims []Holder, ok bool) {
	end := min(first+max(s.rule.Segment, 1), len(s.members))
	for first < end {
		ask := *o.asks[s.members[first]]
		ask.Count, _ = slices.BinarySearch(s.members[first:end], s.members[first]+1)
		more, ok := s.t.makeRoom(&ask, s.node)
		if !ok {
			return nil, false
		}
		victims, first = append(victims, more...), first+ask.Count
	}
	return victims, true
}
