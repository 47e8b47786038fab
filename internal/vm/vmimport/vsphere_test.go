package vmimport

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vmware/govmomi"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/methods"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/soap"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/berthd/berth/internal/testkit/programtest"
	"github.com/berthd/berth/internal/testkit/vmfixture"
	"github.com/berthd/berth/internal/vm/vsphere"
	"github.com/berthd/berth/problem"
)

func TestMain(m *testing.M) { programtest.RunAsTools(m, vsphere.Helper) }

// lab is vcsim with a running VM that has two disks. It supplies ExportVm, its lease and its downloads.
type lab struct {
	t          *testing.T
	url        string
	opener     Opener
	vm         *object.VirtualMachine
	simulated  *simulator.VirtualMachine
	keys       []string
	renewals   chan struct{}
	expire     atomic.Bool
	completed  atomic.Int32
	aborted    atomic.Int32
	hostSystem *simulator.HostSystem
}

// exporter receives the calls of ExportVm.
type exporter struct {
	types.ManagedObjectReference
	lab *lab
}

type lease struct {
	mo.HttpNfcLease
	lab *lab
}

func (vm *exporter) ExportVm(ctx *simulator.Context, _ *types.ExportVm) soap.HasFault {
	l := &lease{lab: vm.lab}
	l.State, l.Info = types.HttpNfcLeaseStateReady, &types.HttpNfcLeaseInfo{LeaseTimeout: 1}
	for _, i := range []int{1, 0} {
		l.Info.DeviceUrl = append(l.Info.DeviceUrl, types.HttpNfcLeaseDeviceUrl{Key: vm.lab.keys[i], Url: fmt.Sprint("https://*/export/", i), Disk: new(true)})
	}
	l.Self = types.ManagedObjectReference{Type: "HttpNfcLease", Value: fmt.Sprint("lease-", time.Now().UnixNano())}
	ctx.Map.Put(l)
	return &methods.ExportVmBody{Res: &types.ExportVmResponse{Returnval: l.Self}}
}

func (l *lease) HttpNfcLeaseProgress(*types.HttpNfcLeaseProgress) soap.HasFault {
	if l.lab.expire.Load() {
		l.State = types.HttpNfcLeaseStateError
		return &methods.HttpNfcLeaseProgressBody{Fault_: simulator.Fault("", &types.Timedout{})}
	}
	select {
	case l.lab.renewals <- struct{}{}:
	default:
	}
	return &methods.HttpNfcLeaseProgressBody{Res: &types.HttpNfcLeaseProgressResponse{}}
}

func (l *lease) HttpNfcLeaseComplete(*types.HttpNfcLeaseComplete) soap.HasFault {
	l.lab.completed.Add(1)
	return &methods.HttpNfcLeaseCompleteBody{Res: &types.HttpNfcLeaseCompleteResponse{}}
}

func (l *lease) HttpNfcLeaseAbort(*types.HttpNfcLeaseAbort) soap.HasFault {
	l.lab.aborted.Add(1)
	return &methods.HttpNfcLeaseAbortBody{Res: &types.HttpNfcLeaseAbortResponse{}}
}

