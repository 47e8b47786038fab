package berthv1

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// IsInjected reports whether admission added the task.
func (x *Task) IsInjected() bool { return x.GetInjected() != nil }

// HasInjected reports whether the group has an injected task.
func (g *Group) HasInjected() bool { return slices.ContainsFunc(g.GetTasks(), (*Task).IsInjected) }

// WithoutInjected returns the job without its injected tasks. It returns x itself if there are none.
func (x *Job) WithoutInjected() *Job {
	if !slices.ContainsFunc(x.GetGroups(), (*Group).HasInjected) {
		return x
	}
	job := proto.CloneOf(x)
	for _, g := range job.GetGroups() {
		g.Tasks = slices.DeleteFunc(g.Tasks, (*Task).IsInjected)
	}
	return job
}

// CopyRestartFields sets the fields that an injected task can change by restarting within its
// allocation. x then shares their values with from.
func (x *Task) CopyRestartFields(from *Task) {
	x.Config, x.Env, x.User, x.Meta, x.Logs = from.GetConfig(), from.GetEnv(), from.GetUser(), from.GetMeta(), from.GetLogs()
	x.Artifacts, x.Templates, x.ShutdownDelay = from.GetArtifacts(), from.GetTemplates(), from.GetShutdownDelay()
}

// RestartFields returns a task with only the fields that CopyRestartFields sets.
func (x *Task) RestartFields() *Task {
	fields := &Task{}
	fields.CopyRestartFields(x)
	return fields
}

// StableDigest returns a hash of a message that, unlike its encodings, is the same in every build.
func StableDigest(m proto.Message) string {
	var value any
	data, _ := protojson.Marshal(m) // fails only on invalid UTF-8, which validation refuses
	_ = json.Unmarshal(data, &value)
	data, _ = json.Marshal(value)
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:16])
}
