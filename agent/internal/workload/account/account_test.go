package account

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func setUp(t *testing.T, job *berthv1.Job, g *berthv1.Group, poolShares ...string) (hook.Result, error) {
	h := Hook{Program: Program(nil, ""), PoolShares: func() []string { return poolShares }}
	return h.Setup(t.Context(), &hook.Task{Alloc: hook.Alloc{Job: job, Group: g, StateDir: t.TempDir()}, Spec: g.GetTasks()[0]})
}

func TestSharingNodeRefusesContainersWithoutUserNamespace(t *testing.T) {
	g := &berthv1.Group{Tasks: []*berthv1.Task{{Driver: "container"}}}
	if _, err := setUp(t, &berthv1.Job{}, g); err != nil {
		t.Errorf("another pool: %v", err)
	}
	if _, err := setUp(t, &berthv1.Job{}, g, "/home"); !problem.Is(err, problem.Invalid) {
		t.Errorf("without a user namespace: %v", err)
	}
	g.UserNamespace = true
	if _, err := setUp(t, &berthv1.Job{}, g, "/home"); err != nil {
		t.Errorf("with one: %v", err)
	}
}

func TestJobWaitsForAMissingDirectory(t *testing.T) {
	home := t.TempDir()
	job := &berthv1.Job{RunAsSubmitter: true, UnixUser: &berthv1.UnixUser{Name: "alice", Uid: 4001, Gid: 4001, SharedDirectories: []string{home, home + "-lost"}}}
	g := &berthv1.Group{Tasks: []*berthv1.Task{{Driver: "exec"}}}
	if _, err := setUp(t, job, g, home, home+"-lost"); !hook.IsWaiting(err) {
		t.Errorf("while the pool shares it: %v", err)
	}
	if r, err := setUp(t, job, g, home); err != nil || r.Mounts[len(r.Mounts)-1].Source != home {
		t.Errorf("after its removal from the pool: %v, %v", r.Mounts, err)
	}
}

func TestProgramIsCopied(t *testing.T) {
	file := filepath.Join(t.TempDir(), "shim")
	shim := func() string { return "/bin/true" }
	if got, err := Program(shim, file)(); got != file || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
	own, _ := os.Executable()
	if got, err := Program(shim, file+"/impossible")(); got != own || err != nil {
		t.Errorf("without a copy: got %s, %v", got, err)
	}
}