// ServeHTTP sends the end of a disk only after the lease has been renewed.
func (l *lab) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	stream := vmfixture.StreamVMDK(map[string][]byte{"/export/0": system, "/export/1": data}[r.URL.Path])
	w.Write(stream[:len(stream)/2])
	w.(http.Flusher).Flush()
	select {
	case <-l.renewals:
		w.Write(stream[len(stream)/2:])
	case <-r.Context().Done():
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newLab(t *testing.T, model *simulator.Model) *lab {
	l := &lab{t: t, renewals: make(chan struct{})}
	model.Cluster, model.Machine = 0, 1
	t.Cleanup(model.Remove)
	must(t, model.Create())
	model.Service.TLS = new(tls.Config)
	model.Service.ServeMux = http.NewServeMux()
	model.Service.Handle("/export/", l)
	server := model.Service.NewServer()
	t.Cleanup(server.Close)
	c, err := govmomi.NewClient(t.Context(), server.URL, true)
	must(t, err)
	registry := model.Map()
	l.simulated, l.hostSystem = registry.Any("VirtualMachine").(*simulator.VirtualMachine), registry.Any("HostSystem").(*simulator.HostSystem)
	port, _ := strconv.Atoi(server.URL.Port())
	l.hostSystem.Name, l.hostSystem.Summary.Config.Port = server.URL.Hostname(), int32(port)
	l.vm, l.url = object.NewVirtualMachine(c.Client, l.simulated.Self), "vsphere://"+server.URL.Host+"/"
	l.opener.Thumbprint = soap.ThumbprintSHA256(server.Certificate())

	devices := object.VirtualDeviceList(l.simulated.Config.Hardware.Device)
	first := devices.SelectByType((*types.VirtualDisk)(nil))[0].(*types.VirtualDisk)
	second := &types.VirtualDisk{CapacityInBytes: int64(len(data))}
	first.CapacityInBytes, first.CapacityInKB = int64(len(system)), 0
	second.Key, second.ControllerKey, second.UnitNumber = 9999, first.ControllerKey, new(*first.UnitNumber+1)
	l.simulated.Config.Hardware.Device = append(devices, second)
	l.simulated.Config.Firmware, l.simulated.Config.Hardware.MemoryMB = "efi", 512
	l.simulated.Guest.ToolsRunningStatus = string(types.VirtualMachineToolsRunningStatusGuestToolsRunning)
	for _, d := range []*types.VirtualDisk{first, second} {
		l.keys = append(l.keys, fmt.Sprintf("/%s/ParaVirtualSCSIController0:%d", l.simulated.Self.Value, *d.UnitNumber))
	}
	e := &exporter{types.ManagedObjectReference{Type: "Exporter", Value: "exporter"}, l}
	registry.Put(e)
	registry.Handler = func(_ *simulator.Context, m *simulator.Method) (mo.Reference, types.BaseMethodFault) {
		if m.Name == "ExportVm" {
			m.This = e.Reference()
			return e, nil
		}
		return nil, nil
	}
	t.Setenv("VSPHERE_USER", "user")
	t.Setenv("VSPHERE_PASSWORD", "pass")
	return l
}

func (l *lab) wantPower(want types.VirtualMachinePowerState) {
	l.t.Helper()
	if state, err := l.vm.PowerState(context.Background()); state != want {
		l.t.Fatalf("the source is %s (%v), want %s", state, err, want)
	}
}

func TestVCenter(t *testing.T) {
	l, c, shutdown := newLab(t, simulator.VPX()), &fakeCluster{}, Settings{Shutdown: true}
	url := l.url + "DC0/" + l.simulated.Name
	err := c.run(t, Opener{}, url, shutdown)
	if c.wantNothing(t, err, "is not trusted"); !strings.Contains(problem.From(err).Remedy, l.opener.Thumbprint) {
		t.Errorf("the remedy lacks the thumbprint: %v", problem.From(err).Remedy)
	}
	c.wantNothing(t, c.run(t, l.opener, l.url+"DC0/missing", shutdown), "no VM at")
	c.wantNothing(t, c.run(t, l.opener, url, Settings{}), "is running")
	c.wantNothing(t, c.run(t, l.opener, url, Settings{Shutdown: true, Name: "Invalid"}), "invalid vm name")
	c.refusal = problem.New(problem.Exhausted, "", "quota exceeded")
	c.wantNothing(t, c.run(t, l.opener, url, shutdown), "quota exceeded")
	c.refusal, c.failures = nil, map[string][]error{"disk2": {problem.New(problem.Exhausted, "", "the pool is full")}}
	c.wantNothing(t, c.run(t, l.opener, url, shutdown), "the pool is full")
	l.wantPower(types.VirtualMachinePowerStatePoweredOn)

	l.expire.Store(true)
	c.wantNothing(t, c.run(t, l.opener, url, shutdown), "lease has expired")
	l.wantPower(types.VirtualMachinePowerStatePoweredOff)
	l.expire.Store(false)
	c.want(t, c.run(t, l.opener, l.url+"DC0/vm", Settings{}), system, data)
	card := object.VirtualDeviceList(l.simulated.Config.Hardware.Device).PrimaryMacAddress()
	if spec := c.vm.GetSpec(); spec.GetFirmware() != "uefi" || spec.GetNats()[0].GetMac() != card || spec.GetUuid()[19:] != l.simulated.Config.Uuid[19:] {
		t.Errorf("the VM is %v", spec)
	}
	if l.completed.Load() != 1 || l.aborted.Load() != 1 || l.simulated.Snapshot != nil {
		t.Errorf("%d leases were completed and %d aborted", l.completed.Load(), l.aborted.Load())
	}
}

func TestUnreachableHostKeepsSourceRunning(t *testing.T) {
	l, c := newLab(t, simulator.VPX()), &fakeCluster{}
	l.hostSystem.Summary.Config.Port = 1 << 16 // fails without a packet
	c.wantNothing(t, c.run(t, l.opener, l.url+"DC0", Settings{Shutdown: true}), "cannot reach")
	l.wantPower(types.VirtualMachinePowerStatePoweredOn)
}

func TestESXi(t *testing.T) {
	l, c := newLab(t, simulator.ESX()), &fakeCluster{}
	c.want(t, c.run(t, l.opener, l.url+l.simulated.Name, Settings{Shutdown: true}), system, data)
}
