package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const faultServer = "10.77.0.1:7461"

// faultLab is a server, a conductor and hosts on the bridge of e2e/metallab, in a network namespace.
type faultLab struct {
	t    *testing.T
	work string
	env  []string
	api  *client.Client
	// ctx ends the daemons.
	ctx     context.Context
	daemons sync.WaitGroup
	broken  atomic.Bool // a daemon has exited

	faulty sync.Map // the revision until which remediation may touch a node, by name
	inits  sync.Map // PID 1 of each host in a namespace, by name

	mu    sync.Mutex
	hosts []string // names of all nodes with an agent
}

// newFaultLab returns nil in the parent process, which has then run the test in a child.
func newFaultLab(t *testing.T) *faultLab {
	suite.Full(t)
	if _, err := exec.LookPath("containerd"); err != nil || unable() != "" || runtime.GOARCH != "amd64" {
		t.Skip("needs root and containerd on amd64")
	}
	const variable = "BERTH_FAULT_LAB"
	prepared := os.Getenv(variable)
	if prepared == "" {
		encoded, _ := json.Marshal(prepareFaultLab(t))
		prepared = string(encoded)
	}
	if !netnstest.Enter(t, "BERTH_BINARY="+filepath.Join(bin, "berth"), variable+"="+prepared) {
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	l := &faultLab{t: t, ctx: ctx, work: filepath.Join(root, "faults"), hosts: []string{"conductor"}}
	var variables map[string]string
	var err error
	l.api, err = client.New(client.Config{Address: faultServer})
	if err := errors.Join(err, json.Unmarshal([]byte(prepared), &variables), os.CopyFS(l.work, os.DirFS("testdata/faults"))); err != nil {
		t.Fatal(err)
	}
	l.env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "HOME=" + l.work, "NO_COLOR=1", "BERTH_ADDR=" + faultServer}
	for name, value := range variables {
		l.env = append(l.env, name+"="+value)
	}
	t.Cleanup(func() { l.cleanup(cancel) })

	l.shell(t, `$LAB network; echo secret >password; mkdir -p /run/root/dev; touch /run/root/dev/kmsg
		berth machine ramdisk build -root $PACKAGES -o /run/boot`)
	l.daemon("server", "BERTH_INSECURE=true BERTH_SERVER_HEARTBEAT_TTL=30s exec berth server -name s1 -data-dir $PWD/server -bootstrap-expect 1 -grpc-addr "+faultServer)
	l.daemon("conductor", "exec berth agent -name conductor -data-dir $PWD/conductor -drivers metal -config agent.hcl -config conductor.hcl")
	l.awaitNode(t, "conductor")
	l.daemons.Go(l.watchNodes)
	l.shell(t, "berth apply -f policies.hcl")
	l.startHost(t, "spare1")
	l.startHost(t, "spare2")
	return l
}

// prepareFaultLab returns the variables of prepareLab. IMAGE boots an agent from an ext4 root disk.
func prepareFaultLab(t *testing.T) map[string]string {
	v, g, files := prepareLab(t, "faults"), guest.For(t, "amd64"), t.TempDir()
	runTool(t, "sh", "-ec", `cp testdata/faults/agent.hcl testdata/faults/guest.* "$0"; cp "$1" "$0/berthd"; cd "$0"
		mkdir -p usr/bin proc sys dev run tmp; mv berthd usr/bin; echo intact >usr/library`, files, filepath.Join(bin, "berthd"))
	binary, err := os.Stat(filepath.Join(bin, "berthd"))
	if err != nil {
		t.Fatal(err)
	}
	err = g.Disk(t.Context(), v["IMAGE"], "mount -t ext4 -o errors=remount-ro /dev/vda2 /mnt", "cp -af /bin /mnt", "killall acpid", "exec switch_root /mnt /bin/sh /guest.sh")
	if err := errors.Join(err, g.AddRoot(t.Context(), v["IMAGE"], files, (binary.Size()>>20+48)<<20)); err != nil {
		t.Fatal(err)
	}
	return v
}

