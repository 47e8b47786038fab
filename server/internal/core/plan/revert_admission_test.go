package plan

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestAutomaticRevertNeedsAdmission(t *testing.T) {
	for _, refusal := range []error{nil, errors.New("not signed")} {
		synctest.Test(t, func(t *testing.T) {
			c, polls := newCluster(t), 0
			c.loop = New(Config{Store: c.store, Proposer: c, Logger: slog.New(slog.DiscardHandler), AdmitRevert: func(job *berthv1.Job) (*berthv1.Job, error) {
				if polls++; polls <= 3 {
					return nil, nil
				} else if refusal != nil {
					return nil, refusal
				}
				job.Meta = map[string]string{"admitted": "yes"}
				return job, nil
			}})
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan error)
			go func() { done <- c.loop.Run(ctx) }()
			defer func() { cancel(); <-done }()
			c.node("n1", 8000, 8000)
			c.register(rollingJob("web", 2, "a"))
			c.roll("web", 2*time.Second)
			c.register(rollingJob("web", 2, "broken"))
			c.roll("web", 90*time.Second)
			c.wantDeployment("web", 2, berthv1.Deployment_failed)
			job, d := c.job("web"), c.store.View().DeploymentOf("default", "web", 2)
			if refusal == nil && (job.GetRevertedTo() != 1 || job.GetMeta()["admitted"] != "yes") {
				t.Errorf("the admitted version was not stored: %v", job)
			}
			if refusal != nil && (job.GetVersion() != 2 || d.GetRevertedTo() != 0 || !strings.HasSuffix(d.GetStatusReason(), "; cannot revert to version 1: not signed")) {
				t.Errorf("after a refusal, the job has version %d, and its deployment is %v", job.GetVersion(), d)
			}
		})
	}
}
