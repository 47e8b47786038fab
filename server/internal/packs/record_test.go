package packs

import (
	"crypto/rand"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestHistoryKeepsTheLastDeployedRevision(t *testing.T) {
	s := &session{record: &berthv1.InstalledPack{}}
	s.addRevision(&berthv1.PackRevision{Number: 1, Result: stateDeployed})
	for n := range uint32(2 * maxHistory) {
		s.addRevision(&berthv1.PackRevision{Number: n + 2})
	}
	history := s.record.GetHistory()
	if len(history) != maxHistory || lastDeployed(history).GetNumber() != 1 || history[1].GetResult() != stateInterrupted {
		t.Errorf("got %v", history)
	}
}

func TestArchivesFitInResources(t *testing.T) {
	content := func(size int) *berthv1.PackContent {
		data := make([]byte, size)
		rand.Read(data)
		return &berthv1.PackContent{Files: []*berthv1.PackFile{{Name: "files/random", Data: data}}}
	}
	parts, err := split(content(100 << 10))
	if err != nil || len(parts) != 4 || proto.Size(resource.Encode(parts[0])) > 48<<10 {
		t.Errorf("got %d parts, %v", len(parts), err)
	}
	if _, err := split(content(maxParts * partSize)); err == nil {
		t.Error("oversized content was accepted")
	}
}
