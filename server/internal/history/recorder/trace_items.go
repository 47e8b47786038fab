package recorder

import (
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// This file removes what is large, secret or changes often. It names those fields rather than the ones to keep, so
// that a new field that affects placement also affects replays.

// placementKinds returns the kinds of resources that placement depends on.
func placementKinds() []string {
	return []string{fleetkind.NodePool.Name, securitykind.Limits.Name, securitykind.DefaultLimits.Name, networkkind.Network.Name}
}

// PlacementSpec returns a copy of a job without what a replay does not need. That includes its volumes.
func PlacementSpec(job *berthv1.Job) *berthv1.Job {
	spec := proto.CloneOf(job)
	spec.Source, spec.Payload, spec.DispatchToken, spec.Meta, spec.Update, spec.CreatedBy, spec.ModifiedBy = nil, nil, "", nil, nil, nil, nil
	if s := spec.GetSlurm(); s != nil {
		array := s.GetOptions().GetArray() // only its presence matters
		spec.Slurm = &berthv1.SlurmJob{Cancelled: s.GetCancelled(), Options: &berthv1.SlurmOptions{Name: s.GetOptions().GetName(), Array: array[:min(len(array), 1)]}}
	}
	for _, g := range spec.GetGroups() {
		g.Meta, g.Update, g.Restart, g.Services, g.Backup, g.Volumes = nil, nil, nil, nil, nil, nil
		for _, t := range g.GetTasks() {
			t.Env, t.Meta, t.Restart, t.Logs, t.Artifacts, t.Templates, t.VolumeMounts = nil, nil, nil, nil, nil, nil, nil
			if !t.IsContainer() && !t.HasVirtualCPUs() { // placement reads the config of no other driver
				t.Config = nil
			}
			for _, name := range []string{"command", "args", "entrypoint", "cmdline", "cloud_init"} {
				delete(t.GetConfig().GetFields(), name)
			}
			hideURLs(structpb.NewStructValue(t.GetConfig()))
		}
	}
	return spec
}

// hideURLs shortens each URL to its scheme, because the URL of an image may contain a password or a signature.
func hideURLs(v *structpb.Value) {
	if scheme, _, isURL := strings.Cut(v.GetStringValue(), "://"); isURL {
		v.Kind = &structpb.Value_StringValue{StringValue: scheme + "://"}
	}
	for _, field := range v.GetStructValue().GetFields() {
		hideURLs(field)
	}
	for _, element := range v.GetListValue().GetValues() {
		hideURLs(element)
	}
}

// isSetting reports whether an item belongs in SchedulingTrace.Settings.
func isSetting(item proto.Message) bool {
	switch m := item.(type) {
	case *berthv1.Node, *berthv1.Namespace, *berthv1.Reservation, *berthv1.SchedulerConfig:
		return true
	case *berthv1.Resource:
		return slices.Contains(placementKinds(), m.GetKind())
	}
	return false
}

// placementFields returns a setting without what a replay does not need. It shares the remaining fields.
func placementFields(item proto.Message) proto.Message {
	switch m := item.(type) {
	case *berthv1.Node:
		n := ShallowCopy(m)
		n.StatusTime, n.StatusReason, n.ModifyRevision, n.Version, n.BootId = nil, "", 0, "", ""
		n.Volumes, n.RetainedDisks, n.Announcements, n.Crashes, n.UnknownConditions, n.BestEffort, n.Sites = nil, nil, nil, nil, nil, nil, nil
		return n
	case *berthv1.Namespace:
		ns := ShallowCopy(m)
		ns.Description, ns.Meta, ns.Members, ns.ModifyRevision = "", nil, nil, 0
		return ns
	case *berthv1.Resource:
		return &berthv1.Resource{Kind: m.GetKind(), Namespace: m.GetNamespace(), Name: m.GetName(), Spec: m.GetSpec()}
	}
	return item
}

// ShallowCopy returns a copy of a message that shares the values of its fields.
func ShallowCopy[M proto.Message](m M) M {
	c := m.ProtoReflect().New()
	for field, value := range m.ProtoReflect().Range {
		c.Set(field, value)
	}
	return c.Interface().(M)
}

// settings collects items. items is nil while there are none.
type settings struct {
	items *berthv1.SchedulingTrace_Settings
}

// add ignores an item that is nil or is not a setting.
func (s *settings) add(item proto.Message) {
	if !isSetting(item) {
		return
	}
	if s.items == nil {
		s.items = &berthv1.SchedulingTrace_Settings{}
	}
	switch m := placementFields(item).(type) {
	case *berthv1.Node:
		s.items.Nodes = append(s.items.Nodes, m)
	case *berthv1.Namespace:
		s.items.Namespaces = append(s.items.Namespaces, m)
	case *berthv1.Reservation:
		s.items.Reservations = append(s.items.Reservations, m)
	case *berthv1.Resource:
		s.items.Resources = append(s.items.Resources, m)
	case *berthv1.SchedulerConfig:
		s.items.Scheduler = m
	}
}

func addAll[M proto.Message](s *settings, items iter.Seq[M]) {
	for item := range items {
		s.add(item)
	}
}

// SettingsTables is a view or an update.
type SettingsTables interface {
	Nodes(start string) iter.Seq[*berthv1.Node]
	Namespaces() iter.Seq[*berthv1.Namespace]
	Reservations() iter.Seq[*berthv1.Reservation]
	Resources(kind, namespace string) iter.Seq[*berthv1.Resource]
	SchedulerConfig() *berthv1.SchedulerConfig
}

// SettingsOf returns all settings of a state.
func SettingsOf(t SettingsTables) *berthv1.SchedulingTrace_Settings {
	var all settings
	all.add(t.SchedulerConfig())
	addAll(&all, t.Nodes(""))
	addAll(&all, t.Namespaces())
	addAll(&all, t.Reservations())
	for _, kind := range placementKinds() {
		addAll(&all, t.Resources(kind, ""))
	}
	return all.items
}
