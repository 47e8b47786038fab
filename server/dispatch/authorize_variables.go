package dispatch

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/varuse"
	"github.com/berthd/berth/server/state"
)

func isVariable(t *berthv1.Topic) bool { return t.GetVariable() != nil }

// permittedTopics removes the variables that no task on the node reads. The agent gets no response
// for them, because it would cache "does not exist" and use that result for the next allocation.
func (s *session) permittedTopics(view *state.View, topics []*berthv1.Topic) []*berthv1.Topic {
	if !s.certified || !slices.ContainsFunc(topics, isVariable) {
		return topics
	}
	type key struct{ namespace, name string }
	needed := map[key]bool{}
	for namespace, task := range tasksOn(view, s.nodeID) {
		for _, name := range varuse.Of(task) {
			needed[key{namespace, name}] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(topics), func(t *berthv1.Topic) bool {
		v := t.GetVariable()
		return v != nil && !needed[key{v.GetNamespace(), v.GetVariable()}] && !needed[key{v.GetNamespace(), varuse.Any}]
	})
}

// permissionTopics returns the parts of the state that permittedTopics depends on.
func (s *session) permissionTopics(topics []*berthv1.Topic) []state.Topic {
	if !s.certified || !slices.ContainsFunc(topics, isVariable) {
		return nil
	}
	return []state.Topic{{Table: state.TableAllocs, Key: state.NodeKey(s.nodeID)}}
}
