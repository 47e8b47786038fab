package recorder

import (
	"fmt"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/history/actor"
	"github.com/berthd/berth/server/internal/history/journal"
)

// The kinds of objects that are not resources.
const (
	KindJob       = "job"
	KindVolume    = "volume"
	KindNode      = "node"
	KindAlloc     = "alloc"
	KindNamespace = "namespace"
	KindVariable  = "variable"
	KindMachine   = "machine"
	KindToken     = "token"
	KindUser      = "user"
	KindPolicy    = "policy"
	KindCluster   = "cluster"
)

// Kinds lists the kinds of events other than those of resources.
var Kinds = []string{
	KindAlloc, KindCluster, "image", KindJob, KindMachine, KindNamespace, KindNode, KindPolicy, "reservation", KindToken, KindUser, KindVariable, KindVolume,
}

const (
	// maxDetail bounds the characters of an event's detail.
	maxDetail = 400
	// maxListed bounds the names in a text.
	maxListed = 6
)

// subject is the object of an event.
type subject struct {
	b *batch
	object
	related []string
}

// String returns a text such as "job shop/web".
func (o object) String() string {
	if o.namespace == "" || o.kind == KindNamespace {
		return strings.TrimSpace(o.kind + " " + o.name)
	}
	return o.kind + " " + o.namespace + "/" + o.name
}

// event is the part of a HistoryEvent that does not follow from its subject.
type event struct {
	action string
	// summary has one %s for the subject. Default: the action and the subject.
	summary      string
	detail, next string
	warning      bool
	// automatic is set if Berth acted, even if a caller's entry has the change.
	automatic bool
}

func (s subject) emit(e event) {
	summary := e.action + " " + s.String()
	if e.summary != "" {
		before, after, _ := strings.Cut(e.summary, "%s")
		summary = before + s.String() + after
	}
	m := &berthv1.HistoryEvent{
		Action: e.action, Kind: s.kind, Namespace: s.namespace, NamespaceId: s.b.tx.NamespaceID(s.namespace), Name: s.name,
		Summary: summary, Detail: shorten(e.detail), NextStep: e.next, Warning: e.warning, Related: s.related,
	}
	if !e.automatic {
		m.Actor = s.b.actor()
	}
	s.b.add(journal.Events, m)
}

// actor returns the entry's actor. It is empty rather than nil while entries cannot have one.
func (b *batch) actor() *berthv1.Actor {
	if b.tx.FeatureLevel() < actor.Level && b.entry.GetClusterCreated() == nil {
		return &berthv1.Actor{}
	}
	return b.entry.GetActor()
}

// command returns a berth command for the subject.
func (s subject) command(command string) string {
	if s.namespace == "" {
		return "berth " + command + " " + s.name
	}
	return "berth " + command + " -n " + s.namespace + " " + s.name
}

func shorten(text string) string {
	if len(text) <= maxDetail {
		return text
	}
	return fmt.Sprintf("%.*s...", maxDetail, text)
}

// list joins the first few names.
func list(names []string) string {
	if len(names) > maxListed {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListed], ", "), len(names)-maxListed)
	}
	return strings.Join(names, ", ")
}

// changed describes an update by the names of its fields.
func changed(fields []string) string {
	if len(fields) == 0 {
		return ""
	}
	return "changed " + list(fields)
}

// missing returns the items of all whose key no item of others has.
func missing[T any](all, others []T, key func(T) string) []T {
	known := make(map[string]bool, len(others))
	for _, item := range others {
		known[key(item)] = true
	}
	return slices.DeleteFunc(slices.Clone(all), func(item T) bool { return known[key(item)] })
}

// describeEntry adds the records of the commands that the changes of the state do not explain.
func (b *batch) describeEntry() {
	note := b.entry.GetHistoryNote()
	for _, e := range note.GetEvents() {
		b.add(journal.Events, e)
	}
	for _, output := range note.GetOutputs() {
		b.add(journal.Outputs, output)
	}
	cluster := subject{b: b, object: object{kind: KindCluster}}
	switch {
	case note.GetRestoredAfter() > 0:
		cluster.emit(event{action: "restored", summary: "restored the %s from a snapshot", warning: true})
	case b.entry.GetServerRosterSet() != nil:
		var servers []string
		for _, s := range b.entry.GetServerRosterSet().GetServers() {
			servers = append(servers, fmt.Sprintf("%s (%.8s)", s.GetName(), s.GetId())) // a replacement may have the same name
		}
		slices.Sort(servers)
		cluster.emit(event{action: "updated", summary: "the servers of the %s have changed", detail: "now " + strings.Join(servers, ", ")})
	case b.entry.GetFeatureLevelRaised() != nil:
		cluster.emit(event{action: "upgraded", summary: fmt.Sprintf("raised the feature level of the %%s to %d", b.entry.GetFeatureLevelRaised().GetLevel())})
	}
}