func (l *faultLab) cleanup(stopDaemons func()) {
	if l.t.Failed() {
		out, _ := l.command(l.ctx, "berth node list; berth machine list; for i in $(berth incident list -t '{{range .}}{{.id}} {{end}}'); do berth incident status $i; done").CombinedOutput()
		l.t.Logf("%s", out)
		(&cluster{t: l.t, work: l.work}).showLogs()
		showConsoles(l.t, l.work)
	}
	stopDaemons()
	l.daemons.Wait()
	_ = l.api.Close()
	for _, group := range cgroupsBelow(l.work) { // their tasks were killed with their hosts
		_ = syscall.Rmdir(group)
	}
	for _, mount := range mountsBelow(l.work) {
		_ = syscall.Unmount(mount, syscall.MNT_DETACH)
	}
}

func (l *faultLab) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sh", "-ec", script)
	cmd.Dir, cmd.Env = l.work, l.env
	return cmd
}

func (l *faultLab) shell(t *testing.T, script string) string {
	t.Helper()
	out, err := l.command(l.ctx, script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// start starts a script that logs to NAME.log. It is killed when the test ends.
func (l *faultLab) start(name, script string, cloneflags uintptr) (*exec.Cmd, error) {
	cmd := l.command(l.ctx, "exec >>"+name+".log 2>&1; "+script)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: cloneflags, Pdeathsig: syscall.SIGKILL}
	return cmd, cmd.Start()
}

func (l *faultLab) daemon(name, script string) {
	l.daemons.Go(func() {
		cmd, err := l.start(name, script, 0)
		if err == nil {
			err = cmd.Wait()
		}
		if l.ctx.Err() == nil {
			l.t.Errorf("%s exited: %v", name, err)
			l.broken.Store(true)
		}
	})
}

// startHost boots a host, and waits for its node.
func (l *faultLab) startHost(t *testing.T, name string) {
	const enroll = " -detach -bmc $(cat $m/bmc) -host-node $m-os -username admin -password-file password "
	awaitShell := func(script string) {
		l.await(t, script, func() bool { return l.command(l.ctx, script).Run() == nil })
	}
	l.mu.Lock()
	l.hosts = append(l.hosts, name)
	number := 10 + len(l.hosts)
	l.mu.Unlock()
	switch name {
	case "m1-os": // adopted
		l.shell(t, "mkdir m1; cp --sparse=always $IMAGE m1/system")
		l.daemon("m1", "exec $LAB run -number 1 -memory 384 -disk system:384 m1")
		awaitShell("test -e m1/bmc")
		l.shell(t, "m=m1; $LAB chassis m1 set boot default power 1; berth machine enroll m1"+enroll+"-adopt -cipher-suite 3 -firmware bios")
	case "m2-os": // installed by a job
		l.daemon("m2", "exec $LAB run -number 2 -redfish -disk system:384 m2")
		awaitShell("test -e m2/bmc")
		l.shell(t, "m=m2; berth machine enroll m2"+enroll+"-insecure-tls -boot-mac 52:54:00:77:00:02; berth image import host $IMAGE; berth job run -detach host.hcl")
	default:
		l.shell(t, fmt.Sprintf("mkdir %s; mount -t tmpfs -o size=256m,mode=711 data %[1]s", name))
		l.daemons.Go(func() { l.runNamespace(name, number) })
	}
	l.awaitNode(t, name)
}

// runNamespace runs a host in new namespaces, and boots it again whenever it powers off.
func (l *faultLab) runNamespace(name string, number int) {
	for boot := 1; l.ctx.Err() == nil; boot++ {
		cmd, err := l.start(name, fmt.Sprintf("exec sh namespace.sh %s 10.77.0.%d", name, number), syscall.CLONE_NEWPID|syscall.CLONE_NEWNS|syscall.CLONE_NEWNET)
		if err == nil {
			l.inits.Store(name, cmd.Process.Pid)
			err = l.command(l.ctx, fmt.Sprintf("ip link add %s-%d up master metal type veth peer name eth0 address 52:54:00:78:00:%d netns %d", name, boot, number, cmd.Process.Pid)).Run()
			err = errors.Join(err, cmd.Wait())
		}
		if err != nil && l.ctx.Err() == nil {
			l.t.Errorf("host %s: %v", name, err)
			l.broken.Store(true)
			return
		}
	}
}

// on runs a script on a host.
func (l *faultLab) on(t *testing.T, host, script string) {
	t.Helper()
	var out []byte
	var err error
	if pid, ok := l.inits.Load(host); ok {
		out, err = exec.CommandContext(l.ctx, "nsenter", "--target", fmt.Sprint(pid), "--mount", "--net", "--pid", "sh", "-ec", script+"; echo done").CombinedOutput()
	} else if host == "conductor" {
		out, err = l.command(l.ctx, script+"; echo done").CombinedOutput()
	} else {
		var conn net.Conn
		l.await(t, "the shell of "+host, func() bool {
			conn, err = (&net.Dialer{}).DialContext(l.ctx, "tcp", "10.77.0.5"+host[1:2]+":7000")
			return err == nil
		})
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(faultTimeout))
		fmt.Fprintf(conn, "{ %s\n} </dev/null >/dev/null 2>/dev/console && echo done || echo fail; exit\n", script)
		out, err = io.ReadAll(io.LimitReader(conn, int64(len("done\n"))))
	}
	if err != nil || !strings.HasSuffix(string(out), "done\n") {
		t.Fatalf("%s on %s: %v\n%s", script, host, err, out)
	}
}

