package bmc

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/stmcginnis/gofish"
	"github.com/stmcginnis/gofish/common"
	"github.com/stmcginnis/gofish/redfish"
	"golang.org/x/time/rate"

	"github.com/berthd/berth/problem"
)

const (
	redfishRequestsPerSecond = 10
	maxRedfishResponse       = 8 << 20
)

// redfishConn is a Redfish connection. It uses basic authentication, so a crashed conductor leaves
// no session behind.
type redfishConn struct {
	base      url.URL
	endpoint  Endpoint
	transport *http.Transport
	limiter   *rate.Limiter

	systemPath string
	api        *gofish.APIClient
	// ctx is the context of the running command. gofish takes one context for a client's lifetime.
	ctx context.Context
}

func newRedfish(scheme string, u *url.URL, e Endpoint) (protocol, error) {
	config := &tls.Config{InsecureSkipVerify: e.Insecure}
	if e.CA != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(e.CA)) {
			return nil, problem.New(problem.Invalid, "bmc.ca", "the BMC's CA contains no PEM certificate")
		}
	}
	p := &redfishConn{
		base: url.URL{Scheme: scheme, Host: u.Host}, endpoint: e, limiter: newLimiter(redfishRequestsPerSecond),
		transport: &http.Transport{TLSClientConfig: config, MaxConnsPerHost: 1},
	}
	if path := strings.TrimRight(u.EscapedPath(), "/"); path != "/redfish/v1" {
		p.systemPath = path
	}
	return p, nil
}

// RoundTrip rate-limits requests and limits the size of responses. It rejects links and redirects
// to another host, so that the credentials are not sent there.
func (p *redfishConn) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Scheme != p.base.Scheme || req.URL.Host != p.base.Host {
		return nil, fmt.Errorf("the BMC refers to another address, %s://%s", req.URL.Scheme, req.URL.Host)
	}
	if err := p.limiter.Wait(p.ctx); err != nil {
		return nil, err
	}
	req = req.Clone(p.ctx)
	req.Close = false // a TLS handshake takes a BMC up to a second
	response, err := p.transport.RoundTrip(req)
	if err == nil {
		response.Body = http.MaxBytesReader(nil, response.Body, maxRedfishResponse)
	}
	return response, err
}

func (p *redfishConn) connect(ctx context.Context) (err error) {
	p.ctx = ctx
	p.api, err = gofish.Connect(gofish.ClientConfig{
		Endpoint: p.base.String(), Username: p.endpoint.Username, Password: p.endpoint.Password, BasicAuth: true,
		HTTPClient: &http.Client{Transport: p},
	})
	if err != nil || p.systemPath != "" {
		return httpProblem(err)
	}
	systems, err := common.GetCollection(p.api, "/redfish/v1/Systems")
	if err != nil {
		return httpProblem(err)
	}
	if len(systems.ItemLinks) != 1 {
		return problem.New(problem.Invalid, "", "the BMC manages %d systems %.200q", len(systems.ItemLinks), systems.ItemLinks).
			WithRemedy("add the path of the machine's system to the BMC address")
	}
	p.systemPath = systems.ItemLinks[0]
	return nil
}

func (p *redfishConn) close() { p.transport.CloseIdleConnections() }

// httpProblem turns an HTTP status or a certificate error into a problem, and returns other errors unchanged.
func httpProblem(err error) error {
	if failure, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return problem.New(problem.Invalid, "", "the certificate is not trusted: %v", failure.Err).
			WithRemedy("set bmc_ca_file on the conductor, or run berth machine enroll -update -insecure-tls")
	}
	response, ok := errors.AsType[*common.Error](err)
	if !ok || response.HTTPReturnedStatusCode == 0 {
		return err
	}
	kind := problem.Conflict
	switch response.HTTPReturnedStatusCode {
	case http.StatusUnauthorized, http.StatusForbidden:
		return errCredentials()
	case http.StatusBadRequest, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotImplemented:
		kind = problem.Unsupported
	}
	return problem.New(kind, "", "HTTP status %d: %.200q", response.HTTPReturnedStatusCode, response.Message).
		WithRemedy("check the BMC's address, settings and event log, or reset the BMC")
}

// system reads the machine's ComputerSystem resource. Every command starts with it.
func (p *redfishConn) system(ctx context.Context) (*redfish.ComputerSystem, error) {
	p.ctx = ctx
	system, err := redfish.GetComputerSystem(p.api, p.systemPath)
	return system, httpProblem(err)
}

func (p *redfishConn) info(ctx context.Context) (Info, error) {
	system, err := p.system(ctx)
	if err != nil {
		return Info{}, err
	}
	info := Info{Vendor: system.Manufacturer, Model: system.Model, SystemUUID: system.UUID}
	if managers, _ := system.ManagedBy(); len(managers) > 0 {
		info.Firmware = managers[0].FirmwareVersion
	}
	return info, nil
}

