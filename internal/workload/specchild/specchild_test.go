package specchild

import (
	"context"
	"errors"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCancellationReleasesSlot(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	parser := Parser[*berthv1.ParseJobRequest, *berthv1.Job]{Name: "never-started"}
	for range 20 {
		if _, err := parser.Call(ctx, &berthv1.ParseJobRequest{}); !errors.Is(err, context.Canceled) || len(slots) != 0 {
			t.Fatalf("%v, %d slots in use", err, len(slots))
		}
	}
}

func TestMissingProgramIsNamed(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	if _, err := Compose.Call(t.Context(), &berthv1.ParseJobRequest{}); err == nil || !strings.Contains(err.Error(), "/berth-tools is missing") {
		t.Errorf("got %v", err)
	}
}
