package exec

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers"
)

func TestResolveTranslatesTaskDirectories(t *testing.T) {
	config, err := structpb.NewStruct(map[string]any{
		"command":  "/data/a/web/run",
		"args":     []any{"--key=/run/a/web/key", "cat /data/a/shared/x /data/a/web/y", "/etc/hosts"},
		"work_dir": "/data/a/web/site",
	})
	if err != nil {
		t.Fatal(err)
	}
	spec, err := New(Config{}).resolve(&drivers.Task{Config: config, Dirs: drivers.Dirs{
		Task: "/data/a/web", Shared: "/data/a/shared", Secrets: "/run/a/web", Logs: "/data/a/logs", State: "/state/a",
	}})
	if err != nil {
		t.Fatal(err)
	}
	got := append([]string{spec.Command, spec.WorkDir}, spec.Args...)
	want := []string{
		localDir + "/run", localDir + "/site",
		"--key=" + secretsDir + "/key", "cat " + sharedDir + "/x " + localDir + "/y", "/etc/hosts",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