func (p *redfishConn) power(ctx context.Context) (Power, error) {
	system, err := p.system(ctx)
	switch {
	case err != nil:
		return "", err
	case system.PowerState == redfish.OnPowerState:
		return On, nil
	case system.PowerState == redfish.OffPowerState:
		return Off, nil
	}
	return Changing, nil
}

var resetTypes = map[Action]redfish.ResetType{
	PowerOn: redfish.OnResetType, PowerOff: redfish.ForceOffResetType,
	Shutdown: redfish.GracefulShutdownResetType, Reset: redfish.ForceRestartResetType,
}

func (p *redfishConn) setPower(ctx context.Context, action Action) error {
	system, err := p.system(ctx)
	if err != nil {
		return err
	}
	reset := resetTypes[action]
	if len(system.SupportedResetTypes) > 0 && !slices.Contains(system.SupportedResetTypes, reset) {
		if action != PowerOn || !slices.Contains(system.SupportedResetTypes, redfish.ForceOnResetType) {
			return problem.New(problem.Unsupported, "", "reset type %q is not supported", reset)
		}
		reset = redfish.ForceOnResetType
	}
	err = httpProblem(system.Reset(reset))
	// Some BMCs reject a command for the state that the machine is already in.
	redundant := action == PowerOn && system.PowerState == redfish.OnPowerState ||
		(action == PowerOff || action == Shutdown) && system.PowerState == redfish.OffPowerState
	if redundant && (problem.Is(err, problem.Conflict) || problem.Is(err, problem.Unsupported)) {
		return nil
	}
	return err
}

var bootTargets = map[Device]redfish.BootSourceOverrideTarget{
	NoOverride: redfish.NoneBootSourceOverrideTarget, Network: redfish.PxeBootSourceOverrideTarget, Disk: redfish.HddBootSourceOverrideTarget,
}

func (p *redfishConn) boot(ctx context.Context) (Device, error) {
	system, err := p.system(ctx)
	switch {
	case err != nil:
		return "", err
	case system.Boot.BootSourceOverrideTarget == "":
		return "", problem.New(problem.Unsupported, "", "the boot override is not reported")
	case system.Boot.BootSourceOverrideEnabled == redfish.DisabledBootSourceOverrideEnabled:
		return NoOverride, nil
	}
	for device, target := range bootTargets {
		if target == system.Boot.BootSourceOverrideTarget {
			return device, nil
		}
	}
	return Other, nil
}

var bootModes = map[string]redfish.BootSourceOverrideMode{
	"bios": redfish.LegacyBootSourceOverrideMode, "uefi": redfish.UEFIBootSourceOverrideMode,
}

// setBoot sets the boot override. It sends the firmware mode only if the mode changes, because
// some BMCs reject the property.
func (p *redfishConn) setBoot(ctx context.Context, boot Boot) error {
	system, err := p.system(ctx)
	if err != nil {
		return err
	}
	override := redfish.Boot{BootSourceOverrideTarget: bootTargets[boot.Device], BootSourceOverrideEnabled: redfish.OnceBootSourceOverrideEnabled}
	if mode := system.Boot.BootSourceOverrideMode; mode != "" && mode != bootModes[boot.Firmware] {
		override.BootSourceOverrideMode = bootModes[boot.Firmware]
	}
	if boot.Persistent {
		persistent := override
		persistent.BootSourceOverrideEnabled = redfish.ContinuousBootSourceOverrideEnabled
		if err := httpProblem(system.SetBoot(persistent)); !problem.Is(err, problem.Unsupported) {
			return err
		}
	}
	return httpProblem(system.SetBoot(override))
}

func (p *redfishConn) serial(ctx context.Context) (*ipmi, error) {
	system, err := p.system(ctx)
	if err != nil {
		return nil, err
	}
	enabled, port := system.SerialConsole.IPMI.ServiceEnabled, system.SerialConsole.IPMI.Port
	if !enabled { // before Redfish 2020.3 only the manager describes the console
		managers, _ := system.ManagedBy()
		for _, manager := range managers {
			if network, err := manager.NetworkProtocol(); err == nil && network != nil && network.IPMI.ProtocolEnabled {
				enabled, port = true, int(network.IPMI.Port)
			}
		}
	}
	if !enabled {
		return nil, problem.New(problem.Unsupported, "", "the serial console requires IPMI, which is disabled").
			WithRemedy("enable IPMI over LAN and serial-over-LAN in the BMC")
	}
	return newIPMI(net.JoinHostPort(p.base.Hostname(), strconv.Itoa(cmp.Or(port, 623))), p.endpoint), nil
}
