package daemon

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"
)

const logFile = "containerd.log"

// privateConfig works for containerd 1.6 to 2.x. It disables the plugins that use paths outside
// the daemon's own directories or load kernel modules.
const privateConfig = `version = 2
imports = []
disabled_plugins = [
  "io.containerd.grpc.v1.cri",
  "io.containerd.cri.v1.images",
  "io.containerd.cri.v1.runtime",
  "io.containerd.internal.v1.opt",
  "io.containerd.nri.v1.nri",
  "io.containerd.snapshotter.v1.aufs",
]
`

// process is a private containerd.
type process struct {
	cmd         *exec.Cmd
	dir, socket string
	done        chan struct{}
}

// privateSocket returns a socket path in dir, or one in /run if the path would exceed containerd's
// limit of 104 bytes.
func privateSocket(dir string) string {
	if path := filepath.Join(dir, "containerd.sock"); len(path+".ttrpc") <= 104 {
		return path
	}
	sum := sha256.Sum256([]byte(dir))
	return fmt.Sprintf("/run/berth-containerd-%x.sock", sum[:8])
}

func startProcess(dir, socket string) (*process, error) {
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return nil, err
	}
	config := filepath.Join(dir, "config.toml")
	if old, _ := os.ReadFile(config); string(old) != privateConfig { // avoid writing: the disk may be full
		if err := os.WriteFile(config, []byte(privateConfig), 0o600); err != nil {
			return nil, err
		}
	}
	log, err := os.Create(filepath.Join(dir, logFile))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd := exec.Command("containerd", "--config", config, "--address", socket, "--log-level", "error",
		"--root", filepath.Join(dir, "root"), "--state", filepath.Join(dir, "state"))
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")} // notably without systemd's NOTIFY_SOCKET
	// A separate session protects containerd from Ctrl-C, so that the agent can still stop the
	// containers.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	p := &process{cmd: cmd, dir: dir, socket: socket, done: make(chan struct{})}
	started := make(chan error)
	go func() {
		defer close(p.done)
		runtime.LockOSThread() // Pdeathsig fires when the parent thread exits
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		_ = cmd.Wait()
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	return p, nil
}

func (p *process) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *process) lastLogLine() string {
	data, _ := os.ReadFile(filepath.Join(p.dir, logFile))
	text := strings.TrimSpace(string(data))
	return text[strings.LastIndexByte(text, '\n')+1:]
}

func (p *process) stop() {
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	kill := time.AfterFunc(5*time.Second, func() { _ = p.cmd.Process.Kill() })
	defer kill.Stop()
	<-p.done
	os.Remove(p.socket)
	os.Remove(p.socket + ".ttrpc")
}
