package qemu

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Describe implements drivers.Migrator.
func (d *Driver) Describe(ctx context.Context, id string) ([]byte, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	if err := t.hasEnded(); err != nil {
		return nil, err
	}
	r, err := t.mayMove()
	if err != nil {
		return nil, err
	}
	mon, err := t.monitor(ctx)
	if err != nil {
		return nil, err
	}
	about := description{Machine: r.Machine, Host: hostCPU(r.Machine), Paused: r.Paused, Why: r.Why, Task: t.id}
	if about.MissingFeatures, err = missingFeatures(ctx, mon); err != nil {
		return nil, asProblem(ctx, err)
	}
	t.watch.mu.Lock()
	about.Ready = t.watch.now.Ready
	t.watch.mu.Unlock()
	first, err := originOf(t.spec)
	if err != nil {
		return nil, err
	}
	about.Origin = origin{ID: first.ID, Disks: map[string]int64{}}
	disks, err := travellingOf(t.now)
	if err != nil {
		return nil, err
	}
	var nodes []struct {
		Name  string `json:"node-name"`
		Image struct {
			Size int64 `json:"virtual-size"`
		} `json:"image"`
	}
	if err := mon.Run(ctx, "query-named-block-nodes", map[string]bool{"flat": true}, &nodes); err != nil {
		return nil, asProblem(ctx, err)
	}
	for _, n := range nodes {
		if i := slices.IndexFunc(disks, func(d travelling) bool { return d.image == n.Name }); i >= 0 && disks[i].name != "" {
			about.Origin.Disks[disks[i].name] = n.Image.Size
		}
	}
	return json.Marshal(&about)
}

// Send implements drivers.Migrator. On success it keeps the operation lock, so that nothing
// changes the VM until Remove or Recover (resumeAfterSend).
func (d *Driver) Send(ctx context.Context, id string, to []byte, told func(drivers.MoveProgress)) error {
	t, err := d.task(id)
	if err != nil {
		return err
	}
	o := &offer{}
	if err := readJSON(to, "offer", o); err != nil {
		return err
	}
	unlock, err := t.lockDisks()
	if err != nil {
		return err
	}
	defer unlock()
	release, err := t.take(ctx)
	if err != nil {
		return err
	}
	if err := t.send(ctx, o, told); err != nil {
		release()
		t.look()
		return asProblem(ctx, err)
	}
	t.sent.Store(true)
	return nil
}

func (t *task) send(ctx context.Context, o *offer, told func(drivers.MoveProgress)) error {
	if err := t.hasEnded(); err != nil {
		return err
	}
	r, err := t.mayMove()
	if err != nil {
		return err
	}
	if sumOfMachine(r.Machine) != o.Machine {
		return problem.New(problem.Unavailable, "", "the VM changed while its migration was being prepared")
	}
	mon, err := t.monitor(ctx)
	if err != nil {
		return err
	}
	disks, err := travellingOf(t.now)
	if err != nil {
		return err
	}
	if _, err := t.update(func(r *record) { r.Phase = sending }); err != nil {
		return err
	}
	s := &sender{t: t, mon: mon, to: o, disks: disks, limits: r.Config.GetMigration(), told: told}
	for _, step := range []func(context.Context) error{s.copyDisks, s.copyMemory, s.finish} {
		if err = step(ctx); err != nil {
			t.stay(mon)
			return err
		}
	}
	return nil
}

// Sender copies a running VM to the destination.
type sender struct {
	t     *task
	mon   *qmp.Monitor
	to    *offer
	disks []travelling
	// Limits are the migration settings of the current config.
	limits *berthv1.QemuMigration
	told   func(drivers.MoveProgress)
	now    drivers.MoveProgress
	// diskBytes is the total size of the disks.
	diskBytes uint64
}

func (s *sender) tell(phase string, total, sent uint64) {
	s.now.Phase, s.now.TotalBytes, s.now.SentBytes = phase, total, sent
	s.told(s.now)
}

