package dispatch

import (
	"regexp"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

// anyVariable stands for all variables of a namespace.
const anyVariable = ""

// variableCall matches every call of var or tryVar in a template, and captures the argument if it
// is a plain string. A false match outside a template action can only grant more access, never
// less.
var variableCall = regexp.MustCompile(`[{(|=\s](?:var|tryVar)\b(?:\s*"([^"\\$]+)")?`)

// variablesOf returns the names of the variables that a task may read.
func variablesOf(task *berthv1.Task) (names []string) {
	if name := task.GetConfig().GetFields()["auth_variable"].GetStringValue(); name != "" {
		names = append(names, name)
	}
	for _, t := range task.GetTemplates() {
		if t.GetSource() != "" || t.GetLeftDelimiter() != "" && t.GetLeftDelimiter() != "{{" {
			return []string{anyVariable}
		}
		for _, call := range variableCall.FindAllStringSubmatch(t.GetData(), -1) {
			names = append(names, call[1])
		}
	}
	return names
}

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
		for _, name := range variablesOf(task) {
			needed[key{namespace, name}] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(topics), func(t *berthv1.Topic) bool {
		v := t.GetVariable()
		return v != nil && !needed[key{v.GetNamespace(), v.GetVariable()}] && !needed[key{v.GetNamespace(), anyVariable}]
	})
}

// permissionTopics returns the parts of the state that permittedTopics depends on.
func (s *session) permissionTopics(topics []*berthv1.Topic) []state.Topic {
	if !s.certified || !slices.ContainsFunc(topics, isVariable) {
		return nil
	}
	return []state.Topic{{Table: state.TableAllocs, Key: state.NodeKey(s.nodeID)}}
}
