package daemon

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	supervise "github.com/berthd/berth/internal/lib/daemon"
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
	done        <-chan struct{}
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
	log, err := supervise.CreateLog(filepath.Join(dir, logFile))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd := exec.Command("containerd", "--config", config, "--address", socket, "--log-level", "error",
		"--root", filepath.Join(dir, "root"), "--state", filepath.Join(dir, "state"))
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")} // notably without systemd's NOTIFY_SOCKET
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	done, err := supervise.Spawn(cmd)
	if err != nil {
		return nil, err
	}
	return &process{cmd: cmd, dir: dir, socket: socket, done: done}, nil
}

func (p *process) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *process) rotateLog() { supervise.RotateLog(filepath.Join(p.dir, logFile)) }

func (p *process) lastLogLine() string { return supervise.LastOutput(filepath.Join(p.dir, logFile)) }

func (p *process) stop() {
	_ = supervise.Stop(context.Background(), 5*time.Second, func() (int, bool) { return p.cmd.Process.Pid, !p.exited() })
	os.Remove(p.socket)
	os.Remove(p.socket + ".ttrpc")
}