// copyDisks starts mirroring the disks and returns when the mirrors are synchronized. Later writes
// go to both sides.
func (s *sender) copyDisks(ctx context.Context) error {
	if err := useKey(ctx, s.mon, s.t.spec, s.to.Key, "client"); err != nil {
		return err
	}
	for _, d := range s.disks {
		server := s.to.server(s.to.Disks)
		err := s.mon.Run(ctx, "blockdev-add", map[string]any{
			"driver": "nbd", "node-name": moveID + "-" + d.image, "server": server, "export": d.image, "tls-creds": moveID,
		}, nil)
		if err != nil {
			return err
		}
		err = s.mon.Run(ctx, "blockdev-mirror", map[string]any{
			"job-id": moveID + "-" + d.image, "device": d.node, "target": moveID + "-" + d.image, "sync": "full",
			"speed": s.limits.GetBandwidthMib() << 20, "copy-mode": "write-blocking", "auto-dismiss": false,
		}, nil)
		if err != nil {
			return err
		}
	}
	return until(ctx, 200*time.Millisecond, func() (bool, error) {
		jobs, err := moveJobs(ctx, s.mon)
		if err != nil {
			return false, err
		}
		ready, total, sent := 0, uint64(0), uint64(0)
		for _, j := range jobs {
			if j.Status == "concluded" {
				return false, problem.New(problem.Unavailable, "", "copying a disk failed: %s", j.Error)
			}
			if j.Status == "ready" {
				ready++
			}
			total, sent = total+j.Total, sent+j.Current
		}
		s.diskBytes = total
		s.tell("disks", total, sent)
		return ready == len(s.disks), nil
	})
}

// copyMemory returns when QEMU has paused the VM for the switchover.
func (s *sender) copyMemory(ctx context.Context) error {
	parameters := map[string]any{"downtime-limit": s.limits.GetMaxDowntime().AsDuration().Milliseconds(), "max-bandwidth": int64(1 << 40)}
	if n := s.limits.GetBandwidthMib(); n > 0 {
		parameters["max-bandwidth"], parameters["max-postcopy-bandwidth"] = n<<20, n<<20
	}
	// The return path lets the destination confirm that it has loaded the state.
	capabilities := []string{"pause-before-switchover", "return-path", copying(s.to.PostCopy)}
	if !s.to.PostCopy {
		capabilities = append(capabilities, "auto-converge")
	}
	if err := prepareMove(ctx, s.mon, parameters, capabilities...); err != nil {
		return err
	}
	if err := s.mon.Run(ctx, "migrate", map[string]string{"uri": "tcp:" + net.JoinHostPort(s.to.Host, s.to.Memory)}, nil); err != nil {
		return err
	}
	endless := false
	return until(ctx, 10*time.Millisecond, func() (bool, error) {
		m, err := askMigration(ctx, s.mon)
		if err == nil && s.to.PostCopy && !endless && m.RAM.Passes > passes {
			endless = true
			err = s.mon.Run(ctx, "migrate-start-postcopy", nil, nil)
		}
		if err != nil {
			return false, err
		}
		if m.RAM.Total > 0 {
			s.tell("memory", s.diskBytes+m.RAM.Total, s.diskBytes+m.RAM.Total-min(m.RAM.Total, m.RAM.Remaining))
		}
		return m.Status == "pre-switchover", m.over()
	})
}

// finish closes the disk mirrors and sends the remaining state. Afterwards both sides hold the
// same VM, paused.
func (s *sender) finish(ctx context.Context) error {
	s.now.StillSince = time.Now()
	s.tell("switching", s.now.TotalBytes, s.now.SentBytes)
	if err := endCopies(ctx, s.mon, false); err != nil {
		return err
	}
	if err := s.mon.Run(ctx, "migrate-continue", map[string]string{"state": "pre-switchover"}, nil); err != nil {
		return err
	}
	err := until(ctx, 2*time.Millisecond, func() (bool, error) {
		m, err := askMigration(ctx, s.mon)
		if err != nil {
			return false, err
		}
		if m.Status == "completed" {
			s.now.StillSince = time.Now().Add(-time.Duration(m.Downtime) * time.Millisecond)
			s.tell("switching", s.diskBytes+m.RAM.Total, s.diskBytes+m.RAM.Total)
		}
		return m.Status == "completed" || m.incomplete() && m.RAM.After > 0, m.over()
	})
	return err
}

