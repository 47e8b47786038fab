package ceph

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// restartPause lets Ceph's statistics, on which ok-to-stop relies, catch up with a restart.
	restartPause = 20 * time.Second
	// maxReleases is how many releases Ceph can advance in one upgrade. Their initials are in alphabetical order.
	maxReleases = 2
)

var daemonTitles = map[string]string{"mon": "monitor", "mgr": "manager", "osd": "OSDs", "mds": "metadata server", "rgw": "S3 gateway"}

// upgradeStep is the next step of an upgrade. With only a text, it waits.
type upgradeStep struct {
	text string
	// host restarts its daemons of a type.
	host   *host
	daemon string
	// release completes the upgrade.
	release string
	// rotate is the entity that gets a key of the new type.
	rotate string
}

func waitUntil(format string, args ...any) upgradeStep {
	return upgradeStep{text: "waiting until " + fmt.Sprintf(format, args...)}
}

// planUpgrade returns the next step, which is empty if there is no upgrade. rotate is the result of nextRotation.
// unavailable returns why a host cannot take part now, or "".
func planUpgrade(status *berthv1.CephStatus, report *berthv1.CephReport, rotate string, unavailable func(*host) string) upgradeStep {
	hosts, required := status.GetHosts(), report.GetRequiredRelease()
	if required == "" || rotate == "" && !slices.ContainsFunc(hosts, func(h *host) bool {
		return len(h.GetOutdated()) > 0 || h.GetRelease() != "" && h.GetRelease() != required
	}) {
		return upgradeStep{}
	}
	for _, h := range hosts {
		switch why := unavailable(h); {
		case why != "":
			return waitUntil("host %s %s", h.GetName(), why)
		case h.GetRelease() == "":
			return waitUntil("the installation of Ceph on %s is complete", h.GetName())
		case h.GetVersion() != hosts[0].GetVersion():
			return waitUntil("all hosts have the same version: %s has %s, and %s has %s", hosts[0].GetName(), hosts[0].GetVersion(), h.GetName(), h.GetVersion())
		}
	}
	release := hosts[0].GetRelease()
	if steps := int(release[0]) - int(required[0]); steps < 0 || steps > maxReleases {
		return upgradeStep{text: fmt.Sprintf("Ceph cannot go from the release %s to %s; install %[1]s, or one of the next %[3]d releases", required, release, maxReleases)}
	}
	if step := awaitHealth(status, report); step.text != "" {
		return step
	}
	for _, daemon := range storagekind.CephDaemons {
		for _, h := range hosts {
			switch {
			case !slices.Contains(h.GetOutdated(), daemon):
			case daemon == "mds" && h.GetName() == status.GetFilesystem().GetActive() && slices.ContainsFunc(hosts, func(other *host) bool {
				return other != h && slices.Contains(other.GetOutdated(), daemon)
			}): // the standbys go first, so that there is one failover, and it is to the new version
			case (daemon == "mon" || daemon == "mds") && len(status.GetMonitors()) < 3, daemon == "osd" && status.GetCopies() < storagekind.CephCopies:
				return waitUntil("you reboot %s: with fewer than three hosts, a restart of its %s pauses all I/O", h.GetName(), daemonTitles[daemon])
			default:
				return upgradeStep{text: fmt.Sprintf("restarting the %s on %s", daemonTitles[daemon], h.GetName()), host: h, daemon: daemon}
			}
		}
	}
	if rotate != "" && release == required {
		return upgradeStep{text: "replacing the key of " + rotate + " by one of type aes256k", rotate: rotate}
	}
	return upgradeStep{text: "completing the upgrade to the release " + release, release: release}
}

// awaitHealth returns a step that waits, unless every daemon runs and all data has its copies.
func awaitHealth(status *berthv1.CephStatus, report *berthv1.CephReport) upgradeStep {
	if int(report.GetQuorum()) < len(status.GetMonitors()) {
		return waitUntil("all monitors are up")
	}
	for _, h := range status.GetHosts() {
		if i := slices.IndexFunc(h.GetDisks(), func(d *disk) bool { return hasRun(d) && d.GetState() != storagekind.DiskUp }); i >= 0 {
			return waitUntil("disk %s:%s is up, or removed", h.GetName(), h.GetDisks()[i].GetName())
		}
		if g := h.GetGateway(); g.GetAddress() != "" && !g.GetReady() && !slices.Contains(h.GetOutdated(), "rgw") {
			return waitUntil("the S3 gateway on %s is ready", h.GetName())
		}
	}
	if fs := report.GetFilesystem(); fs != nil && fs.GetActive() == "" {
		return waitUntil("a metadata server is active")
	}
	if !report.GetServing() || report.GetFigures() == nil || report.GetFigures().GetRecovery().GetMissing() > 0 {
		return waitUntil("all data has its copies")
	}
	return upgradeStep{}
}

// restarting reports whether Ceph may not yet know that an upgrade has stopped a daemon.
func (s *Service) restarting() bool {
	ends := s.restartEnds.Load()
	return ends != nil && time.Now().Before(*ends)
}

// upgrade takes the next step of an upgrade.
func (l *leader) upgrade(ctx context.Context, p *pass) {
	if l.restarting() || p.status.GetUpgrade() != "" && time.Since(l.began) < restartPause { // the previous leader may have restarted a daemon
		return
	}
	plan := func() upgradeStep {
		view := l.h.Store.View()
		return planUpgrade(p.status, p.report, nextRotation(p.currentKeys, p.status.GetHosts(), p.responded), func(h *host) string {
			node := view.Node(h.GetNodeId())
			switch _, claim := stopClaim(time.Now(), node); {
			case node.GetHold().Counts():
				return "is no longer held by " + node.GetHold().GetOwner()
			case claim != "":
				return "is no longer drained, or has been for an hour"
			case p.responded[h.GetName()] == nil || h.GetProblem() != "":
				return "works again, or is removed"
			}
			return ""
		})
	}
	step := plan()
	if step.host != nil {
		// A maintenance takes its hold before it calls StopRisk, so either that or this second plan sees the other.
		l.restartEnds.Store(new(time.Now().Add(cephTimeout)))
		step = plan()
	}
	var err error
	switch {
	case step.host != nil:
		_, err = p.order(ctx, step.host, cephTimeout, &berthv1.CephOrder{Action: &berthv1.CephOrder_Restart{Restart: step.daemon}})
	case step.rotate != "":
		err = p.rotate(ctx, step.rotate)
	case step.release != "":
		var result *berthv1.CephResult
		p.administered.RequireRelease = step.release
		if result, err = p.order(ctx, p.status.GetHosts()[0], cephTimeout, &berthv1.CephOrder{Action: &berthv1.CephOrder_Administer{Administer: p.administered}}); err == nil {
			mergeReport(p.status, p.administered, result.GetReport()) // it has Ceph's refusal
		}
	}
	refused := step.host != nil && problem.Is(err, problem.Conflict)
	if step.host != nil && !refused {
		l.restartEnds.Store(new(time.Now().Add(restartPause)))
	} else {
		l.restartEnds.Store(nil)
	}
	if refused { // Ceph's message has counters
		step = waitUntil("Ceph can spare the %s on %s", daemonTitles[step.daemon], step.host.GetName())
	} else if err != nil {
		step.text += ": " + err.Error()
	}
	p.status.Upgrade = clip(step.text)
}
