package conductor

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/metal/configdrive"
	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// progressInterval is the minimum time between reports of bytes written.
const progressInterval = 2 * time.Second

var cleanMethods = map[berthv1.MachineDiskAction_Action]order.Method{
	berthv1.MachineDiskAction_metadata: order.Metadata, berthv1.MachineDiskAction_discard: order.Discard,
	berthv1.MachineDiskAction_secure_erase: order.SecureErase,
}

func diskID(d *berthv1.MachineDisk) order.DiskID {
	return order.DiskID{Serial: d.GetSerial(), WWN: d.GetWwn(), Path: d.GetPath(), Size: int64(d.GetSizeBytes())}
}

// cleanOrders lists the disks that the operation erases.
func (o *operation) cleanOrders() (disks []order.Clean) {
	for _, d := range o.machine.GetOperation().GetDisks() {
		if method, ok := cleanMethods[d.GetAction()]; ok {
			disks = append(disks, order.Clean{Disk: diskID(d.GetDisk()), Method: method})
		}
	}
	return disks
}

func (o *operation) rootDisk() (order.DiskID, error) {
	var roots []order.DiskID
	for _, d := range o.machine.GetOperation().GetDisks() {
		if d.GetAction() == berthv1.MachineDiskAction_write_image {
			roots = append(roots, diskID(d.GetDisk()))
		}
	}
	if len(roots) != 1 {
		return order.DiskID{}, problem.New(problem.Invalid, "", "the operation names %d root disks instead of one", len(roots)).
			WithRemedy("set root_disk in the job so that it selects one disk")
	}
	return roots[0], nil
}

// checkRootDisk refuses to overwrite a disk that holds data although the servers record it as
// blank. This can happen after the servers are restored from a snapshot, or after a disk is moved.
func (o *operation) checkRootDisk(hello *order.Hello) error {
	for _, d := range o.machine.GetOperation().GetDisks() {
		if d.GetAction() != berthv1.MachineDiskAction_write_image || !d.GetDisk().GetBlank() || o.progress.DisksWritten {
			continue
		}
		if id := diskID(d.GetDisk()); slices.ContainsFunc(hello.Disks, func(found order.Disk) bool { return found.DiskID == id && !found.Blank }) {
			return problem.New(problem.Invalid, "", "the root disk (%s) is recorded as blank, but holds data", id).
				WithRemedy("run: berth machine inspect %s", o.machine.GetName())
		}
	}
	return nil
}

func (o *operation) inspect(ctx context.Context) (string, error) {
	result, err := o.command(ctx, order.Order{ListenSeconds: int(o.c.cfg.LLDPWait.Seconds()), ListDisks: true}, nil)
	if err != nil {
		return "", err
	}
	o.inventory = convertInventory(o.boot.snapshot().hello, result)
	counts := fmt.Sprintf("disks: %d, interfaces: %d", len(o.inventory.Disks), len(o.inventory.Nics))
	return strings.Join(append([]string{counts}, result.Notes...), "; "), nil
}

func (o *operation) clean(ctx context.Context) (string, error) {
	result, err := o.command(ctx, order.Order{Clean: o.cleanOrders(), ListDisks: true}, nil)
	if err == nil { // lets the servers detect disks that were added since the inspection
		o.inventory = convertInventory(o.boot.snapshot().hello, result)
	}
	return strings.Join(result.Notes, "; "), err
}

func (o *operation) rescue(ctx context.Context) (string, error) {
	_, err := o.command(ctx, order.Order{Rescue: true}, nil)
	return "the shell runs on the serial console", err
}

func (o *operation) writeImage(ctx context.Context) (string, error) {
	if _, err := o.fetch(ctx); err != nil {
		return "", err
	}
	root, err := o.rootDisk()
	if err != nil {
		return "", err
	}
	drive, err := o.configDrive(ctx)
	if err != nil {
		return "", err
	}
	source := o.content.source
	result, err := o.command(ctx, order.Order{Clean: o.cleanOrders(), Deploy: &order.Deploy{
		Disk: root, Image: source.Image(), ConfigDrive: drive, Agent: o.order.GetConfig().GetJoin() != nil,
		Resume: o.progress.Attempt > 1 || o.state.Takeovers > 0,
	}}, source)
	return strings.Join(result.Notes, "; "), err
}

