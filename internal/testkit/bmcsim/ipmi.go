package bmcsim

import (
	"context"
	"encoding/binary"
	"net"

	"github.com/bougou/go-ipmi/pkg/bmc"
	"github.com/bougou/go-ipmi/pkg/hal"
	"github.com/bougou/go-ipmi/pkg/hal/mock"
	"github.com/bougou/go-ipmi/pkg/handlers"
	"github.com/bougou/go-ipmi/pkg/server"
	"github.com/bougou/go-ipmi/pkg/transport/udp"
	"github.com/bougou/go-ipmi/pkg/types"
)

// serveIPMI serves power control, boot flags, the power reading and the console. Sensors and events are available
// only through Redfish.
func (b *BMC) serveIPMI(ctx context.Context, address string) error {
	controller := bmc.New(bmc.DeviceInfo{DeviceID: 1, IPMIVersion: 0x20, ManufacturerID: b.cfg.Manufacturer}, [16]byte{1}, hardware{mock.New(), b})
	user, err := controller.Users.Add(2, b.cfg.Username)
	if err != nil {
		return err
	}
	user.SetPassword([]byte(b.cfg.Password))
	user.Enabled = true
	access := bmc.UserChannelAccess{MaxPrivilege: bmc.PrivilegeLevelAdministrator, Enabled: true}
	if b.cfg.Operator {
		access.MaxPrivilege = bmc.PrivilegeLevelOperator
	}
	user.ChannelAccess[1] = access
	conn, err := udp.Listen(address)
	if err != nil {
		return err
	}
	b.ipmiAddr = conn.LocalAddr().(*net.UDPAddr)
	registry := handlers.NewRegistry()
	handlers.RegisterAllHandlers(registry)
	if b.cfg.OnWatts > 0 {
		registry.RegisterFunc(types.CommandGetDCMIPowerReading, b.powerReading)
	}
	s := server.NewServer(controller, conn, server.WithV15Disabled(), server.WithHandlerRegistry(registry))
	b.wg.Go(func() { _ = s.Serve(ctx) })
	b.wg.Go(func() { <-ctx.Done(); s.Close() })
	return nil
}

// powerReading answers DCMI's Get Power Reading.
func (b *BMC) powerReading(context.Context, *handlers.HandlerContext, []byte) ([]byte, types.CompletionCode, error) {
	const dcmiGroup, measuring = 0xdc, 1 << 6
	reply := []byte{dcmiGroup}
	for range 4 { // current, minimum, maximum and average
		reply = binary.LittleEndian.AppendUint16(reply, b.watts())
	}
	reply = append(reply, make([]byte, 8)...) // time and period
	return append(reply, measuring), types.CodeOK, nil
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

// devices has the device of each boot selector. Supermicro uses the last for its UEFI disk.
var devices = map[types.BootDeviceSelector]string{
	types.BootDeviceSelectorNoOverride: "", types.BootDeviceSelectorForcePXE: "pxe",
	types.BootDeviceSelectorForceHardDrive: "disk", types.BootDeviceSelectorForceRemoteMedia: "disk",
}

// BootFlags returns the device selector and the firmware mode that were last set through IPMI.
func (b *BMC) BootFlags() (selector uint8, uefi bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.selector, b.uefi
}

func (c chassis) SetBootFlags(_ context.Context, flags *types.BootOptionParam_BootFlags) error {
	device, ok := devices[flags.BootDeviceSelector]
	if !ok {
		return hal.ErrNotSupported
	}
	c.b.mu.Lock()
	defer c.b.mu.Unlock()
	c.b.device, c.b.persistent, c.b.selector, c.b.uefi = device, flags.Persist, uint8(flags.BootDeviceSelector), bool(flags.BIOSBootType)
	return nil
}

func (c chassis) GetBootFlags(context.Context) (*types.BootOptionParam_BootFlags, error) {
	device, persistent := c.b.boot()
	if device == "" {
		return &types.BootOptionParam_BootFlags{}, nil
	}
	selector, uefi := c.b.BootFlags()
	return &types.BootOptionParam_BootFlags{
		BootFlagsValid: true, Persist: persistent, BootDeviceSelector: types.BootDeviceSelector(selector), BIOSBootType: types.BIOSBootType(uefi),
	}, nil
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
