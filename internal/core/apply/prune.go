package apply

import (
	"context"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
)

// Prune deletes an obsolete object, or returns why it is kept. Save then records the result.
func (s *Set) Prune(ctx context.Context, o *Object, dryRun bool) (kept string, _ error) {
	if other, ok := s.others[o.Key()]; ok {
		s.Remove(o)
		return "it is a member of " + other.String(), nil
	}
	if kept = s.keeps(o); kept != "" {
		return kept, nil
	}
	var err error
	if !dryRun {
		err = s.Deleter.Delete(ctx, o)
	}
	switch {
	case problem.Is(err, problem.Conflict): // in use, or a namespace that is not empty
		return problem.From(err).Reason, nil
	case err != nil && !problem.Is(err, problem.NotFound):
		return "", err
	}
	s.Remove(o)
	return "", nil
}

// Prunable returns the obsolete objects that Prune would try to delete.
func (s *Set) Prunable() []*Object {
	return slices.DeleteFunc(slices.Clone(s.Obsolete), func(o *Object) bool {
		_, shared := s.others[o.Key()]
		return shared || s.keeps(o) != ""
	})
}

// Remove drops an object from the set, and with a namespace its settings.
func (s *Set) Remove(o *Object) {
	s.Obsolete = slices.DeleteFunc(slices.Clone(s.Obsolete), func(other *Object) bool {
		return other == o || o.Kind == "namespace" && isSetting(other.ID) && other.Name == o.Name
	})
}

// isSetting reports whether an object is named after a namespace, and deleted together with it.
func isSetting(id ID) bool {
	def := resource.Lookup(id.Kind)
	return def != nil && def.About().Scope == resource.PerNamespace
}

// keeps returns why an obsolete object must not be deleted, or "".
func (s *Set) keeps(o *Object) string {
	kind, _ := s.cluster.Kind(o.Kind)
	switch {
	case kind.Persistent:
		return "only berth delete removes it"
	case o.ID == ID{Kind: "namespace", Name: "default"}:
		return "it cannot be deleted"
	case isSetting(o.ID) && slices.ContainsFunc(s.Obsolete, func(ns *Object) bool { return ns.ID == ID{Kind: "namespace", Name: o.Name} }):
		return "it is deleted only together with its namespace" // a namespace that stays must not lose its limits
	case o.Kind != "namespace":
		return ""
	}
	for _, c := range s.changes {
		if c.Namespace == o.Name {
			return "it contains " + c.ID.String()
		}
	}
	for _, other := range s.Obsolete {
		if other.Namespace == o.Name {
			return "it contains " + other.ID.String()
		}
	}
	return ""
}
