// Package cephtest runs a Ceph cluster of one monitor and one OSD, for tests and demos. It uses the
// programs in PATH, which may be installed or unpacked (make ceph).
//
// The cluster has no manager, so it reports a capacity of 0.
package cephtest

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// Pool is the cluster's RBD pool.
	Pool = "rbd"
	// User has the usual capabilities of an RBD client, and no others.
	User = "berth"
)

// Cluster is a running cluster.
type Cluster struct {
	// Monitor is the monitor's address, as HOST:PORT.
	Monitor string
	// Key is the key of User.
	Key string
	// Conf is the path of a ceph.conf with the administrator's keyring.
	Conf string

	dir     string
	daemons []*exec.Cmd
}

// Available returns an error if a program is missing.
func Available() error {
	for _, program := range []string{"ceph-mon", "ceph-osd", "monmaptool", "ceph-authtool", "ceph", "rbd"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%s is not in PATH: run make ceph", program)
		}
	}
	return nil
}

// Start starts a cluster on loopback that stops with the test, or skips the test if Ceph is
// missing. It takes about 10 s.
func Start(t testing.TB) *Cluster {
	t.Helper()
	if err := Available(); err != nil {
		t.Skip(err)
	}
	c, err := Launch(t.Context(), t.TempDir(), "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Stop)
	return c
}

// Launch starts a cluster in an empty directory, on a local IPv4 address. The caller must call Stop.
func Launch(ctx context.Context, dir, address string) (*Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	listener, err := net.Listen("tcp", net.JoinHostPort(address, "0"))
	if err != nil {
		return nil, err
	}
	c := &Cluster{Monitor: listener.Addr().String(), Conf: filepath.Join(dir, "ceph.conf"), dir: dir}
	_ = listener.Close()
	if err := c.launch(ctx, address); err != nil {
		c.Stop()
		return nil, fmt.Errorf("starting Ceph in %s: %w", dir, err)
	}
	return c, nil
}

func (c *Cluster) launch(ctx context.Context, address string) error {
	fsid, osd := uuid.NewString(), uuid.NewString()
	if err := os.WriteFile(c.Conf, []byte(c.configuration(fsid, address)), 0o644); err != nil {
		return err
	}
	const prepare = `mkdir mon osd; ceph-authtool -C keyring
		key() { ceph-authtool keyring --gen-key -n "$@"; }
		key mon. --cap mon 'allow *'
		key client.admin --cap mon 'allow *' --cap osd 'allow *' --cap mgr 'allow *' --cap mds 'allow *'
		key mds.a --cap mon 'allow profile mds' --cap osd 'allow *' --cap mds 'allow *'
		key client.berth --cap mon 'profile rbd' --cap osd 'profile rbd pool=rbd'
		key osd.0 --cap mon 'allow profile osd' --cap osd 'allow *'
		monmaptool --create --addv a "[v2:$1]" --fsid "$2" monmap
		ceph-mon --mkfs -i a --monmap monmap --keyring keyring; cp keyring mon/
		ceph-osd -i 0 --mkfs --osd-uuid "$3" --no-mon-config`
	if _, err := c.Run(ctx, "sh", "-ec", prepare, "sh", c.Monitor, fsid, osd); err != nil {
		return err
	}
	if err := c.spawn("ceph-mon", "a"); err != nil {
		return err
	}
	const configure = `ceph osd create "$1"; ceph osd set-require-min-compat-client mimic; ceph osd pool create rbd 8`
	if _, err := c.Run(ctx, "sh", "-ec", configure, "sh", osd); err != nil {
		return err
	}
	if err := c.spawn("ceph-osd", "0"); err != nil {
		return err
	}
	if _, err := c.Run(ctx, "rbd", "pool", "init", Pool); err != nil {
		return err
	}
	var err error
	c.Key, err = c.Run(ctx, "ceph-authtool", "keyring", "-n", "client."+User, "--print-key")
	return err
}

func (c *Cluster) configuration(fsid, address string) string {
	lines := []string{
		"[global]", "fsid=" + fsid, "mon_host=v2:" + c.Monitor, "public_addr=" + address, "keyring=DIR/keyring", "run_dir=DIR", "crash_dir=DIR",
		"admin_socket=", "log_file=DIR/$name.log", "mon_cluster_log_file=DIR/cluster.log", "mon_data=DIR/mon", "osd_data=DIR/osd", "mds_data=DIR",
		"osd_pool_default_size=1", "osd_pool_default_pg_autoscale_mode=off", "mon_allow_pool_size_one=true", "mon_warn_on_pool_no_redundancy=false",
		"auth_allow_insecure_global_id_reclaim=false", "osd_crush_chooseleaf_type=0", "mon_data_avail_warn=1", "mon_data_avail_crit=1",
		"paxos_propose_interval=0.05", "bluestore_block_size=10737418240",
	}
	program, _ := exec.LookPath("ceph-osd")
	for option, dir := range map[string]string{"erasure_code_dir": "ceph/erasure-code", "osd_class_dir": "rados-classes"} {
		if found, _ := filepath.Glob(filepath.Join(filepath.Dir(program), "../lib/*", dir)); len(found) > 0 {
			lines = append(lines, option+"="+found[0])
		}
	}
	return strings.ReplaceAll(strings.Join(lines, "\n"), "=DIR", "="+c.dir) + "\n"
}

func (c *Cluster) spawn(program, id string) error {
	cmd := exec.Command(program, "-f", "-i", id, "-c", c.Conf)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	c.daemons = append(c.daemons, cmd)
	return nil
}

// Run runs a program, such as ceph or rbd, as the administrator, and returns its trimmed output.
func (c *Cluster) Run(ctx context.Context, program string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env, cmd.Stderr, cmd.WaitDelay = c.dir, append(os.Environ(), "CEPH_CONF="+c.Conf), &stderr, time.Second
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, stderr.String())
	}
	return strings.TrimSpace(string(out)), nil
}

