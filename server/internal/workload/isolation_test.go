package workload

import (
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCheckIsolation(t *testing.T) {
	container := func(name, pidMode, user string) *berthv1.Task {
		config := &structpb.Struct{Fields: map[string]*structpb.Value{"pid_mode": structpb.NewStringValue(pidMode)}}
		return &berthv1.Task{Name: name, Driver: "container", User: user, Config: config}
	}
	exec := &berthv1.Task{Name: "e", Driver: "exec", User: "100000"}
	for name, c := range map[string]struct {
		userNamespace bool
		tasks         []*berthv1.Task
		field         string
	}{
		"shares only with exec":    {false, []*berthv1.Task{exec, container("a", "group", ""), container("b", "private", "")}, "config.pid_mode"},
		"containers share":         {false, []*berthv1.Task{exec, container("a", "group", ""), container("b", "group", "")}, ""},
		"alone":                    {false, []*berthv1.Task{container("a", "group", "")}, ""},
		"large user":               {true, []*berthv1.Task{container("a", "", "65536")}, "user"},
		"large group":              {true, []*berthv1.Task{container("a", "", "app:65536")}, "user"},
		"largest IDs":              {true, []*berthv1.Task{exec, container("a", "", "65535:65535")}, ""},
		"without a user namespace": {false, []*berthv1.Task{container("a", "", "65536")}, ""},
	} {
		err := checkIsolation(nil, &berthv1.Job{Groups: []*berthv1.Group{{Name: "g", UserNamespace: c.userNamespace, Tasks: c.tasks}}})
		if (err == nil) != (c.field == "") || err != nil && problem.From(err).Field != "job.groups[g].tasks[a]."+c.field {
			t.Errorf("%s: got %v, want an error about %q", name, err, c.field)
		}
	}
}
