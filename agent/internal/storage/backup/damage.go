package backup

import (
	"context"
	"errors"
	"fmt"

	"github.com/berthd/berth/problem"
)

// mayBeDamage reports whether restic has failed for a reason that it did not classify.
func mayBeDamage(err error) bool {
	var f failure
	return errors.As(err, &f) && f.code == 1
}

// Check reads all data in the repository that receives new backups. If that is damaged, Check creates its
// successor, and returns an error in the field "repository".
func (r *Repository) Check(ctx context.Context) error {
	repository, err := r.latest(ctx)
	if err != nil {
		return err
	}
	// The exclusive lock of a check would delay all backups. Without it, a concurrent deletion looks like damage.
	check := command{repository: repository, args: []string{"check", "--quiet", "--read-data", "--no-lock"}, uncached: true}
	if err := r.run(ctx, check); !mayBeDamage(err) {
		return err
	}
	check.args = check.args[:len(check.args)-1]
	return r.confirmDamage(ctx, check, "config")
}

// diagnoseRead returns the error of a failed read of a snapshot, and creates a successor if damage caused it.
func (r *Repository) diagnoseRead(ctx context.Context, repository, id string, err error) error {
	if !mayBeDamage(err) {
		return err
	}
	confirmed := r.confirmDamage(ctx, command{repository: repository, args: []string{"dump", id, "/"}, uncached: true}, "snapshot", id)
	if confirmed != nil && problem.From(confirmed).Field == "repository" {
		return confirmed
	}
	return err
}

// confirmDamage repeats a read that has failed. Restic reports damage and an outage alike, so the repository
// counts as damaged only if the read fails again while another object is readable.
func (r *Repository) confirmDamage(ctx context.Context, read command, object ...string) error {
	cause := r.runLocked(ctx, lockWait, read)
	if !mayBeDamage(cause) {
		return cause
	}
	if err := r.run(ctx, command{repository: read.repository, args: append([]string{"cat", "--no-lock"}, object...), uncached: true}); err != nil {
		return err
	}
	if err := r.replace(ctx, read.repository); err != nil {
		return fmt.Errorf("the repository %s is damaged, and creating its successor failed: %w", r.location(read.repository), err)
	}
	return problem.New(problem.Unavailable, "repository", "the repository %s is damaged: %s", r.location(read.repository), problem.From(cause).Reason).
		WithRemedy("create new backups, which go to a new repository; other backups in this one may still be intact")
}

// replace creates the successor of a repository, unless it has one.
func (r *Repository) replace(ctx context.Context, repository string) error {
	if latest, err := r.latest(ctx); err != nil || latest != repository {
		return err
	}
	_, position := parseName(repository)
	err := r.initialize(ctx, fmt.Sprintf("%s.%d", r.namespace, position+1))
	if latest, _ := r.latest(ctx); latest != "" && latest != repository { // another node may have been faster
		return nil
	}
	return err
}
