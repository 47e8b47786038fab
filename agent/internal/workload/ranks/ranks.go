// Package ranks is the hook that tells the tasks of a gang member its rank and where the other
// members are, in environment variables and a hostfile, and connects members on bridges. It gets the gang's roster from the servers
// before the first task starts, and stores it, so that a restart does not depend on them. The
// runner calls it.
package ranks

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/taskfile"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	hostfileName = "hostfile"
	rosterName   = "roster"
	slowAfter    = 5 * time.Second // delay before a task event reports the wait for the roster
)

// Hook describes gangs to their members.
type Hook struct {
	hook.SetupOnly
	Catalog *discovery.Catalog
	Log     *slog.Logger
	// InNamespace runs a function in the network namespace at a path.
	InNamespace func(path string, f func() error) error
}

// Name implements hook.Hook.
func (Hook) Name() string { return "gang" }

// Setup writes the hostfiles and returns the gang's variables.
func (h Hook) Setup(ctx context.Context, t *hook.Task) (hook.Result, error) {
	if t.Assigned.GetAttempt() == 0 {
		return hook.Result{}, nil
	}
	roster, err := h.Roster(ctx, t)
	if err != nil {
		return hook.Result{}, hook.Transient(err)
	}
	leader := roster.GetMembers()[0]
	env := map[string]string{
		"BERTH_RANK": decimal(roster.GetRank()), "BERTH_WORLD_SIZE": decimal(roster.GetSize()),
		"BERTH_ATTEMPT": decimal(t.Assigned.GetAttempt()), "BERTH_LEADER_ADDR": leader.GetAddress(),
	}
	if leader.GetPort() != 0 {
		env["BERTH_RENDEZVOUS_PORT"] = decimal(leader.GetPort())
	}
	if complete(roster) {
		var hosts strings.Builder
		for _, m := range roster.GetMembers() {
			hosts.WriteString(m.GetAddress() + "\n")
		}
		if env["BERTH_HOSTFILE"], err = write(t, hostfileName, hosts.String()); err != nil {
			return hook.Result{}, err
		}
	} else {
		t.Event("gang", fmt.Sprintf("no hostfile is written for a gang of %d members", roster.GetSize()))
	}
	preset, err := presetEnv(t, roster)
	for name, value := range preset {
		if _, set := t.Spec.GetEnv()[name]; !set {
			env[name] = value
		}
	}
	if err != nil {
		return hook.Result{Env: env}, err
	}
	h.followMembers(t) // a gang of an earlier release gets its tunnel when its last member is replaced
	// The names on a tenant network would become stale if members were replaced one by one.
	onNetwork := t.Group.NetworkMode() == berthv1.NetworkTenant && t.Resolved.Network.Namespace != "" && complete(roster) && t.Job.RestartsTogether(t.Group)
	if !tunneled(roster) && !onNetwork {
		return hook.Result{Env: env}, nil
	}
	hosts, err := nameMembers(t, roster)
	if onNetwork {
		return hook.Result{Env: env, Mounts: []drivers.Mount{hosts}}, err
	}
	return hook.Result{Env: env, DefaultEnv: tunnelEnv, Mounts: []drivers.Mount{hosts}}, errors.Join(err, h.tunnelOf(t).connect(roster))
}

// Recover resumes following the gang's members.
func (h Hook) Recover(_ context.Context, t *hook.Task) error {
	h.followMembers(t)
	return nil
}

// Roster returns the stored roster, or else waits for the servers to send it. The members of a
// gang that does not restart together can move, so its roster is refreshed if the servers respond
// in time.
func (h Hook) Roster(ctx context.Context, t *hook.Task) (*berthv1.GangRoster, error) {
	stored := &berthv1.GangRoster{}
	data, _ := os.ReadFile(filepath.Join(t.StateDir, rosterName))
	known := proto.Unmarshal(data, stored) == nil && len(stored.GetMembers()) > 0
	if known && t.Job.RestartsTogether(t.Group) {
		return stored, nil
	}
	s, topic, slow := h.Catalog.Subscribe(), berthv1.GangTopic(t.ID), time.After(slowAfter)
	defer s.Close()
	s.Want([]*berthv1.Topic{topic})
	for {
		if roster := s.Get(topic).GetGang(); len(roster.GetMembers()) > 0 {
			return roster, store(t.StateDir, roster)
		}
		select {
		case <-s.C:
		case <-slow:
			if known {
				return stored, nil
			}
			t.Event("waiting", "waiting for the addresses of the gang's members from the servers")
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func store(dir string, roster *berthv1.GangRoster) error {
	data, err := proto.Marshal(roster)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return taskfile.Write(dir, rosterName, data, 0o600, "")
}

// complete reports whether a roster lists every member.
func complete(r *berthv1.GangRoster) bool { return len(r.GetMembers()) == int(r.GetSize()) }

// write writes a file to the task's directory and returns its path.
func write(t *hook.Task, name, text string) (string, error) {
	dir := t.Resolved.Dirs.Task
	return filepath.Join(dir, name), hook.Transient(taskfile.Write(dir, name, []byte(text), 0o644, t.Resolved.User))
}

func decimal(n uint32) string { return strconv.FormatUint(uint64(n), 10) }
