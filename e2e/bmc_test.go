package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/internal/testkit/bmcsim"
)

// agentMachine is a machine whose whole system is an agent process. While the file NAME.broken exists, it powers on
// and starts no agent.
type agentMachine struct {
	template    *exec.Cmd
	log, broken string

	mu      sync.Mutex
	on      bool
	running *daemon
}

// cmdBMC puts a running agent behind an emulated BMC, which measures power unless the watts are 0: bmc n1 WATTS
//
// It sets n1_ipmi and n1_redfish to the BMC's addresses. The user is admin, with the password secret.
func cmdBMC(ts *testscript.TestScript, _ bool, args []string) {
	c, name := clusterOf(ts), args[0]
	watts, err := strconv.ParseUint(args[1], 10, 16)
	ts.Check(err)
	d := c.daemons[name]
	delete(c.daemons, name)
	m := &agentMachine{template: d.cmd, log: c.log(name), broken: filepath.Join(c.work, name+".broken"), on: true, running: d}
	b, err := bmcsim.Start(bmcsim.Config{Machine: m, Username: "admin", Password: "secret", OnWatts: uint16(watts), OffWatts: 10})
	ts.Check(err)
	ts.Defer(func() {
		b.Close()
		_ = m.PowerOff(true)
	})
	ts.Setenv(name+"_ipmi", b.IPMI())
	ts.Setenv(name+"_redfish", b.Redfish())
}

func (m *agentMachine) Powered() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.on
}

func (m *agentMachine) PowerOn(string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.on = true
	if _, err := os.Stat(m.broken); err == nil {
		return nil
	}
	log, err := os.OpenFile(m.log, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer log.Close()
	d := &daemon{cmd: exec.Command(m.template.Path, m.template.Args[1:]...), ended: make(chan struct{})}
	d.cmd.Dir, d.cmd.Env, d.cmd.Stdout, d.cmd.Stderr = m.template.Dir, m.template.Env, log, log
	if err := d.cmd.Start(); err != nil {
		return err
	}
	go func() { // PowerOff waits for it
		d.err = d.cmd.Wait()
		close(d.ended)
	}()
	m.running = d
	return nil
}

func (m *agentMachine) PowerOff(graceful bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if d := m.running; d != nil {
		_ = d.cmd.Process.Signal(map[bool]syscall.Signal{true: syscall.SIGTERM, false: syscall.SIGKILL}[graceful])
		<-d.ended
	}
	m.on, m.running = false, nil
	return nil
}
