package api

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// visible reports whether an item may appear in a list.
func visible(p acl.Permissions, item proto.Message) bool {
	switch item := item.(type) {
	case *berthv1.Namespace:
		return p.In(item.GetName()) != 0 || p.Missing(acl.ClusterWrite) == 0
	case *berthv1.Variable:
		return p.Allows(acl.SecretRead, item.GetNamespace())
	case *berthv1.Volume:
		return item.GetType() == berthv1.VolumeHost || p.Allows(acl.Read, item.GetNamespace())
	case *berthv1.Resource:
		return mayRead(p, item.Ref()) || sharedWith(p, item)
	case *berthv1.Image:
		return item.GetNamespace() == "" || p.Allows(acl.Read, item.GetNamespace())
	case *berthv1.Preemption:
		return true // anonymized instead, so that a plan still shows its cost
	case *berthv1.SearchResult:
		return true // Search has applied the rule of each kind
	case *berthv1.HistoryEvent, *berthv1.UsageRow:
		return true // the history has selected them; nodes' events and users' rows have no namespace
	case rpc.Namespaced:
		return p.Allows(acl.Read, item.GetNamespace())
	}
	return true
}

// visibleChange reports whether a change may appear in an event stream.
func visibleChange(p acl.Permissions, c state.Change) bool {
	switch {
	case tenancy.IsRetired(c.Namespace) && p.In(c.Namespace) == 0:
		return false
	case c.Table == state.TableNamespaces:
		return visible(p, &berthv1.Namespace{Name: c.Key()})
	case c.Table == state.TableResources:
		kind, _, _ := strings.Cut(c.Key(), "/")
		return mayRead(p, &berthv1.ResourceRef{Kind: kind, Namespace: c.Namespace})
	case c.Table == state.TableVariables:
		return p.Allows(acl.SecretRead, c.Namespace) && !berthv1.IsGeneratedVariable(c.Key())
	case c.Table.Scope() == state.ScopeCluster && !isPrivateImage(c):
		return p.Missing(acl.ClusterRead) == 0
	}
	return p.Allows(acl.Read, c.Namespace)
}

func isPrivateImage(c state.Change) bool { return c.Table == state.TableImages && c.Namespace != "" }

// mentioned returns text if the caller can read every namespace that it mentions. Otherwise it
// returns the anonymous text, and clears the namespaces of m.
func mentioned(p acl.Permissions, text string, m *berthv1.Mention) string {
	if !slices.ContainsFunc(m.GetNamespaces(), func(namespace string) bool { return !p.Allows(acl.Read, namespace) }) {
		return text
	}
	m.Namespaces = nil
	return m.GetAnonymous()
}

// redacted returns m without its references to namespaces that the caller cannot read, and without the
// secrets of specs that the caller only views. It does not modify m. c may be nil.
func redacted[T proto.Message](c *call, m T) T {
	if c == nil {
		return m
	}
	if m = c.withoutSpecSecrets(m).(T); c.permissions.Allows(acl.Read, rpc.AnyNamespace) {
		return m
	}
	m = proto.CloneOf(m)
	c.redact(m.ProtoReflect())
	return m
}

// redact removes the items that the caller may not see from every list in m. It uses reflection,
// so new fields are covered by default.
func (c *call) redact(m protoreflect.Message) {
	c.redactText(m.Interface())
	for field, value := range m.Range {
		switch {
		case field.Message() == nil || field.IsMap():
		case field.IsList():
			list, kept := value.List(), 0
			for i := range list.Len() {
				if item := list.Get(i); visible(c.permissions, item.Message().Interface()) {
					c.redact(item.Message())
					list.Set(kept, item)
					kept++
				}
			}
			list.Truncate(kept)
		default:
			c.redact(value.Message())
		}
	}
}

