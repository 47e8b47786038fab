package bmc

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/internal/lib/debs"
	"github.com/berthd/berth/internal/testkit/suite"
)

const simConfig = `name "bmc"
set_working_mc 0x20
startlan 1
  addr 127.0.0.1 %d
  priv_limit admin
  allowed_auths_user md5
  allowed_auths_operator md5
  allowed_auths_admin md5
  guid a123456789abcdefa123456789abcdef
endlan
chassis_control "/bin/sh chassis"
sol "tcp:%s" 115200
user 2 true "` + username + `" "` + password + `" admin 10 md5
`

// simController has the temperature sensor "Inlet" at 23 °C, and two events.
const simController = `mc_setbmc 0x20
mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02 persist_sdr
sel_enable 0x20 1000 0x0a
sel_add 0x20 2 0 0 0 0 0x20 0 4 0x01 1 0x01 0x09 0xff 0xff
sel_add 0x20 2 0 0 0 0 0x20 0 4 0x0c 2 0x6f 0x01 0xff 0xff
sensor_add 0x20 0 1 0x01 0x01
sensor_set_value 0x20 0 1 23 0
sensor_set_event_support 0x20 0 1 enable scanning none 000000000000000 000000000000000 000000000000000 000000000000000
main_sdr_add 0x20 0 0 0x51 1 48 0x20 0 1 7 1 0x45 0x40 1 1 0 0 0 0 0 0 0 1 0 0 1 0 0 0 0 0 0 0 0 0 0xff 0 0 0 0 0 0 0 0 0 0 0 0 0xc5 0x49 0x6e 0x6c 0x65 0x74
mc_enable 0x20
`

// simChassis keeps the power state and the boot device in files.
const simChassis = `case "$1 $2" in
"set shutdown") echo 0 >power ;;
set*) echo "$3" >"$2" ;;
get*) echo "$2:$(cat "$2")" ;;
esac
`

// startIPMISim runs OpenIPMI's simulator, with a serial port that echoes its input.
func startIPMISim(t *testing.T) Endpoint {
	if _, err := exec.LookPath("apt-get"); err != nil {
		t.Skip("ipmi_sim comes from Debian's openipmi package")
	}
	packages, err := debs.Cached(t.Context(), runtime.GOARCH, "openipmi", "libopenipmi0", "libpopt0")
	must(t, err)
	serial, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { serial.Close() })
	go func() {
		for conn, err := serial.Accept(); err == nil; conn, err = serial.Accept() {
			go func() { defer conn.Close(); io.Copy(conn, conn) }()
		}
	}()
	reserved, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	port := reserved.LocalAddr().(*net.UDPAddr).Port

	dir := t.TempDir()
	for name, content := range map[string]string{
		"lan.conf": fmt.Sprintf(simConfig, port, serial.Addr()), "bmc.emu": simController, "chassis": simChassis, "power": "0", "boot": "none",
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}
	libraries, _ := filepath.Glob(filepath.Join(packages, "usr/lib/*-linux-gnu"))
	sim := exec.CommandContext(t.Context(), filepath.Join(packages, "usr/bin/ipmi_sim"), "-n", "-c", "lan.conf", "-f", "bmc.emu", "-s", dir)
	sim.Dir, sim.Env = dir, append(os.Environ(), "LD_LIBRARY_PATH="+strings.Join(libraries, ":"))
	sim.Stdout, sim.Stderr = t.Output(), t.Output()
	sim.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	reserved.Close()
	must(t, sim.Start())
	t.Cleanup(func() { sim.Wait() })

	e := Endpoint{Address: fmt.Sprintf("ipmi://127.0.0.1:%d", port), Username: username, Password: password}
	probe := newClient(t, e)
	eventually(t, "ipmi_sim to answer", func() bool { _, err := probe.Power(t.Context()); return err == nil })
	probe.Close()
	return e
}

func TestIPMISimHealth(t *testing.T) {
	t.Parallel()
	c := newClient(t, startIPMISim(t))
	sensors, err := c.Sensors(t.Context())
	must(t, err)
	if got := formatSensors(sensors); got != "Inlet=23 degrees C ok" {
		t.Error(got)
	}
	events, err := c.Events(t.Context())
	must(t, err)
	if len(events) != 2 || !strings.Contains(events[0].Message, "Temperature") ||
		!strings.Contains(events[1].Message, "Uncorrectable ECC") || events[1].Severity != "critical" {
		t.Errorf("events: %+v", events)
	}
	// The simulator has only cipher suite 3, so the client must have fallen back to it.
	if info, err := c.Info(t.Context()); err != nil || info.CipherSuite != 3 || info.Model != "0x0f02" {
		t.Errorf("Info: %+v, %v", info, err)
	}
}

// TestConsoleOutlivesSessionTimeout idles for longer than the 30 s after which ipmi_sim expires a session.
func TestConsoleOutlivesSessionTimeout(t *testing.T) {
	suite.Full(t)
	t.Parallel()
	c, out := newClient(t, startIPMISim(t)), &lockedBuffer{}
	in, keys := io.Pipe()
	ended := make(chan error, 1)
	go func() { ended <- c.Console(t.Context(), in, out) }()
	time.Sleep(35 * time.Second)
	go io.WriteString(keys, "still here")
	eventually(t, "the echo", func() bool { return out.String() == "still here" || len(ended) > 0 })
	keys.Close()
	must(t, <-ended)
}