// checkConfigDrive validates the job's cloud-init settings before the machine is changed.
func (o *operation) checkConfigDrive() error {
	if o.installer() != nil {
		return nil
	}
	config := o.order.GetConfig()
	_, err := configdrive.Build(configdrive.Input{
		InstanceID: o.machine.GetOperation().GetId(), Hostname: cmp.Or(config.GetCloudInit().GetHostname(), o.machine.GetName()),
		Config: config, BootMAC: o.mac(), Attachment: o.attachment(), Servers: []string{"server.invalid:7461"},
	})
	if err != nil {
		return problem.New(problem.Invalid, "", "invalid cloud_init or network block: %v", err).WithRemedy("correct the job, then run berth machine retry")
	}
	return nil
}

func (o *operation) configDrive(ctx context.Context) ([]byte, error) {
	s, err := o.awaitHello(ctx, o.c.cfg.StallTimeout)
	if err != nil {
		return nil, err
	}
	config := o.staticNetwork(o.order.GetConfig())
	input := configdrive.Input{
		InstanceID: o.machine.GetOperation().GetId(), Hostname: cmp.Or(config.GetCloudInit().GetHostname(), o.machine.GetName()),
		Config: config, BootMAC: o.mac(), Attachment: o.attachment(),
	}
	if o.phonesHome() {
		input.PhoneHomeURL = o.c.phoneHomeURL(o.boot.id, s.server)
	}
	if config.GetJoin() != nil {
		token, err := callUntilAnswered(ctx, o.c, berthv1.ConductorServiceClient.IssueMachineToken, &berthv1.IssueMachineTokenRequest{
			NodeId: o.c.cfg.NodeID, MachineId: o.machine.GetId(), Epoch: o.machine.GetEpoch(), OperationId: o.machine.GetOperation().GetId(),
		})
		if err != nil {
			return nil, err
		}
		input.JoinToken, input.Servers = token.GetSecret(), token.GetServers()
	}
	return configdrive.Build(input)
}

// command gives the ramdisk an order and waits for its result. The order's ID is the same whenever
// the step is repeated within one boot, so the ramdisk runs it once.
func (o *operation) command(ctx context.Context, work order.Order, image http.Handler) (result order.Result, err error) {
	s, err := o.awaitHello(ctx, o.c.cfg.StallTimeout) // after a restart, the ramdisk says hello again
	if err != nil {
		return result, err
	}
	work.ID, work.BootID, work.System = o.boot.id+" "+o.progress.Step, o.boot.id, s.hello.System
	o.boot.update(func(s *bootState) { s.order, s.image = &work, image })
	defer o.boot.update(func(s *bootState) { s.order, s.image = nil, nil })

	var last order.Progress
	advanced, reported := time.Now(), time.Now()
	err = o.await(ctx, func(s bootState) (bool, error) {
		if s.report.OrderID == work.ID {
			if s.report.Result != nil {
				result = *s.report.Result
				return true, resultError(result)
			}
			p := s.report.Progress
			if p != last || p.Total == 0 && slices.Contains([]string{order.StageCleaning, order.StageListening, order.StageScanning}, p.Stage) {
				last, advanced = p, s.lastContact // these stages have no byte count; the heartbeat is their progress
			}
		}
		if time.Since(advanced) > o.c.cfg.StallTimeout {
			return false, o.errStalled(last, time.Since(s.lastContact))
		}
		if uint64(last.Done) != o.progress.DoneBytes && time.Since(reported) >= progressInterval {
			o.progress.DoneBytes, o.progress.TotalBytes = uint64(last.Done), uint64(last.Total)
			o.reportBytes(ctx)
			reported = time.Now()
		}
		return false, nil
	}, func() error {
		return problem.New(problem.Timeout, "", "%s did not finish within %s", cmp.Or(last.Stage, "the order"), o.stepElapsed()).WithRemedy("check the disk's health")
	})
	return result, err
}

func resultError(result order.Result) error {
	if result.Error == "" {
		return nil
	}
	kind := problem.Internal
	if result.Permanent {
		kind = problem.Invalid
	}
	return problem.New(kind, "", "%s", result.Error).WithRemedy("%s", result.Remedy)
}

func (o *operation) errStalled(p order.Progress, silence time.Duration) error {
	where := cmp.Or(p.Stage, "starting the order")
	if p.Total > 0 {
		where += fmt.Sprintf(" at %d%% (disk with %s)", int(100*float64(p.Done)/float64(p.Total)), p.Disk)
	}
	if silence > o.c.cfg.StallTimeout/2 {
		return problem.New(problem.Timeout, "", "the ramdisk has been silent for %s, after %s", silence.Round(time.Second), where).
			WithRemedy("read the recorded console; check the machine's power and network link")
	}
	return problem.New(problem.Timeout, "", "no progress for %s while %s", o.c.cfg.StallTimeout, where).
		WithRemedy("read the recorded console for I/O errors; check the disk, or select another one")
}