// redactText handles the messages that refer to other namespaces in strings.
func (c *call) redactText(m proto.Message) {
	p := c.permissions
	switch m := m.(type) {
	case *berthv1.Alloc:
		if by := m.GetPreemptedBy(); by != "" {
			m.PreemptedBy = rpc.HideNames(p, by)[0]
			replace := strings.NewReplacer(by, m.GetPreemptedBy()).Replace
			m.DesiredReason, m.StatusReason = replace(m.GetDesiredReason()), replace(m.GetStatusReason())
			for _, task := range m.GetTasks() {
				for _, event := range task.GetEvents() {
					event.Message = replace(event.GetMessage())
				}
			}
		}
	case *berthv1.Preemption:
		if !p.Allows(acl.Read, m.GetNamespace()) {
			m.AllocId, m.Namespace, m.Job, m.Group, m.Index = "", rpc.Hidden, rpc.Hidden, rpc.Hidden, 0
		}
	case *berthv1.Explanation:
		if len(m.GetRemedies()) > 0 {
			m.Remedies[0] = mentioned(p, m.GetRemedies()[0], m.GetRemedyMention())
		}
	case *berthv1.FailedCheck:
		m.Detail = mentioned(p, m.GetDetail(), m.GetDetailMention())
	case *berthv1.JobHealth:
		m.Reason = mentioned(p, m.GetReason(), m.GetReasonMention())
	case *berthv1.Shortfall:
		for i, mention := range m.GetHeldByMentions()[:min(len(m.GetHeldByMentions()), len(m.GetHeldBy()))] {
			m.HeldBy[i] = mentioned(p, m.GetHeldBy()[i], mention)
		}
	case *berthv1.MachineOwner:
		if !p.Allows(acl.Read, m.GetNamespace()) {
			m.Namespace, m.Job, m.Group, m.Index = rpc.Hidden, rpc.Hidden, rpc.Hidden, 0
		}
	case *berthv1.MachineInstallation: // its machine may have no owner any more
		if isHiddenImage(p, c.api.store.View(), m.GetImage()) {
			m.Image = rpc.Hidden
		}
	case *berthv1.NodeUsage:
		redactMemory(p, m)
	case *berthv1.Resource:
		redactStatus(m)
	case *berthv1.Image:
		m.Jobs = rpc.HideNames(p, m.Jobs...)
	case *berthv1.Reservation:
		m.Namespaces, m.Jobs = rpc.HideNames(p, m.Namespaces...), rpc.HideNames(p, m.Jobs...)
	case *berthv1.Scheduler:
		m.Namespaces = rpc.HideNames(p, m.Namespaces...)
	case *berthv1.ListRetainedDisksResponse:
		view := c.api.store.View()
		m.AwaitedAllocs = slices.DeleteFunc(m.AwaitedAllocs, func(id string) bool { return !visible(p, view.Alloc(id)) })
		m.InstanceDisks = slices.DeleteFunc(m.InstanceDisks, func(d *berthv1.RetainedDisk) bool { return !visible(p, view.Alloc(d.GetId())) })
	}
}

// redactMemory removes the measurements of the VMs that the caller may not see, and of what merging them saves.
func redactMemory(p acl.Permissions, usage *berthv1.NodeUsage) {
	m := usage.GetMemory()
	if m == nil {
		return
	}
	m.Vms = slices.DeleteFunc(m.Vms, func(vm *berthv1.VMMemory) bool {
		return !slices.ContainsFunc(usage.GetAllocs(), func(a *berthv1.Alloc) bool { return a.GetId() == vm.GetAllocId() && visible(p, a) })
	})
	if !slices.ContainsFunc(m.GetVms(), (*berthv1.VMMemory).GetMergeable) {
		m.MergedMib = 0
	}
}

// isHiddenImage reports whether images have the reference "name@sha256:...", and the caller may see none of them.
func isHiddenImage(p acl.Permissions, view *state.View, ref string) (hidden bool) {
	for i := range view.Images("") {
		if i.Ref() == ref {
			if visible(p, i) {
				return false
			}
			hidden = true
		}
	}
	return hidden
}

// redactStatus removes the private parts of a status.
func redactStatus(r *berthv1.Resource) {
	kind := resource.Lookup(r.GetKind())
	if kind == nil || r.GetStatus() == nil {
		return
	}
	if delete(r.GetStatus().GetDetails().GetFields(), kind.About().PrivateDetail); !kind.About().PrivateStatus {
		return
	}
	if r.Status.Details = nil; r.GetStatus().GetReason() != "" {
		r.Status.Reason = "only callers who can read every namespace see the reason"
	}
}
