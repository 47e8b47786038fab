package tenancy

import (
	"regexp"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRetiredNameFitsTheLimit(t *testing.T) {
	if name := Retired(strings.Repeat("a", maxName)); len(name) != maxName || !IsRetired(name) || !regexp.MustCompile("^"+NamePattern+"$").MatchString(name) {
		t.Errorf("got %q", name)
	}
}

func TestSharedStorageOfASuccessorNeedsANewAgent(t *testing.T) {
	config, err := structpb.NewStruct(map[string]any{"disks": []any{map[string]any{"name": "root", "storage": "nfs"}}})
	if err != nil {
		t.Fatal(err)
	}
	shared, local := &berthv1.Group{Tasks: []*berthv1.Task{{Driver: "qemu", Config: config}}}, &berthv1.Group{Tasks: []*berthv1.Task{{Driver: "qemu"}}}
	first, successor := &berthv1.Job{}, &berthv1.Job{NamespaceId: "id"}
	if GroupRequirement(successor, shared).Level != Level || GroupRequirement(first, shared).Level >= Level || GroupRequirement(successor, local).Level >= Level {
		t.Error("only shared storage in a re-created namespace must need the level")
	}
}
