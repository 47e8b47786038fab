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

func TestSlurmOptionsOfAgentsNeedANewAgent(t *testing.T) {
	for _, c := range []struct {
		options *berthv1.SlurmOptions
		feature string
		want    uint32
	}{
		{&berthv1.SlurmOptions{}, "", Level},
		{&berthv1.SlurmOptions{Hold: true, Switches: 1}, "", Level},
		{&berthv1.SlurmOptions{ContainerMounts: []string{"/home:/home:ro"}}, "", SlurmLevel},
		{&berthv1.SlurmOptions{LoginEnvironment: true}, "", SlurmLevel},
		{&berthv1.SlurmOptions{}, "salloc", SlurmLevel},
	} {
		job := &berthv1.Job{
			RunAsSubmitter: true, Held: c.options.GetHold(), Slurm: &berthv1.SlurmJob{Options: c.options}, Meta: map[string]string{SlurmFeatureKey: c.feature},
		}
		if got := GroupRequirement(job, &berthv1.Group{}); got.Level != c.want {
			t.Errorf("%v: got %v, want level %d", job, got, c.want)
		}
	}
}
