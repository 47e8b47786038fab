package runner

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/agent/internal/core/health"
	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// dockerCheckTimeout is Docker's default timeout of a HEALTHCHECK.
const dockerCheckTimeout = 30 * time.Second

// recordImage records the image that a task has started with.
func (t *task) recordImage(h *drivers.Handle) {
	if h.ImageDigest != "" {
		t.rec.Image = &store.Image{Config: t.rec.Config, Digest: h.ImageDigest, Check: h.ImageCheck}
		t.rec.State.ImageDigest = h.ImageDigest
		t.image.Store(t.rec.Image)
	}
}

// restoreImage loads the image that the previous agent process recorded.
func (t *task) restoreImage() {
	if t.image.Store(t.rec.Image); t.rec.Image == nil && t.rec.Handle != nil { // the store was lost
		t.recordImage(t.rec.Handle)
	}
}

// pinnedImage returns the digest of the image that the task last ran with the config of def, or "".
func (t *task) pinnedImage(def *berthv1.Task) string {
	if image := t.image.Load(); image != nil && image.Config == configDigest(def) {
		return image.Digest
	}
	return ""
}

// withImageCheck turns a check of type "image" into a script check with the image's HEALTHCHECK.
// It returns other checks unchanged, and so it does if the image has none.
func (a *alloc) withImageCheck(c *berthv1.Check) *berthv1.Check {
	tasks := targets(a.group, c)
	if c.GetType() != "image" || len(tasks) != 1 || a.find(tasks[0]) == nil {
		return c
	}
	image := a.find(tasks[0]).image.Load()
	if image == nil || image.Check == nil {
		return c
	}
	return mergeImageCheck(c, image.Check)
}

// mergeImageCheck takes the command from the image, and the timing where c has its default.
func mergeImageCheck(c *berthv1.Check, image *drivers.HealthCheck) *berthv1.Check {
	own, defaults := health.RulesOf(c), health.RulesOf(nil)
	c = proto.CloneOf(c)
	c.Type, c.Command = "script", image.Command
	if own.Interval == defaults.Interval && image.Interval > 0 {
		c.Interval = durationpb.New(max(image.Interval, time.Second))
	}
	if own.Timeout == defaults.Timeout {
		c.Timeout = durationpb.New(cmp.Or(image.Timeout, dockerCheckTimeout))
	}
	if own.StartPeriod == defaults.StartPeriod {
		c.StartPeriod = durationpb.New(image.StartPeriod)
	}
	if own.Failures == defaults.Failures && image.Retries > 0 {
		c.FailureThreshold = image.Retries
	}
	return c
}
