package vsphere

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/vmware/govmomi/nfc"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/soap"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

const (
	// shutdownTimeout is how long a guest may take to shut down. Its power is never cut.
	shutdownTimeout = 15 * time.Minute
	maxRenewal      = 30 * time.Second
)

func (c *connection) shutdown(ctx context.Context, ref types.ManagedObjectReference) error {
	ctx, cancel := context.WithTimeout(ctx, shutdownTimeout)
	defer cancel()
	vm := object.NewVirtualMachine(c.Client, ref)
	state, err := vm.PowerState(ctx)
	if err == nil && state != types.VirtualMachinePowerStatePoweredOff {
		if err = vm.ShutdownGuest(ctx); err == nil {
			err = vm.WaitForPowerState(ctx, types.VirtualMachinePowerStatePoweredOff)
		}
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return invalid("the source VM is still running after %s", shutdownTimeout).WithRemedy("shut it down in vSphere")
	} else if err != nil {
		return fmt.Errorf("cannot shut the source VM down: %w", err)
	}
	return ctx.Err()
}

// export writes the disks with these labels to the pipes, and closes each.
func (c *connection) export(ctx context.Context, ref types.ManagedObjectReference, labels []string, pipes []*os.File) (err error) {
	source, err := c.readVM(ctx, ref)
	if err != nil {
		return err
	}
	if source.Config == nil || source.Runtime.PowerState != types.VirtualMachinePowerStatePoweredOff {
		return invalid("the source VM is not off").WithRemedy("shut it down, and import it again")
	}
	lease, err := object.NewVirtualMachine(c.Client, ref).Export(ctx)
	if err != nil {
		return fmt.Errorf("cannot export the VM: %w", err)
	}
	defer func() {
		if err != nil {
			cleanUp(ctx, func(ctx context.Context) error { return lease.Abort(ctx, nil) })
		}
	}()
	info, err := lease.Wait(ctx, nil) // it also trusts the thumbprints of the hosts
	if err != nil {
		return fmt.Errorf("cannot export the VM: %w", err)
	}
	urls, err := diskURLs(&source, info, labels)
	if err != nil {
		return err
	}
	renewing, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go renew(renewing, lease, min(maxRenewal, time.Duration(max(info.LeaseTimeout, 1))*time.Second/4), cancel)
	for i, url := range urls {
		if err := c.download(renewing, url, pipes[i]); err != nil {
			if expired := checkLease(ctx, lease); expired != nil {
				return expired
			}
			return problem.New(problem.Unavailable, "", "cannot download the disk: %s", err)
		}
	}
	cancel(nil)
	return lease.Complete(ctx)
}

// renew keeps a lease from expiring, also while the receiver is too busy to read.
func renew(ctx context.Context, lease *nfc.Lease, interval time.Duration, fail func(error)) {
	for delay.Sleep(ctx, interval) == nil {
		if lease.Progress(ctx, 50) != nil && checkLease(ctx, lease) != nil {
			fail(nil)
		}
	}
}

// checkLease returns an error if a lease is known to have ended.
func checkLease(ctx context.Context, lease *nfc.Lease) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	current, err := lease.Properties(ctx, "state")
	if err == nil && current.State != types.HttpNfcLeaseStateReady || soap.IsSoapFault(err) || soap.IsVimFault(err) {
		return invalid("vSphere's export lease has expired or was cancelled").WithRemedy("import the VM again")
	}
	return nil
}

// diskURLs returns the URL of each disk. A lease lists them in no defined order, with keys such as "/vm-42/VirtualAHCIController0:1".
func diskURLs(source *mo.VirtualMachine, info *nfc.LeaseInfo, labels []string) ([]string, error) {
	devices := object.VirtualDeviceList(source.Config.Hardware.Device)
	disks, urls := devices.SelectByType((*types.VirtualDisk)(nil)), make([]string, len(labels))
	offered := slices.DeleteFunc(slices.Clone(info.DeviceUrl), func(u types.HttpNfcLeaseDeviceUrl) bool { return u.Disk == nil || !*u.Disk })
	for _, disk := range disks {
		s := slotOf(devices, disk.(*types.VirtualDisk))
		i := slices.Index(labels, s.label())
		at := slices.IndexFunc(offered, func(u types.HttpNfcLeaseDeviceUrl) bool {
			return strings.HasSuffix(u.Key, fmt.Sprintf("/%s%d:%d", s.typeName, s.bus, s.unit)) || len(offered) == 1 && len(disks) == 1
		})
		if i < 0 || len(disks) != len(labels) {
			return nil, invalid("the disks of the source VM have changed").WithRemedy("import it again")
		} else if at < 0 {
			return nil, invalid("vSphere's export does not identify disk %s", s.label()).WithRemedy("export the VM as an OVF in vSphere, and import that")
		}
		urls[i] = offered[at].Url
	}
	return urls, nil
}

func (c *connection) download(ctx context.Context, address string, to *os.File) error {
	defer to.Close()
	u, err := c.ParseURL(address)
	if err != nil {
		return err
	}
	body, _, err := c.Download(ctx, u, &soap.DefaultDownload)
	if err != nil {
		return err
	}
	defer body.Close()
	_, err = io.Copy(to, body)
	return err
}
