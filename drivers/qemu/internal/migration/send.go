package migration

import (
	"context"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/internal/query"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Sender copies a running VM to the destination.
type Sender struct {
	Monitor *qmp.Monitor
	// Dir is QEMU's working directory, where the key file is written.
	Dir   string
	To    *Offer
	Disks []Disk
	// Limits are the migration settings of the VM's current config.
	Limits     *berthv1.QemuMigration
	OnProgress func(drivers.MoveProgress)

	progress  drivers.MoveProgress
	diskBytes uint64 // total size of the disks
}

// Send returns when the VM is paused and can resume on the destination. After an error the caller
// must cancel the migration and call StopMirrors and Reset.
func (s *Sender) Send(ctx context.Context) error {
	if err := s.copyDisks(ctx); err != nil {
		return err
	}
	if err := s.copyMemory(ctx); err != nil {
		return err
	}
	return s.finish(ctx)
}

func (s *Sender) report(phase string, total, sent uint64) {
	s.progress.Phase, s.progress.TotalBytes, s.progress.SentBytes = phase, total, sent
	s.OnProgress(s.progress)
}

// idleBufferBytes is the mirror buffer of an idle disk. QEMU's default of 16 MiB could exceed the
// VM's memory limit, which has no allowance for detached disks.
const idleBufferBytes = 1 << 20

// copyDisks starts mirroring the disks and returns when the mirrors are synchronized. Later writes
// go to both sides.
func (s *Sender) copyDisks(ctx context.Context) error {
	if err := addKey(ctx, s.Monitor, s.Dir, s.To.Key, "client"); err != nil {
		return err
	}
	for i, d := range s.Disks {
		target := objectID + "-" + strconv.Itoa(i) // a node name has at most 31 characters
		err := s.Monitor.Run(ctx, "blockdev-add", map[string]any{
			"driver": "nbd", "node-name": target, "server": s.To.server(s.To.Disks), "export": d.Export, "tls-creds": objectID,
		}, nil)
		if err != nil {
			return err
		}
		job := map[string]any{
			"job-id": target, "device": d.Node, "target": target, "sync": "full",
			"speed": s.Limits.GetBandwidthMib() << 20, "copy-mode": "write-blocking", "auto-dismiss": false,
		}
		if d.Idle {
			job["buf-size"] = idleBufferBytes
		}
		if err := s.Monitor.Run(ctx, "blockdev-mirror", job, nil); err != nil {
			return err
		}
	}
	return query.Until(ctx, 200*time.Millisecond, func() (bool, error) {
		jobs, err := query.Jobs(ctx, s.Monitor, objectID)
		if err != nil {
			return false, err
		}
		ready, total, sent := 0, uint64(0), uint64(0)
		for _, j := range jobs {
			if j.Concluded() {
				return false, problem.New(problem.Unavailable, "", "copying a disk failed: %s", j.Error)
			}
			if j.Status == "ready" {
				ready++
			}
			total, sent = total+j.Total, sent+j.Current
		}
		s.diskBytes = total
		s.report("disks", total, sent)
		return ready == len(s.Disks), nil
	})
}

// copyMemory returns when QEMU has paused the VM for the switchover.
func (s *Sender) copyMemory(ctx context.Context) error {
	parameters := map[string]any{"downtime-limit": s.Limits.GetMaxDowntime().AsDuration().Milliseconds(), "max-bandwidth": int64(1 << 40)}
	if n := s.Limits.GetBandwidthMib(); n > 0 {
		parameters["max-bandwidth"], parameters["max-postcopy-bandwidth"] = n<<20, n<<20
	}
	// The return path lets the destination confirm that it has loaded the state.
	capabilities := []string{"pause-before-switchover", "return-path", transport(s.To.PostCopy)}
	if !s.To.PostCopy {
		capabilities = append(capabilities, "auto-converge")
	}
	if err := configure(ctx, s.Monitor, parameters, capabilities...); err != nil {
		return err
	}
	if err := s.Monitor.Run(ctx, "migrate", map[string]string{"uri": "tcp:" + net.JoinHostPort(s.To.Host, s.To.Memory)}, nil); err != nil {
		return err
	}
	postCopy := false
	return query.Until(ctx, 10*time.Millisecond, func() (bool, error) {
		m, err := Query(ctx, s.Monitor)
		if err == nil && s.To.PostCopy && !postCopy && m.RAM.Passes > preCopyPasses {
			postCopy = true
			err = s.Monitor.Run(ctx, "migrate-start-postcopy", nil, nil)
		}
		if err != nil {
			return false, err
		}
		if m.RAM.Total > 0 {
			s.report("memory", s.diskBytes+m.RAM.Total, s.diskBytes+m.RAM.Total-min(m.RAM.Total, m.RAM.Remaining))
		}
		return m.Status == "pre-switchover", m.failure()
	})
}

// finish closes the disk mirrors and sends the remaining state. Afterwards both sides hold the
// same VM, paused.
func (s *Sender) finish(ctx context.Context) error {
	s.progress.StillSince = time.Now()
	s.report("switching", s.progress.TotalBytes, s.progress.SentBytes)
	if err := StopMirrors(ctx, s.Monitor, false); err != nil {
		return err
	}
	if err := s.Monitor.Run(ctx, "migrate-continue", map[string]string{"state": "pre-switchover"}, nil); err != nil {
		return err
	}
	err := query.Until(ctx, 2*time.Millisecond, func() (bool, error) {
		m, err := Query(ctx, s.Monitor)
		if err != nil {
			return false, err
		}
		if m.Status == "completed" {
			s.progress.StillSince = time.Now().Add(-time.Duration(m.Downtime) * time.Millisecond)
			s.report("switching", s.diskBytes+m.RAM.Total, s.diskBytes+m.RAM.Total)
		}
		return m.Status == "completed" || m.InPostCopy() && m.RAM.After > 0, m.failure()
	})
	return err
}

// StopMirrors stops the disk mirrors and disconnects them. Without force it waits until the copies
// are complete.
func StopMirrors(ctx context.Context, mon *qmp.Monitor, force bool) error {
	cancelled := map[string]bool{}
	err := query.Until(ctx, 20*time.Millisecond, func() (bool, error) {
		jobs, err := query.Jobs(ctx, mon, objectID)
		for _, j := range jobs {
			switch {
			case err != nil:
			case j.Concluded():
				err = mon.Run(ctx, "job-dismiss", map[string]string{"id": j.ID}, nil)
				if j.Error != "" && !force {
					err = problem.New(problem.Unavailable, "", "copying a disk failed: %s", j.Error)
				}
			case !cancelled[j.ID]:
				cancelled[j.ID] = true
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
	return RemoveNodes(ctx, mon)
}

// RemoveNodes removes the block nodes that a migration has added, once nothing uses them.
func RemoveNodes(ctx context.Context, mon *qmp.Monitor) error {
	nodes, err := query.BlockNodes(ctx, mon)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		if strings.HasPrefix(n.Name, objectID) {
			if err := mon.Run(ctx, "blockdev-del", map[string]string{"node-name": n.Name}, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// preCopyPasses is the number of memory passes before the switch to post-copy.
const preCopyPasses = 4
