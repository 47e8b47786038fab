package session

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// topicsBatchDelay is how long a change of topics waits to be batched.
	topicsBatchDelay = 5 * time.Millisecond
	// topicsExpiryInterval is how often unused topics are expired.
	topicsExpiryInterval = time.Minute
)

// topicSender sends the watched topics to one session's server.
type topicSender struct {
	discovery Discovery
	changed   <-chan struct{} // nil without a Discovery
	timer     *time.Timer     // fires when the list is to be sent
	sent      map[string]bool
}

// newTopicSender returns a sender that sends the list immediately, because a new server has no
// state for this agent.
func newTopicSender(discovery Discovery) *topicSender {
	t := &topicSender{discovery: discovery, timer: time.NewTimer(0), sent: map[string]bool{}}
	if discovery == nil {
		t.timer.Stop()
		return t
	}
	t.changed = discovery.Changed()
	return t
}

// message returns the current list, or nil if it is unchanged.
func (t *topicSender) message() *berthv1.AgentMessage {
	t.timer.Reset(topicsExpiryInterval)
	wanted := t.discovery.Topics()
	next := make(map[string]bool, len(wanted))
	same := len(wanted) == len(t.sent)
	for _, topic := range wanted {
		next[topic.Key()] = true
		same = same && t.sent[topic.Key()]
	}
	if same {
		return nil
	}
	t.sent = next
	return &berthv1.AgentMessage{Body: &berthv1.AgentMessage_Watch{Watch: &berthv1.Watch{Topics: wanted}}}
}
