package keyring

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
)

func TestSlurmSecretsSurviveRotation(t *testing.T) {
	f := newFixture(t, "secret")
	plain := &berthv1.SlurmSecrets{Script: []byte("planted script"), Environment: []string{"TOKEN=planted"}, Key: []byte("planted key")}
	job := &berthv1.Job{Namespace: "default", Name: "slurm-1", Version: 1, Slurm: &berthv1.SlurmJob{Id: 1, Secrets: plain}}
	var err error
	job.Slurm.Secrets, err = f.SealSlurmSecrets(t.Context(), job.GetSlurm())
	f.must(err)
	f.must(controllers.Commit(t.Context(), f.cfg.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: job}}
	}))
	f.must(f.Rotate(t.Context(), true))
	view := f.store.View()
	var snapshot bytes.Buffer
	if f.must(view.Write(&snapshot)); bytes.Contains(snapshot.Bytes(), []byte("planted")) || bytes.Contains(f.log, []byte("planted")) {
		t.Error("the snapshot or the log has a secret")
	}
	opened, err := f.DecryptJob(view, view.Job("default", "slurm-1"))
	if f.must(err); !proto.Equal(opened.GetSlurm().GetSecrets(), plain) {
		t.Errorf("got %v", opened)
	}
	job.Slurm.Id = 2
	if _, err := f.DecryptJob(view, job); err == nil {
		t.Error("one job's secrets opened as another's")
	}
}
