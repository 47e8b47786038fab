package session

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// topicsBatchDelay batches new topics.
	topicsBatchDelay = 5 * time.Millisecond
	// topicsExpiryInterval is how often unused topics are expired.
	topicsExpiryInterval = time.Minute
)

// topics sends the watched topics to one session's server.
type topics struct {
	from    Discovery
	changed <-chan struct{} // nil without a Discovery
	timer   *time.Timer     // fires when the list is to be sent
	told    map[string]bool
}

// newTopics sends the list immediately, because a new server has no state for this agent.
func newTopics(from Discovery) *topics {
	t := &topics{from: from, timer: time.NewTimer(0), told: map[string]bool{}}
	if from == nil {
		t.timer.Stop()
		return t
	}
	t.changed = from.Changed()
	return t
}

// message returns the current list, or nil if it is unchanged.
func (t *topics) message() *berthv1.AgentMessage {
	t.timer.Reset(topicsExpiryInterval)
	wanted := t.from.Topics()
	now := make(map[string]bool, len(wanted))
	same := len(wanted) == len(t.told)
	for _, topic := range wanted {
		now[topic.Key()] = true
		same = same && t.told[topic.Key()]
	}
	if same {
		return nil
	}
	t.told = now
	return &berthv1.AgentMessage{Body: &berthv1.AgentMessage_Watch{Watch: &berthv1.Watch{Topics: wanted}}}
}
