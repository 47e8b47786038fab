package bmc

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/bougou/go-ipmi/pkg/client"
	"github.com/bougou/go-ipmi/pkg/command/chassis"
	"github.com/bougou/go-ipmi/pkg/oem/iana"
	"github.com/bougou/go-ipmi/pkg/types"
	"golang.org/x/time/rate"

	"github.com/berthd/berth/problem"
)

const (
	ipmiPacketsPerSecond = 50
	closeTimeout         = time.Second
)

// ipmi is an IPMI 2.0 (RMCP+) connection.
type ipmi struct {
	hostPort           string
	username, password string
	limiter            *rate.Limiter
	suites             []types.CipherSuiteID
	suite              atomic.Int32 // index of the suite that worked last
	operator           atomic.Bool  // the account's highest privilege level is Operator
	session            *client.Client
}

func newIPMI(hostPort string, e Endpoint) *ipmi {
	p := &ipmi{hostPort: hostPort, username: e.Username, password: e.Password, limiter: newLimiter(ipmiPacketsPerSecond), suites: cipherSuites}
	if e.CipherSuite != 0 {
		p.suites = []types.CipherSuiteID{types.CipherSuiteID(e.CipherSuite)}
	}
	return p
}

func (p *ipmi) connect(ctx context.Context) (err error) {
	p.session, err = p.login(ctx, p.limiter)
	return err
}

func (p *ipmi) close() { logout(p.session) }

func logout(session *client.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = session.Close(ctx)
}

// completionError turns an IPMI completion code into a problem, and returns other errors unchanged.
func completionError(err error) error {
	response, ok := types.IsResponseError(err)
	if !ok {
		return err
	}
	r, kind, remedy := &refusal{message: response.Error()}, problem.Conflict, remedySettings
	switch response.CompletionCode() {
	case 0x80, 0xc1, 0xc9, 0xcc: // parameter not supported, invalid command, out of range, invalid field
		kind = problem.Unsupported
	case 0xc0, 0xc3, 0xd1, 0xd2: // busy, timeout, updating its firmware, initializing
		kind, r.transient = problem.Unavailable, true
	case 0xd4:
		remedy = "raise the account's privilege level on the BMC"
	}
	return problem.New(kind, "", "%w", r).WithRemedy("%s", remedy)
}

// info returns the BMC's device information. It omits the system UUID, whose byte order differs
// between BMCs.
func (p *ipmi) info(ctx context.Context) (Info, error) {
	device, err := p.session.GetDeviceID(ctx)
	if err != nil {
		return Info{}, completionError(err)
	}
	return Info{
		Vendor: manufacturer(device.ManufacturerID), Model: fmt.Sprintf("%#04x", device.ProductID),
		Firmware: device.FirmwareVersionStr(), CipherSuite: int(p.suites[p.suite.Load()]),
	}, nil
}

// manufacturer returns the name for an IANA enterprise number, or "".
func manufacturer(id uint32) string {
	switch id {
	case 0: // unspecified
		return ""
	case 10876, 47488: // the name in Redfish, which vendors has
		return "Supermicro"
	}
	name, _ := iana.Lookup(id)
	return name
}

func (p *ipmi) power(ctx context.Context) (Power, error) {
	status, err := p.session.GetChassisStatus(ctx)
	switch {
	case err != nil:
		return "", completionError(err)
	case status.PowerIsOn:
		return On, nil
	}
	return Off, nil
}

var chassisControls = map[Action]chassis.ChassisControl{
	PowerOn: chassis.ChassisControlPowerUp, PowerOff: chassis.ChassisControlPowerDown,
	Shutdown: chassis.ChassisControlSoftShutdown, Reset: chassis.ChassisControlHardReset,
}

func (p *ipmi) setPower(ctx context.Context, action Action) error {
	control, ok := chassisControls[action]
	if !ok {
		return problem.New(problem.Invalid, "", "unknown power command")
	}
	_, err := p.session.ChassisControl(ctx, control)
	return completionError(err)
}

var bootSelectors = map[Device]types.BootDeviceSelector{
	NoOverride: types.BootDeviceSelectorNoOverride, Network: types.BootDeviceSelectorForcePXE, Disk: types.BootDeviceSelectorForceHardDrive,
}

func (p *ipmi) bootFlags(ctx context.Context) (*types.BootOptionParam_BootFlags, error) {
	flags := &types.BootOptionParam_BootFlags{}
	return flags, completionError(p.session.GetSystemBootOptionsParamFor(ctx, flags))
}

// bootMode returns the firmware mode for an override. The boot flags cannot omit the mode, so an
// unknown one is UEFI for a netboot. For the disk it is "", because no override is needed there.
func (p *ipmi) bootMode(ctx context.Context, boot Boot) (string, error) {
	if boot.Firmware != "" {
		return boot.Firmware, nil
	}
	if boot.Inspected != "" {
		return boot.Inspected, nil
	}
	flags, err := p.bootFlags(ctx)
	switch {
	case err != nil && !isFinal(err):
		return "", err
	case err == nil && flags.BootFlagsValid && flags.Persist: // the machine boots in this mode now
		return map[types.BIOSBootType]string{true: "uefi", false: "bios"}[flags.BIOSBootType], nil
	case boot.Device == Disk:
		return "", nil
	}
	return "uefi", nil
}

// setBoot ignores the valid, persistent and EFI flags when it reads the override back, because
// some BMCs do not report them.
func (p *ipmi) setBoot(ctx context.Context, boot Boot) (Device, error) {
	selector, ok := bootSelectors[boot.Device]
	if !ok {
		return "", errNeedsRedfish()
	}
	mode, err := p.bootMode(ctx, boot)
	if err != nil {
		return "", err
	}
	if mode == "" {
		return "", problem.New(problem.Unsupported, "", "the firmware mode is unknown, and IPMI cannot leave it unchanged").
			WithRemedy("run berth machine enroll -update with -firmware uefi or -firmware bios")
	}
	if boot.Device == Disk && mode == "uefi" {
		info, err := p.info(ctx)
		if err != nil && !isFinal(err) {
			return "", err
		}
		if special := vendorOf(info.Vendor, info.Model).uefiDiskSelector; special != 0 {
			selector = types.BootDeviceSelector(special)
		}
	}
	if err := p.session.SetBootDevice(ctx, selector, types.BIOSBootType(mode == "uefi"), boot.Persistent); err != nil {
		return "", completionError(err)
	}
	flags, err := p.bootFlags(ctx)
	switch {
	case problem.Is(err, problem.Unsupported):
		return "", nil
	case err != nil:
		return "", err
	case flags.BootDeviceSelector == selector:
		return boot.Device, nil
	}
	for device, known := range bootSelectors {
		if known == flags.BootDeviceSelector {
			return device, nil
		}
	}
	return Other, nil
}
