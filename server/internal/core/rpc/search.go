package rpc

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// search is the lower-case search text of a list request. It matches the identifiers that tables
// show. The empty search matches everything.
type search string

func searchOf(q Lister) search {
	if q, ok := q.(interface{ GetSearch() string }); ok {
		return search(strings.ToLower(strings.TrimSpace(q.GetSearch())))
	}
	return ""
}

// matches reports whether an item's ID starts with the text, or one of its names contains it.
func (s search) matches(item proto.Message) bool {
	if s == "" {
		return true
	}
	var id string
	var names []string
	switch item := item.(type) {
	case *berthv1.Alloc:
		id, names = item.GetId(), []string{fmt.Sprintf("%s.%s[%d]", item.GetJob(), item.GetGroup(), item.GetIndex()), item.GetNodeName()}
	case *berthv1.JobSummary:
		names = []string{item.GetName()}
	case *berthv1.VMInfo:
		names = append([]string{item.GetName(), item.GetHost(), item.GetOwner(), item.GetPublicAddress()}, item.GetAddresses()...)
	case *berthv1.NodeSummary:
		id, names = item.GetId(), []string{item.GetName(), item.GetPool()}
	}
	return strings.HasPrefix(id, string(s)) ||
		slices.ContainsFunc(names, func(name string) bool { return strings.Contains(strings.ToLower(name), string(s)) })
}