// Job is an entry of the query-jobs response.
type copyJob struct {
	ID      string `json:"id"`
	Status  string `json:"status"`
	Error   string `json:"error"`
	Current uint64 `json:"current-progress"`
	Total   uint64 `json:"total-progress"`
}

func moveJobs(ctx context.Context, mon *qmp.Monitor) ([]copyJob, error) {
	var jobs []copyJob
	err := mon.Run(ctx, "query-jobs", nil, &jobs)
	return slices.DeleteFunc(jobs, func(j copyJob) bool { return !strings.HasPrefix(j.ID, moveID) }), err
}

// StopMirrors stops the disk mirrors and disconnects them. Without force it waits until the copies
// are complete.
func endCopies(ctx context.Context, mon *qmp.Monitor, force bool) error {
	asked := map[string]bool{}
	err := until(ctx, 20*time.Millisecond, func() (bool, error) {
		jobs, err := moveJobs(ctx, mon)
		for _, j := range jobs {
			switch {
			case err != nil:
			case j.Status == "concluded":
				err = mon.Run(ctx, "job-dismiss", map[string]string{"id": j.ID}, nil)
				if j.Error != "" && !force {
					err = problem.New(problem.Unavailable, "", "copying a disk failed: %s", j.Error)
				}
			case !asked[j.ID]:
				asked[j.ID] = true
				err = mon.Run(ctx, "block-job-cancel", map[string]any{"device": j.ID, "force": force}, nil)
				if force {
					err = nil // the job may already be finishing
				}
			}
		}
		return len(jobs) == 0, err
	})
	if err != nil {
		return err
	}
	nodes, err := blockNodes(ctx, mon)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		if strings.HasPrefix(n.Name, moveID) {
			if err := mon.Run(ctx, "blockdev-del", map[string]string{"node-name": n.Name}, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// abortMigration cancels any migration in progress and resumes the VM on the source. It is
// idempotent. The caller holds the operation lock.
func (t *task) stay(mon *qmp.Monitor) {
	ctx, cancel := context.WithTimeout(context.Background(), patience+t.config.GetMigration().GetPostCopy().AsDuration())
	defer cancel()
	err := until(ctx, 20*time.Millisecond, func() (bool, error) {
		m, err := askMigration(ctx, mon)
		if err != nil {
			return false, err
		}
		switch m.Status {
		case "", "none", "completed", "failed", "cancelled":
			return true, nil
		case "postcopy-active":
			return false, nil // QEMU cannot resume the source until it has sent all memory
		case "postcopy-paused":
			t.end(lostMemory("the destination node failed"))
			return false, t.dir.kill(ctx, t.group)
		}
		return false, mon.Run(ctx, "migrate_cancel", nil, nil)
	})
	if err == nil {
		err = endCopies(ctx, mon, true)
	}
	err = errors.Join(err, endMove(ctx, mon, t.spec))
	var r *record
	if err == nil {
		r, err = t.settle()
	}
	if err == nil && !r.Paused {
		err = goOnFrom(ctx, mon, "paused", "postmigrate", "finish-migrate")
	}
	if err != nil {
		// The supervisor checks the VM again and retries the remaining steps.
		t.d.log.Error("cannot resume the VM after an aborted migration", "task", t.id, "error", err)
	}
}

// abortInterruptedMigration aborts a migration that an agent crash interrupted.
func (t *task) stayAfterDeath(ctx context.Context, mon *qmp.Monitor) {
	r, err := t.dir.record()
	if err != nil || r == nil || r.Phase != sending {
		return
	}
	release, err := t.take(ctx)
	if err != nil {
		return
	}
	defer release()
	t.stay(mon)
}

// resumeAfterSend resumes a VM that Send has paused, and releases the operation lock.
func (t *task) goOn(ctx context.Context) error {
	if !t.sent.CompareAndSwap(true, false) {
		return nil
	}
	defer t.look()
	defer func() { <-t.turn }()
	mon, err := t.monitor(ctx)
	if err != nil {
		return err
	}
	t.stay(mon)
	return nil
}