// watchNodes fails the test if a node without an injected fault is held, drained or made ineligible,
// or if a reinstalled host joins as an eligible node.
func (l *faultLab) watchNodes() {
	err := l.api.Events(l.ctx, &berthv1.StreamEventsRequest{Topics: []string{"node"}}, func(e *berthv1.Event) error {
		n := e.GetNode()
		if n == nil || n.IsMachine() {
			return nil
		}
		until, faulty := l.faulty.Load(n.GetName())
		faulty = faulty && n.GetModifyRevision() <= until.(uint64)
		if !faulty && !inService(n) {
			l.t.Errorf("healthy node %s was touched: %s, hold %v, drain %v", n.GetName(), n.GetEligibility(), n.GetHold(), n.GetDrain())
		}
		if faulty && e.GetType() == "created" && inService(n) {
			l.t.Errorf("reinstalled node %s is in service before its incident is resolved", n.GetName())
		}
		return nil
	})
	if l.ctx.Err() == nil {
		l.t.Errorf("watching the nodes: %v", err)
	}
}

func inService(n *berthv1.Node) bool {
	return n.GetHold() == nil && n.GetDrain() == nil && n.GetEligibility() == berthv1.Node_eligible
}

// faultTimeout allows for emulated boots on a busy host.
const faultTimeout = 20 * time.Minute

func (l *faultLab) await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(faultTimeout); !done(); time.Sleep(time.Second) {
		if time.Now().After(deadline) || l.broken.Load() {
			t.Fatalf("gave up waiting for %s", what)
		}
	}
}

// node returns nil unless exactly one node has the name.
func (l *faultLab) node(t *testing.T, name string) *berthv1.Node {
	n, _ := l.api.Nodes.GetNode(t.Context(), &berthv1.GetNodeRequest{NodeId: name})
	return n
}

func (l *faultLab) awaitNode(t *testing.T, name string) {
	t.Helper()
	l.await(t, "node "+name, func() bool { return l.node(t, name).GetStatus() == berthv1.Node_ready })
}

// incident returns a node's latest incident with a fault, or nil.
func (l *faultLab) incident(t *testing.T, node, condition string) *berthv1.Incident {
	list, _ := l.api.Incidents.ListIncidents(t.Context(), &berthv1.ListIncidentsRequest{Node: node})
	for _, in := range list.GetIncidents() {
		if slices.ContainsFunc(in.GetFaults(), func(f *berthv1.IncidentFault) bool { return f.GetCondition().GetType() == condition }) {
			in, _ = l.api.Incidents.GetIncident(t.Context(), &berthv1.GetIncidentRequest{Id: in.GetId()})
			return in
		}
	}
	return nil
}

// runService starts a job on a node, and returns its allocation.
func (l *faultLab) runService(t *testing.T, job, node string) (a *berthv1.Alloc) {
	t.Helper()
	l.shell(t, fmt.Sprintf("sed 's/JOB/%s/; s/NODE/%s/' work.hcl | berth job run -detach -", job, node))
	l.await(t, "job "+job, func() bool { a = l.running(t, job); return a != nil })
	if a.GetNodeName() != node {
		t.Fatalf("job %s runs on %s, want %s", job, a.GetNodeName(), node)
	}
	return a
}

// running returns a job's running allocation, or nil.
func (l *faultLab) running(t *testing.T, job string) *berthv1.Alloc {
	list, _ := l.api.Allocs.ListAllocs(t.Context(), &berthv1.ListAllocsRequest{Filter: fmt.Sprintf(`job == %q and status == "running" and desired == "run"`, job)})
	if len(list.GetAllocs()) == 0 {
		return nil
	}
	return list.GetAllocs()[0]
}