// Access returns the settings and credentials of a storage pool in the cluster.
func (c *Cluster) Access(name string) *berthv1.PoolAccess {
	spec := &berthv1.RBDPool{Monitors: []string{c.Monitor}, Pool: Pool, User: User, Client: "auto"}
	return &berthv1.PoolAccess{Name: name, Spec: &berthv1.StoragePool{Rbd: spec}, Credentials: map[string]string{"key": c.Key}}
}

// StartFilesystem adds a CephFS filesystem, which needs ceph-mds. It returns the key of a new user who
// can write to it.
func (c *Cluster) StartFilesystem(ctx context.Context, user string) (key string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	if _, err := c.Run(ctx, "sh", "-ec", `ceph osd pool create meta 8; ceph osd pool create data 8; ceph fs new fs meta data`); err != nil {
		return "", err
	}
	if err := c.spawn("ceph-mds", "a"); err != nil {
		return "", err
	}
	const authorize = `for i in $(seq 300); do ceph mds stat | grep -q up:active && break; sleep 1; done
		ceph fs authorize fs "$1" / rwps >/dev/null; ceph auth get-key "$1"`
	return c.Run(ctx, "sh", "-ec", authorize, "sh", "client."+user)
}

// Pause makes the cluster hang until resume is called.
func (c *Cluster) Pause() (resume func()) {
	signal := func(s syscall.Signal) {
		for _, d := range c.daemons {
			_ = d.Process.Signal(s)
		}
	}
	signal(syscall.SIGSTOP)
	return func() { signal(syscall.SIGCONT) }
}

// Stop kills the daemons.
func (c *Cluster) Stop() {
	for _, d := range c.daemons {
		_ = d.Process.Kill()
		_ = d.Wait()
	}
	c.daemons = nil
}
