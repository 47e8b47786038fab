package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// lanConfig is the format string of ipmi_sim's lan.conf. Its arguments are the UDP port, the path
// of this program, the machine's directory and the serial port's address.
const lanConfig = `name "bmc"
set_working_mc 0x20
startlan 1
  addr 127.0.0.1 %d
  priv_limit admin
  allowed_auths_user md5
  allowed_auths_operator md5
  allowed_auths_admin md5
  guid a123456789abcdefa123456789abcdef
endlan
chassis_control "%s chassis %s"
sol "tcp:%s" 115200
user 2 true "` + username + `" "` + password + `" admin 10 md5
`

// controller describes a BMC with an event log and one temperature sensor, "Inlet", at 23 °C.
const controller = `mc_setbmc 0x20
mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02 persist_sdr
sel_enable 0x20 1000 0x0a
sensor_add 0x20 0 1 0x01 0x01
sensor_set_value 0x20 0 1 23 0
sensor_set_event_support 0x20 0 1 enable scanning none 000000000000000 000000000000000 000000000000000 000000000000000
main_sdr_add 0x20 0 0 0x51 1 48 0x20 0 1 7 1 0x45 0x40 1 1 0 0 0 0 0 0 0 1 0 0 1 0 0 0 0 0 0 0 0 0 0xff 0 0 0 0 0 0 0 0 0 0 0 0 0xc5 0x49 0x6e 0x6c 0x65 0x74
mc_enable 0x20
`

// runIPMISim runs ipmi_sim as the machine's BMC until ctx is cancelled.
func runIPMISim(ctx context.Context, m *machine) error {
	packages, err1 := openIPMI(ctx)
	self, err2 := os.Executable()
	serial, err3 := net.Listen("tcp", "127.0.0.1:0")
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	defer serial.Close()
	port := 6230 + m.number
	if err := errors.Join(os.WriteFile(m.path("lan.conf"), fmt.Appendf(nil, lanConfig, port, self, m.dir, serial.Addr()), 0o600),
		os.WriteFile(m.path("bmc.emu"), []byte(controller), 0o600)); err != nil {
		return err
	}
	libraries, _ := filepath.Glob(filepath.Join(packages, "usr/lib/*-linux-gnu"))
	sim := exec.CommandContext(ctx, filepath.Join(packages, "usr/bin/ipmi_sim"), "-n", "-c", "lan.conf", "-f", "bmc.emu", "-s", m.dir)
	sim.Dir, sim.Env = m.dir, []string{"LD_LIBRARY_PATH=" + strings.Join(libraries, ":")}
	sim.Stdout, sim.Stderr = os.Stderr, os.Stderr
	sim.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := sim.Start(); err != nil {
		return err
	}
	go func() { // returns when the listener is closed
		for conn, err := serial.Accept(); err == nil; conn, err = serial.Accept() {
			m.attach(conn)
			_, _ = io.Copy(keyboard{m}, conn)
			_ = conn.Close()
		}
	}()
	for !listensOnUDP(port) && ctx.Err() == nil {
		time.Sleep(20 * time.Millisecond)
	}
	err := errors.Join(m.ready(fmt.Sprintf("ipmi://127.0.0.1:%d", port)), sim.Wait())
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("ipmi_sim exited: %w", err)
}

func listensOnUDP(port int) bool {
	sockets, _ := os.ReadFile("/proc/self/net/udp")
	return strings.Contains(string(sockets), fmt.Sprintf(":%04X ", port))
}

// chassis implements ipmi_sim's chassis_control commands.
type chassis struct {
	machine *machine
	mu      sync.Mutex
	// boot is "pxe", "default" (the disk) or "none".
	boot string
}

func serveChassis(m *machine) (io.Closer, error) {
	listener, err := net.Listen("unix", m.path("chassis"))
	if err != nil {
		return nil, err
	}
	server := &http.Server{Handler: &chassis{machine: m, boot: "none"}, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }() // returns when the server is closed
	return server, nil
}

func (c *chassis) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	args := r.URL.Query()["arg"]
	for i := 1; i < len(args); i++ {
		switch {
		case args[0] == "get" && args[i] == "boot":
			fmt.Fprintf(w, "boot:%s\n", c.boot)
		case args[0] == "get" && args[i] == "power" && c.machine.Powered():
			fmt.Fprintln(w, "power:1")
		case args[0] == "get":
			fmt.Fprintf(w, "%s:0\n", args[i])
		case args[0] == "set" && i+1 < len(args):
			if err := c.set(args[i], args[i+1]); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			i++
		}
	}
}

func (c *chassis) set(name, value string) error {
	m, device := c.machine, map[string]string{"pxe": "pxe", "default": "disk"}[c.boot]
	switch name + " " + value {
	case "power 1":
		return m.PowerOn(device)
	case "power 0":
		return m.PowerOff(false)
	case "shutdown 1":
		return m.PowerOff(true)
	case "reset 1":
		return errors.Join(m.PowerOff(false), m.PowerOn(device))
	}
	if name == "boot" {
		c.boot = value
	}
	return nil
}

func callChassis(dir string, args []string) error {
	client := http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", filepath.Join(dir, "chassis"))
	}}}
	response, err := client.Get("http://chassis/?" + url.Values{"arg": args}.Encode())
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err = io.Copy(os.Stdout, response.Body); response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return err
}
