package bmcsim

import (
	"context"
	"net"

	"github.com/bougou/go-ipmi/pkg/bmc"
	"github.com/bougou/go-ipmi/pkg/hal"
	"github.com/bougou/go-ipmi/pkg/hal/mock"
	"github.com/bougou/go-ipmi/pkg/server"
	"github.com/bougou/go-ipmi/pkg/transport/udp"
	"github.com/bougou/go-ipmi/pkg/types"
)

// serveIPMI serves power control, boot flags and the console. Sensors and events are available
// only through Redfish.
func (b *BMC) serveIPMI(ctx context.Context, address string) error {
	controller := bmc.New(bmc.DeviceInfo{DeviceID: 1, IPMIVersion: 0x20}, [16]byte{1}, hardware{mock.New(), b})
	user, err := controller.Users.Add(2, b.cfg.Username)
	if err != nil {
		return err
	}
	user.SetPassword([]byte(b.cfg.Password))
	user.Enabled = true
	user.ChannelAccess[1] = bmc.UserChannelAccess{MaxPrivilege: bmc.PrivilegeLevelAdministrator, Enabled: true}
	conn, err := udp.Listen(address)
	if err != nil {
		return err
	}
	b.ipmiAddr = conn.LocalAddr().(*net.UDPAddr)
	s := server.NewServer(controller, conn, server.WithV15Disabled())
	b.wg.Go(func() { _ = s.Serve(ctx) })
	b.wg.Go(func() { <-ctx.Done(); s.Close() })
	return nil
}

// hardware is go-ipmi's hardware layer, with the chassis and console replaced.
type hardware struct {
	hal.HAL
	b *BMC
}

func (h hardware) Chassis() hal.ChassisHAL { return chassis{h.HAL.Chassis(), h.b} }
func (h hardware) Console() hal.ConsoleHAL { return console{h.b} }

type chassis struct {
	hal.ChassisHAL
	b *BMC
}

func (c chassis) PowerState(context.Context) (bool, error)  { return c.b.powered(), nil }
func (c chassis) SetPower(_ context.Context, on bool) error { return c.b.setPower(on, false) }

// WarmReset shuts the machine down gracefully. go-ipmi calls it for a soft shutdown.
func (c chassis) WarmReset(context.Context) error { return c.b.setPower(false, true) }

var selectors = map[string]types.BootDeviceSelector{
	"": types.BootDeviceSelectorNoOverride, "pxe": types.BootDeviceSelectorForcePXE, "disk": types.BootDeviceSelectorForceHardDrive,
}

func (c chassis) SetBootFlags(_ context.Context, flags *types.BootOptionParam_BootFlags) error {
	for device, selector := range selectors {
		if selector == flags.BootDeviceSelector {
			c.b.setBoot(device, flags.Persist)
			return nil
		}
	}
	return hal.ErrNotSupported
}

func (c chassis) GetBootFlags(context.Context) (*types.BootOptionParam_BootFlags, error) {
	device, persistent := c.b.boot()
	return &types.BootOptionParam_BootFlags{BootFlagsValid: device != "", Persist: persistent, BootDeviceSelector: selectors[device]}, nil
}

type console struct{ b *BMC }

func (c console) Open(context.Context) (hal.ConsoleConn, error) { return c, nil }
func (c console) Close() error                                  { return nil }
func (c console) SendBreak(context.Context) error               { return hal.ErrNotSupported }

func (c console) Write(p []byte) (int, error) {
	if c.b.cfg.ConsoleInput == nil {
		return len(p), nil
	}
	return c.b.cfg.ConsoleInput.Write(p)
}

func (c console) ReadAvailable(p []byte) (int, error) {
	c.b.consoleMu.Lock()
	defer c.b.consoleMu.Unlock()
	n := copy(p, c.b.output)
	c.b.output = c.b.output[n:]
	return n, nil
}
