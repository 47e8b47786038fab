package api

import (
	"regexp"
	"strings"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
)

// Explanations that were stored below feature level 3 have no mentions. These patterns describe
// that stored format, and can be deleted with the support for feature level 2.
var (
	legacyRemedy = regexp.MustCompile(` would (?:move|preempt) .* and place `)
	legacyHold   = regexp.MustCompile(legacyHeldFor + `[^ ,/]+/[^ ,]+`)
)

const legacyHeldFor = "capacity is held for "

// redactLegacy hides names in the texts that have no mention.
func (c *call) redactLegacy(m proto.Message) {
	switch m := m.(type) {
	case *berthv1.Explanation:
		for i, remedy := range m.GetRemedies() {
			if i > 0 || m.GetRemedyMention() == nil {
				m.Remedies[i] = legacyRemedy.ReplaceAllString(remedy, " would preempt other allocations and place ")
			}
		}
	case *berthv1.FailedCheck:
		if m.GetDetailMention() == nil {
			m.Detail = c.hideLegacyHolds(m.GetDetail())
		}
	case *berthv1.JobHealth:
		if m.GetReasonMention() == nil {
			m.Reason = c.hideLegacyHolds(m.GetReason())
		}
	case *berthv1.NearMiss:
		for _, s := range m.GetShortfalls() {
			if len(s.GetHeldByMentions()) == 0 && len(s.GetHeldBy()) > 0 {
				c.hideLegacyHolders(m.GetNodeId(), s.GetHeldBy())
			}
		}
	}
}

// hideLegacyHolds hides the owners of held capacity that the caller cannot read.
func (c *call) hideLegacyHolds(text string) string {
	return legacyHold.ReplaceAllStringFunc(text, func(match string) string {
		return legacyHeldFor + rpc.HideNames(c.permissions, strings.TrimPrefix(match, legacyHeldFor))[0]
	})
}

// hideLegacyHolders hides the name in each "NAME holds ..." text, unless the caller may see an
// allocation of that name on the node.
func (c *call) hideLegacyHolders(nodeID string, holders []string) {
	own := map[string]bool{}
	for alloc := range c.api.store.View().AllocsByNode(nodeID) {
		if visible(c.permissions, alloc) {
			own[alloc.Name()] = true
		}
	}
	for i, holder := range holders {
		if name, rest, _ := strings.Cut(holder, " "); !own[name] && strings.HasSuffix(name, "]") {
			holders[i] = rpc.Hidden + " " + rest
		}
	}
}
