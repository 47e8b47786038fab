package berthv1

import (
	"strings"
	"time"
)

// Limits of WorkloadIdentity.ttl.
const (
	MinIdentityTTL = 10 * time.Second
	MaxIdentityTTL = 24 * time.Hour
)

const (
	// ScrapeAudience is the audience of an identity that reads metrics.
	ScrapeAudience = "berth"
	// ScrapeAll is the value of WorkloadIdentity.scrape that covers every namespace.
	ScrapeAll = "all"
)

// IdentityTopic returns the topic of a task's workload identity.
func IdentityTopic(allocID, task string) *Topic {
	return &Topic{Topic: &Topic_Identity{Identity: &IdentityName{AllocId: allocID, Task: task}}}
}

// Key returns the key with the ID, or nil.
func (x *Keyring) Key(id string) *KeyringKey {
	for _, key := range x.GetKeys() {
		if key.GetId() == id {
			return key
		}
	}
	return nil
}

// Active returns the key that encrypts and signs, or nil.
func (x *Keyring) Active() *KeyringKey {
	if len(x.GetKeys()) == 0 {
		return nil
	}
	return x.GetKeys()[0]
}

// Encrypts reports whether variables are encrypted when they are written.
func (x *Keyring) Encrypts() bool { return x.GetSecretFingerprint() != "" }

// Target splits the destination into the environment variable that names its base directory and
// the path relative to that directory.
func (x *Template) Target() (dirVariable, path string) {
	for _, name := range []string{"BERTH_SECRETS_DIR", "BERTH_ALLOC_DIR", "BERTH_TASK_DIR"} {
		if rest, ok := strings.CutPrefix(x.GetDestination(), "${"+name+"}/"); ok {
			return name, rest
		}
	}
	return "BERTH_TASK_DIR", x.GetDestination()
}
