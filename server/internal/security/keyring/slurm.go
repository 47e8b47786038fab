package keyring

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// slurmLabel returns the label of a Slurm job's secrets. It is part of the stored format.
func slurmLabel(job *berthv1.SlurmJob) string {
	return fmt.Sprint("slurm job ", job.GetId()+uint64(job.GetElement()))
}

// SealSlurmSecrets returns the stored form of a job's secrets, which is plain text until the cluster is secured. They
// are never encrypted again: their key is kept until the job is deleted. It runs on the leader.
func (k *Keyring) SealSlurmSecrets(ctx context.Context, job *berthv1.SlurmJob) (*berthv1.SlurmSecrets, error) {
	if err := k.enable(ctx); err != nil && !errors.Is(err, errWaiting) {
		return nil, err
	}
	ring := k.current()
	if !ring.Encrypts() {
		return job.GetSecrets(), nil
	}
	data, err := proto.Marshal(job.GetSecrets())
	if err != nil {
		return nil, err
	}
	c, err := k.sealBytes(ring, data, slurmLabel(job))
	return &berthv1.SlurmSecrets{Encrypted: c}, err
}

// DecryptJob returns a job whose Slurm secrets are plain text. It does not modify its argument, which may be nil.
func (k *Keyring) DecryptJob(view *state.View, job *berthv1.Job) (*berthv1.Job, error) {
	c, ring := job.GetSlurm().GetSecrets().GetEncrypted(), view.Keyring()
	if c == nil {
		return job, nil
	}
	key, err := k.unwrap(ring, ring.Key(c.GetKeyId()).GetEncryptionKey(), encryptionLabel(c.GetKeyId()))
	if err != nil {
		return nil, err
	}
	data, err := open(key, c.GetData(), slurmLabel(job.GetSlurm()))
	if err != nil {
		return nil, problem.New(problem.Internal, "job", "cannot decrypt the script of job %q: %w", job.GetName(), err)
	}
	job = proto.CloneOf(job)
	return job, proto.Unmarshal(data, job.GetSlurm().GetSecrets())
}
