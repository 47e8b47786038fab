package bmc

import (
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bougou/go-ipmi/pkg/client"
	"github.com/bougou/go-ipmi/pkg/command/chassis"
	"github.com/bougou/go-ipmi/pkg/command/transport"
	"github.com/bougou/go-ipmi/pkg/types"
	"golang.org/x/time/rate"

	"github.com/berthd/berth/problem"
)

const (
	ipmiPacketsPerSecond = 50
	closeTimeout         = time.Second
	// consolePoll is how often an idle console is polled. Output is drained without delay.
	consolePoll = 100 * time.Millisecond
	// keepAliveInterval is well below the shortest known session timeout, 30 s.
	keepAliveInterval = 11 * time.Second
)

// cipherSuites are the suites with authentication, integrity and encryption, strongest first.
// They are tried in turn because asking a BMC for its suites can take five seconds.
var cipherSuites = []types.CipherSuiteID{17, 3}

// ipmi is an IPMI 2.0 (RMCP+) connection.
type ipmi struct {
	hostPort           string
	username, password string
	limiter            *rate.Limiter
	suites             []types.CipherSuiteID
	suite              atomic.Int32 // index of the suite that worked last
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

// login opens a session whose packets are paced by limiter.
func (p *ipmi) login(ctx context.Context, limiter *rate.Limiter) (*client.Client, error) {
	first := int(p.suite.Load())
	var failure string
	for i := range p.suites {
		suite := (first + i) % len(p.suites)
		conn, err := new(net.Dialer).DialContext(ctx, "udp", p.hostPort)
		if err != nil {
			return nil, err
		}
		session, err := client.NewClient("", 0, p.username, p.password)
		if err == nil {
			err = session.WithUDPProxy(pacedConn{conn, limiter}).WithCipherSuiteID(p.suites[suite]).Connect(ctx)
		}
		if err == nil {
			p.suite.Store(int32(suite))
			return session, nil
		}
		conn.Close()
		// go-ipmi flattens the errors of the handshake into text.
		switch failure = err.Error(); {
		case strings.Contains(failure, client.ErrRAKPAuthentication.Error()), strings.Contains(failure, "Unauthorized"):
			return nil, errCredentials()
		case !strings.Contains(failure, "cipher suite"):
			return nil, err
		}
	}
	return nil, problem.New(problem.Unavailable, "", "no IPMI session with cipher suites %d: %s", p.suites, failure[strings.LastIndex(failure, "\n")+1:]).
		WithRemedy("enable IPMI over LAN with one of these suites for the user, and close unused BMC sessions")
}

// pacedConn is a rate-limited socket, and the dialer that hands it to go-ipmi.
type pacedConn struct {
	net.Conn
	limiter *rate.Limiter
}

func (c pacedConn) Dial(_, _ string) (net.Conn, error) { return c, nil }

func (c pacedConn) Write(packet []byte) (int, error) {
	time.Sleep(c.limiter.Reserve().Delay())
	return c.Conn.Write(packet)
}

// Close always returns an error. After a successful Close, go-ipmi sets its socket to nil, and a
// keepalive that is in flight would panic.
func (c pacedConn) Close() error {
	c.Conn.Close()
	return net.ErrClosed
}

// completionError turns an IPMI completion code into a problem, and returns other errors unchanged.
func completionError(err error) error {
	response, ok := types.IsResponseError(err)
	if !ok {
		return err
	}
	kind := problem.Conflict
	switch response.CompletionCode() {
	case 0x80, 0xc1, 0xc9, 0xcc: // parameter not supported, invalid command, out of range, invalid field
		kind = problem.Unsupported
	}
	return problem.New(kind, "", "%s", response.Error()).WithRemedy("check the BMC's settings and event log, or reset the BMC")
}

// info returns the BMC's device information. It omits the system UUID, whose byte order differs
// between BMCs.
func (p *ipmi) info(ctx context.Context) (Info, error) {
	device, err := p.session.GetDeviceID(ctx)
	if err != nil {
		return Info{}, completionError(err)
	}
	return Info{
		Vendor: strings.TrimPrefix(types.OEM(device.ManufacturerID).String(), "Unknown"), Model: fmt.Sprintf("%#04x", device.ProductID),
		Firmware: device.FirmwareVersionStr(), CipherSuite: int(p.suites[p.suite.Load()]),
	}, nil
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

// boot returns the boot override device. It ignores the valid, persistent and EFI flags, which
// some BMCs do not report.
func (p *ipmi) boot(ctx context.Context) (Device, error) {
	var flags types.BootOptionParam_BootFlags
	if err := p.session.GetSystemBootOptionsParamFor(ctx, &flags); err != nil {
		return "", completionError(err)
	}
	for device, selector := range bootSelectors {
		if selector == flags.BootDeviceSelector {
			return device, nil
		}
	}
	return Other, nil
}

func (p *ipmi) setBoot(ctx context.Context, boot Boot) error {
	return completionError(p.session.SetBootDevice(ctx, bootSelectors[boot.Device], types.BIOSBootType(boot.Firmware == "uefi"), boot.Persistent))
}

var thresholdStatus = map[string]string{
	"ok": "ok", "lnc": "warning", "unc": "warning", "lcr": "critical", "ucr": "critical", "lnr": "critical", "unr": "critical",
}

// sensors returns the threshold sensors, skipping any that cannot be read.
func (p *ipmi) sensors(ctx context.Context) (sensors []Sensor, err error) {
	for result := range p.session.GetSensorsStream(ctx) {
		if result.Err != nil {
			if err = completionError(result.Err); !isResponseError(result.Err) {
				return nil, err
			}
			continue
		}
		if s := result.Ok; s.IsThreshold() {
			sensor := Sensor{Name: s.Name, Unit: s.SensorUnit.String(), Status: "unknown"}
			if status, ok := thresholdStatus[s.Status()]; ok {
				sensor.Value, sensor.Status = s.Value, status
			}
			sensors = append(sensors, sensor)
		}
	}
	if len(sensors) > 0 {
		err = nil
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return sensors, err
}

func isResponseError(err error) bool {
	_, ok := types.IsResponseError(err)
	return ok
}

func (p *ipmi) events(ctx context.Context) ([]Event, error) {
	info, err := p.session.GetSELInfo(ctx)
	if err != nil {
		return nil, completionError(err)
	}
	var events []Event
	const lastRecord = 0xffff
	// Counting the entries ends the loop even if the BMC's record IDs form a cycle.
	for id, n := uint16(0), uint16(0); id != lastRecord && n < info.Entries; n++ {
		entry, err := p.session.GetSELEntry(ctx, 0, id)
		if err != nil {
			return nil, completionError(err)
		}
		events = append(events, selEvent(entry.Data))
		id = entry.NextRecordID
	}
	return events, nil
}

func selEvent(data []byte) Event {
	sel, err := types.ParseSEL(data)
	if err != nil || sel.Standard == nil {
		return Event{Severity: "info", Message: fmt.Sprintf("vendor record %x", data)}
	}
	s := sel.Standard
	return Event{
		ID: strconv.Itoa(int(sel.RecordID)), Time: s.Timestamp, Severity: strings.ToLower(string(s.EventSeverity())),
		Message: fmt.Sprintf("%s sensor %d: %s (%s)", s.SensorType, s.SensorNumber, s.EventString(), strings.ToLower(s.EventDir.String())),
	}
}

func (p *ipmi) serial(context.Context) (*ipmi, error) { return p, nil }

func (p *ipmi) console(ctx context.Context, in io.Reader, out io.Writer) error {
	// The BMC paces the console itself: each packet is a reply to the previous one.
	session, err := p.login(ctx, rate.NewLimiter(rate.Inf, 0))
	if err != nil {
		return err
	}
	defer logout(session)
	activate := &transport.ActivatePayloadRequest{
		PayloadType: types.PayloadTypeSOL, PayloadInstance: 1, EnableEncryption: true, EnableAuthentication: true,
	}
	deactivate := &transport.DeactivatePayloadRequest{PayloadType: types.PayloadTypeSOL, PayloadInstance: 1}
	if _, err = session.ActivatePayload(ctx, activate); isResponseError(err) {
		// The session of a crashed conductor may still hold the console.
		_, _ = session.DeactivatePayload(ctx, deactivate)
		_, err = session.ActivatePayload(ctx, activate)
	}
	if err != nil {
		return completionError(err)
	}
	streamCtx, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { keepAlive(streamCtx, session) })
	err = session.SOLStream(streamCtx, in, out, &client.SOLStreamOptions{PollInterval: consolePoll})
	stop()
	wg.Wait()
	closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	_, _ = session.DeactivatePayload(closeCtx, deactivate)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// keepAlive sends commands until ctx is cancelled. Some BMCs do not count console traffic as
// activity, and expire the session before go-ipmi's own keepalive is due.
func keepAlive(ctx context.Context, session *client.Client) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(keepAliveInterval):
			_, _ = session.GetDeviceID(ctx)
		}
	}
}
