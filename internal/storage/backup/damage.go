package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
)

// mayBeDamage reports whether restic has failed for an unknown reason. Restic 0.14 exits with 2 if a dump
// fails, but so does a crash.
func mayBeDamage(err error) bool {
	var f failure
	return errors.As(err, &f) && (f.code == 1 || f.code == 2) && !strings.Contains(f.stderr, "goroutine ")
}

// Check reads all data in the repository that receives new backups. If that is damaged, Check creates its
// successor, and returns an error in the field "repository".
func (r *Repository) Check(ctx context.Context) error {
	repository, err := r.latest(ctx)
	if err != nil {
		return err
	}
	if err := r.check(ctx, repository, "--read-data"); err != nil {
		return err
	}
	all, err := r.snapshotsIn(ctx, repository, nil)
	if s, broken := brokenChain(all); broken {
		return r.replace(ctx, repository, fmt.Sprintf("backup %s builds on a backup that is missing", s.backup().GetId()))
	}
	return err
}

func (r *Repository) check(ctx context.Context, repository string, options ...string) error {
	// The exclusive lock of a check would delay all backups. Without it, a concurrent deletion looks like damage.
	locked := command{repository: repository, args: append([]string{"check", "--quiet"}, options...), uncached: true}
	unlocked := locked
	unlocked.args = append(slices.Clone(locked.args), "--no-lock")
	if err := r.run(ctx, unlocked); !mayBeDamage(err) {
		return err
	}
	return r.confirmDamage(ctx, locked, "config")
}

// brokenChain returns the newest backup of a disk if a part of its chain is missing, which restic cannot
// notice. It ignores older backups, because retention may be deleting their chains.
func brokenChain(all []Snapshot) (_ Snapshot, broken bool) {
	index, newest := linksOf(all), map[string]Snapshot{}
	for _, s := range all {
		if id := s.Labels[labelID]; !s.Time.Before(newest[id].Time) {
			newest[id] = s
		}
	}
	for _, s := range newest {
		if index.chain(s)[0].Labels[labelParent] != "" {
			return s, true
		}
	}
	return Snapshot{}, false
}

// diagnoseWrite returns the error of a failed backup, and creates a successor if damaged metadata caused it.
func (r *Repository) diagnoseWrite(ctx context.Context, repository string, err error) error {
	if !mayBeDamage(err) {
		return err
	}
	return damageOr(r.check(ctx, repository), err)
}

// damageOr returns diagnosis if that reports damage, and otherwise err.
func damageOr(diagnosis, err error) error {
	if diagnosis != nil && problem.From(diagnosis).Field == "repository" {
		return diagnosis
	}
	return err
}

// diagnoseRead returns the error of a failed read of a snapshot, and creates a successor if damage caused it.
func (r *Repository) diagnoseRead(ctx context.Context, repository, id string, err error) error {
	if !mayBeDamage(err) {
		return err
	}
	return damageOr(r.confirmDamage(ctx, command{repository: repository, args: []string{"dump", id, "/"}, uncached: true}, "snapshot", id), err)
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
	return r.replace(ctx, read.repository, problem.From(cause).Reason)
}

// replace creates the successor of a damaged repository unless it has one, and returns an error about the damage.
func (r *Repository) replace(ctx context.Context, repository, damage string) error {
	latest, err := r.latest(ctx)
	if err == nil && latest == repository {
		_, position := parseName(repository)
		err = r.initialize(ctx, fmt.Sprintf("%s.%d", r.namespace, position+1))
		if latest, _ = r.latest(ctx); latest != "" && latest != repository { // another node may have been faster
			err = nil
		}
	}
	if err != nil {
		return problem.New(problem.Unavailable, "target", "the repository %s is damaged, and creating its successor failed: %w", r.location(repository), err)
	}
	return problem.New(problem.Unavailable, "repository", "%s is damaged: %s", r.location(repository), damage).
		WithRemedy("create new backups, which go to a new repository; other backups in this one may still be intact")
}
