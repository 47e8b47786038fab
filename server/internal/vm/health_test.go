package vm

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
)

func TestImportHealth(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		connected     bool
		idle, leading time.Duration
		want          string
	}{
		{false, time.Minute, 9 * time.Hour, ""},
		{false, time.Hour, 9 * time.Hour, "abandoned"},
		{false, time.Hour, time.Minute, ""}, // a new leader has not seen the client yet
		{true, time.Hour, 9 * time.Hour, ""},
		{true, 3 * time.Hour, 9 * time.Hour, "stalled"},
	} {
		var p feature.Problem
		judgeImport(&feature.Report{Now: now, Leading: c.leading}, &berthv1.VMImportProgress{Connected: c.connected, UpdateTime: timestamppb.New(now.Add(-c.idle))}, &p)
		if p.Settling != (c.want == "") || !strings.Contains(p.Summary, c.want) {
			t.Errorf("%+v: got %+v", c, p)
		}
	}
}
