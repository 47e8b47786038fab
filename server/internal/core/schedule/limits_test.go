package schedule

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
)

func TestRunsStayWithinTheLimitOfJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog(t)
		limits := resource.Encode(&berthv1.Limits{MaxCount: map[string]string{"job": "3"}})
		result, err := l.Propose(t.Context(), fsm.NewEntry(time.Now(), func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
				Ref: securitykind.DefaultLimits.Ref("", "default"), Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: limits}},
			}}
		}))
		if err != nil || result.Err != nil {
			t.Fatal(err, result.Err)
		}
		l.register(tick("@every 10s"))
		defer l.lead()()
		sleepTo(t, "2000-01-01T00:00:45Z")
		l.wantRuns("tick", "20000101-000010, 20000101-000020")

		l.end("tick.20000101-000010") // a finished run does not count
		sleepTo(t, "2000-01-01T00:01:05Z")
		l.wantRuns("tick", "20000101-000010, 20000101-000020, 20000101-000050")
	})
}
