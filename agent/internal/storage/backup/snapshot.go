package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/problem"
)

// pruneWait is how long the deletion of old backups waits for backups in progress. After that, it
// is left to the next backup.
const pruneWait = 20 * time.Second

// Labels describe a snapshot. They are stored as restic tags.
type Labels map[string]string

func (l Labels) tags() string {
	var tags []string
	for _, key := range slices.Sorted(maps.Keys(l)) {
		tags = append(tags, key+"="+url.QueryEscape(l[key]))
	}
	return strings.Join(tags, ",")
}

// Snapshot is a restic snapshot.
type Snapshot struct {
	ID     string
	Time   time.Time
	Labels Labels
}

// Snapshots returns the snapshots that have the labels, oldest first. A repository that does not
// exist has none.
func (r *Repository) Snapshots(ctx context.Context, labels Labels) ([]Snapshot, error) {
	all, err := r.snapshots(ctx, labels)
	if problem.Is(err, problem.NotFound) {
		return nil, nil
	}
	return all, err
}

func (r *Repository) snapshots(ctx context.Context, labels Labels) ([]Snapshot, error) {
	var out bytes.Buffer
	if err := r.run(ctx, command{args: []string{"snapshots", "--json", "--no-lock", "--tag", labels.tags()}, stdout: &out}); err != nil {
		return nil, err
	}
	var listed []struct {
		ID   string
		Time time.Time
		Tags []string
	}
	if err := json.Unmarshal(out.Bytes(), &listed); err != nil {
		return nil, fmt.Errorf("reading restic's list of snapshots: %w", err)
	}
	var all []Snapshot
	for _, l := range listed {
		s := Snapshot{ID: l.ID, Time: l.Time, Labels: Labels{}}
		for _, tag := range l.Tags {
			key, value, _ := strings.Cut(tag, "=")
			s.Labels[key], _ = url.QueryUnescape(value) // an operator's own tags do not matter
		}
		all = append(all, s)
	}
	slices.SortStableFunc(all, func(a, b Snapshot) int { return a.Time.Compare(b.Time) })
	return all, nil
}

// save runs restic backup. It returns the snapshot's ID, which may be abbreviated, and the bytes
// that were new to the repository, before compression.
func (r *Repository) save(ctx context.Context, labels Labels, c command) (id string, added uint64, err error) {
	var out tail
	c.args, c.stdout = append([]string{"backup", "--json", "--quiet", "--tag", labels.tags()}, c.args...), &out
	if err := r.runLocked(ctx, lockWait, c); err != nil {
		return "", 0, err
	}
	var summary struct {
		ID    string `json:"snapshot_id"`
		Added uint64 `json:"data_added"`
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &summary); err != nil || summary.ID == "" {
		return "", 0, fmt.Errorf("restic reported no snapshot: %q", lines[len(lines)-1])
	}
	return summary.ID, summary.Added, nil
}

// SaveDir backs up the content of a directory that is not empty. Files that have not changed since
// the snapshot parent, if that is not empty, are not read again.
func (r *Repository) SaveDir(ctx context.Context, labels Labels, dir, parent string) (id string, added uint64, err error) {
	args := []string{"--force", "."}
	if parent != "" {
		args = []string{"--parent", parent, "."}
	}
	return r.save(ctx, labels, command{args: args, dir: dir})
}

// Dump writes a file of a snapshot to w. The file "/" is a tar archive of the whole snapshot. Restic
// checks every block against its hash.
func (r *Repository) Dump(ctx context.Context, id, file string, w io.Writer) error {
	out := &trackedWriter{Writer: w}
	err := r.runLocked(ctx, lockWait, command{args: []string{"dump", id, file}, stdout: out, uncached: true})
	if out.err != nil {
		return out.err
	}
	return err
}

// Forget deletes snapshots and the data that only they use. It reports false if the repository is
// busy, so that nothing was deleted.
func (r *Repository) Forget(ctx context.Context, ids ...string) (bool, error) {
	if len(ids) == 0 {
		return true, nil
	}
	err := r.runLocked(ctx, pruneWait, command{args: append([]string{"forget", "--quiet", "--prune"}, ids...)})
	if errors.Is(err, errLocked) {
		return false, nil
	}
	return err == nil, err
}
