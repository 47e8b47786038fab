package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// addVMHost adds a node with 500 GiB of disk, the image debian-13 of 3 GiB, and the ISO installer.
func (c *securedCluster) addVMHost() {
	c.update(func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{
			Id: "host-1", Name: "h1", Pool: "default", Arch: "amd64", Status: berthv1.Node_ready, Eligibility: berthv1.Node_eligible,
			Hardware: &berthv1.Hardware{DiskMib: 500 << 10}, Drivers: []*berthv1.DriverInfo{{Name: "qemu", Capabilities: []string{berthv1.CapabilityStopped}}},
		})
		tx.PutImage(&berthv1.Image{Name: "debian-13", Digest: "sha256:" + strings.Repeat("a", 64), Format: "qcow2", Arch: "amd64", VirtualSize: 3 << 30})
		tx.PutImage(&berthv1.Image{Name: "installer", Digest: "sha256:" + strings.Repeat("b", 64), Format: "iso", Arch: "amd64"})
	})
}

// vmCluster stands in for the scheduler and the agents. Its caller "shop" is a developer.
type vmCluster struct{ networkCluster }

func newVMCluster(t *testing.T) vmCluster {
	c := vmCluster{newNetworkCluster(t)}
	c.tokens["shop"] = c.token("developer:shop")
	c.addVMHost()
	return c
}

func (c vmCluster) view() *state.View { return c.leader.store.View() }

// until runs the controller until the state has a property.
func (c vmCluster) until(what string, done func() bool) {
	c.t.Helper()
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { c.leader.api.LeaderLoops()["vms"](ctx) })
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			c.t.Fatalf("timed out waiting for %s: %v", what, slices.Collect(c.view().Resources("vm", "shop")))
		}
	}
}

func (c vmCluster) volume(name string) *berthv1.Volume {
	return volumerules.Find(c.view(), "shop", name)
}

// finishVolumes waits for volumes, and marks them as created.
func (c vmCluster) finishVolumes(names ...string) {
	c.t.Helper()
	c.until("the volumes", func() bool {
		return !slices.ContainsFunc(names, func(name string) bool { return c.volume(name) == nil })
	})
	for _, name := range names {
		v := proto.CloneOf(c.volume(name))
		v.Status = berthv1.Volume_ready
		c.update(func(tx *state.Tx) { tx.PutVolume(v) })
	}
}

// place creates a running allocation of an instance, with its job's current version.
func (c vmCluster) place(name string, index uint32) *berthv1.Alloc {
	job := c.view().Job("shop", name)
	g := job.GetGroups()[0]
	a := &berthv1.Alloc{
		Id: uuid.NewString(), Namespace: "shop", Job: name, JobVersion: job.GetVersion(), Group: g.GetName(), Index: index, NodeId: "host-1", NodeName: "h1",
		Status: berthv1.Alloc_running, Assignment: &berthv1.Assignment{},
		Tasks: []*berthv1.TaskState{{Task: g.GetTasks()[0].GetName(), Phase: berthv1.TaskState_started, Guest: &berthv1.Guest{Addresses: []string{"10.0.2.15"}}}},
	}
	c.update(func(tx *state.Tx) { tx.PutAlloc(a) })
	return a
}

// create declares a VM, and returns when its job exists.
func (c vmCluster) create(name, spec string, disks ...string) *berthv1.Job {
	c.t.Helper()
	c.put("shop", "vm/"+name, spec, 200, "")
	volumes := []string{name + ".root"}
	for _, disk := range disks {
		volumes = append(volumes, name+"."+disk)
	}
	c.finishVolumes(volumes...)
	c.until("the job", func() bool { return c.view().Job("shop", name) != nil })
	return c.view().Job("shop", name)
}

func (c vmCluster) info(name string) *berthv1.VMInfo {
	c.t.Helper()
	info := &berthv1.VMInfo{}
	noError(c.t, protojson.Unmarshal([]byte(c.call("shop", "GET", "vms/"+name+"?namespace=shop", 200, "").body), info))
	return info
}

func (c vmCluster) edit(name, fields string, status int, want string) {
	c.t.Helper()
	c.rest(c.tokens["shop"], "POST", "/v1/vms/"+name+"/edit", `{"namespace": "shop", `+fields+`}`).contains(c.t, status, want)
}

func (c vmCluster) runVMJob(name string, count int) {
	c.t.Helper()
	c.rest(c.tokens["shop"], "POST", "/v1/jobs", fmt.Sprintf(`{"job": {"name": %q, "namespace": "shop", "groups": [{"name": "g", "count": %d, "tasks": [
		{"name": "t", "driver": "qemu", "config": {"image": "debian-13"}, "resources": {"cpu_milli": 1000, "memory_mib": 512}}]}]}}`, name, count)).contains(c.t, 200, "")
}

const debianVM = `"image": "debian-13"`

func TestVMAdmission(t *testing.T) {
	c := newVMCluster(t)
	c.runVMJob("taken", 1)
	c.update(func(tx *state.Tx) {
		tx.PutNamespace(&berthv1.Namespace{Name: "shop", Quota: &berthv1.Quota{MemoryMib: 6 << 10, StorageMib: 20 << 10}})
	})
	before := c.leader.store.Revision()
	for _, refusal := range []struct {
		name, spec string
		status     int
		want       string
	}{
		{"a", ``, 400, "nothing to boot from"},
		{"a", `"image": "missing"`, 404, `image "missing" not found`},
		{"a", `"image": "installer"`, 400, "set iso instead"},
		{"a", debianVM + `, "iso": "missing"`, 404, `image "missing" not found`},
		{"a", debianVM + `, "iso": "debian-13"`, 400, "is not an ISO"},
		{"a", debianVM + `, "size": "huge"`, 404, `vm_size "huge"`},
		{"a", debianVM + `, "ssh_keys": ["bob"]`, 404, `ssh_key "bob"`},
		{"a", debianVM + `, "networks": [{"name": "lan"}]`, 404, `network "lan"`},
		{"a", debianVM + `, "public_ip": true`, 400, "needs a tenant network"},
		{"a", debianVM + `, "disks": [{"name": "data"}]`, 400, "needs a size"},
		{"a", debianVM + `, "disks": [{"name": "root", "size_mib": 1024}]`, 400, "needs 3072 MiB"},
		{"a", debianVM + `, "disks": [{"name": "data", "size_mib": 1, "pool": "fast"}]`, 404, `pool "fast"`},
		{"a", debianVM + `, "disks": [{"name": "data", "volume": "gone"}]`, 404, `volume "gone"`},
		{"a", debianVM + `, "disks": [{"name": "b", "size_mib": 8192}, {"name": "c", "size_mib": 8192}]`, 429, "storage quota"},
		{"a", debianVM + `, "size": "large"`, 429, "quota exceeded"},
		{"taken", debianVM, 409, `a job is named "taken"`},
	} {
		c.put("shop", "vm/"+refusal.name, refusal.spec, refusal.status, refusal.want)
	}
	if after := c.leader.store.Revision(); after != before {
		t.Errorf("the refusals wrote %d log entries", after-before)
	}

	// VMs that the controller has not seen yet count against the quotas.
	c.put("shop", "vm/a", debianVM+`, "size": "medium"`, 200, "")
	c.put("shop", "vm/b", debianVM+`, "size": "medium"`, 429, "quota exceeded")
	c.put("shop", "vm/b", debianVM+`, "size": "medium", "power": "stopped"`, 200, "")
	c.edit("b", `"size": "large"`, 200, "cannot start with this size now: namespace shop: quota exceeded")
	c.put("shop", "vm/c", debianVM+`, "size": "tiny"`, 429, "storage quota")

	c.put("shop", "vm/a", `"image": "installer", "size": "medium"`, 400, "the image cannot change")
	c.put("shop", "vm/a", debianVM+`, "size": "medium", "disks": [{"name": "root", "size_mib": 4096}]`, 400, "cannot shrink")
	c.put("operator", "limits/shop", `"drivers": ["container"]`, 200, "")
	c.put("shop", "vm/a", debianVM+`, "size": "tiny"`, 403, "only the drivers")
}

func TestVMKeepsItsSizeAndKeys(t *testing.T) {
	c := newVMCluster(t)
	key := vmkind.SSHKey.Example.GetPublicKey()
	c.put("shop", "ssh_key/alice", `"public_key": "-----BEGIN OPENSSH PRIVATE KEY-----"`, 400, "private key")
	c.put("shop", "ssh_key/alice", `"public_key": "`+key[:40]+`"`, 400, "invalid public key")
	c.put("shop", "ssh_key/alice", `"public_key": "`+key+`"`, 200, "")
	c.put("operator", "vm_size/db", `"cpus": 3, "memory_mib": 2048`, 200, "")
	spec := debianVM + `, "size": "db", "ssh_keys": ["alice"], "user_data": "echo ${HOME}"`
	first := c.create("db", spec)
	if config := protojson.Format(first.GetGroups()[0].GetTasks()[0].GetConfig()); !strings.Contains(config, key) || !strings.Contains(config, "echo $${HOME}") {
		t.Errorf("the config lacks the key, or has user data that the agent would expand: %s", config)
	}

	c.put("shop", "ssh_key/alice", `"public_key": "`+key+`.new"`, 200, "")
	c.put("operator", "vm_size/db", `"cpus": 8, "memory_mib": 8192`, 200, "")
	c.put("shop", "vm/db", spec+`, "user": "bob", "protected": true`, 200, "only at a VM's first boot")
	c.until("the protection", func() bool { return c.view().Job("shop", "db").GetProtected() })
	if diff := jobspec.Diff(first, c.view().Job("shop", "db")); len(diff) != 1 {
		t.Errorf("more than the protection has changed: %v", diff)
	}
	c.call("shop", "DELETE", "resources/vm/db?namespace=shop", 403, `vm "db" is protected`)
	a := c.place("db", 0)
	_, err := allocService{a: c.leader.api}.RevertAlloc(t.Context(), &berthv1.RevertAllocRequest{AllocId: a.GetId(), Name: "before"})
	if err == nil || !strings.Contains(err.Error(), `vm "db" is protected: this would revert its disks`) {
		t.Errorf("the revert of a protected VM: %v", err)
	}
	c.call("shop", "GET", "vm-sizes", 200, `"name":"db"`)
}

func TestVMLifecycle(t *testing.T) {
	c := newVMCluster(t)
	c.put("shop", "vm/db", debianVM, 200, "")
	if info := c.info("db"); info.GetState() != "creating" || info.GetOwner() != "developer:shop" || info.GetSize() != "small" {
		t.Errorf("before the controller has run: %v", info)
	}
	first := c.create("db", debianVM)
	root := c.volume("db.root")
	if root.GetSpec().GetSizeMib() != 8<<10 || !strings.HasPrefix(root.GetSpec().GetImage(), "debian-13@sha256:") || root.GetNodeId() != "host-1" {
		t.Errorf("root volume: %v", root)
	}
	a := c.place("db", 0)
	c.until("readiness", func() bool { return c.view().Resource(vmkind.VM.Ref("shop", "db")).Ready() })
	if info := c.info("db"); info.GetState() != "running" || info.GetAllocId() != a.GetId() || info.GetHost() != "h1" || len(info.GetAddresses()) > 0 { // it is behind NAT
		t.Errorf("running: %v", info)
	}
	c.call("shop", "DELETE", "volumes/db.root?namespace=shop", 409, `a disk of vm "db"`)
	c.put("shop", "vm/other", debianVM+`, "disks": [{"name": "d", "volume": "db.root", "read_only": true}]`, 409, `a disk of vm "db"`)

	c.edit("db", `"add_disks": [{"name": "data", "size_mib": 64}], "iso": "installer"`, 200, "")
	c.finishVolumes("db.data")
	c.until("the new disk", func() bool { return len(c.view().Job("shop", "db").GetGroups()[0].GetVolumes()) == 2 })
	taskOf := func(job *berthv1.Job) *berthv1.Task { return job.GetGroups()[0].GetTasks()[0] }
	if changes, obstacle := jobspec.Live(taskOf(first), taskOf(c.view().Job("shop", "db")), false); len(changes) != 2 || obstacle != "" {
		t.Errorf("the disk and the ISO must apply in place: %q, %s", changes, obstacle)
	}
	c.edit("db", `"grow_disks": {"data": 128}`, 200, "")
	c.until("the growth", func() bool { return c.volume("db.data").GetSpec().GetSizeMib() == 128 })
	data := c.volume("db.data")
	c.edit("db", `"remove_disks": ["data"]`, 200, "recycle bin")
	c.until("the removal", func() bool { return c.volume(volumerules.BinName(data)) != nil })

	c.leader.dryRun = []*berthv1.GroupOutcome{{Group: "vm", Totals: &berthv1.RolloutTotals{Replaced: 1}}}
	c.edit("db", `"size": "medium", "dry_run": true`, 200, "the VM restarts: it cannot grow beyond its max_cpus of 1 ")
	c.edit("db", `"size": "medium"`, 409, "needs a restart")
	c.edit("db", `"size": "medium", "allow_restart": true`, 200, `"restarts":true`)
	c.until("the new size", func() bool { return taskOf(c.view().Job("shop", "db")).GetResources().GetMemoryMib() == 4096 })

	c.call("shop", "DELETE", "resources/vm/db?namespace=shop", 200, "")
	c.until("the purge", func() bool { return c.view().Job("shop", "db").GetPurge() })
	if c.volume("db.root") == nil {
		t.Error("the root disk was recycled while the VM ran")
	}
	c.update(func(tx *state.Tx) { tx.DeleteAlloc(a.GetId()); tx.DeleteJob("shop", "db") })
	c.until("the deletion", func() bool { return c.view().Resource(vmkind.VM.Ref("shop", "db")) == nil })
	if v := c.volume(volumerules.BinName(root)); v.GetStatus() != berthv1.Volume_ready || !volumerules.Deleted(v) || v.GetState().GetVmId() != "" {
		t.Errorf("the root disk is not in the recycle bin: %v", v)
	}

	second := c.create("db", debianVM)
	if taskOf(second).GetName() == taskOf(first).GetName() || c.volume("db.root").GetState().GetId() == root.GetState().GetId() {
		t.Error("a new VM has inherited the identity or the disk of its namesake")
	}
}

func TestVMNeverRecreatesADisk(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM+`, "firmware": "uefi"`, "_state")
	root := c.volume("db.root")
	c.update(func(tx *state.Tx) { tx.DeleteVolume(root) })
	c.until("the reason", func() bool {
		return strings.Contains(resource.Details(c.view().Resource(vmkind.VM.Ref("shop", "db")), &berthv1.VMStatus{}).GetPending(), "no longer exists")
	})
	if c.volume("db.root") != nil {
		t.Error("the root disk was created again")
	}
}

func TestVMOnLUNsKeepsItsStateInThePool(t *testing.T) {
	c := newVMCluster(t)
	c.tokens["admin"] = c.token("admin")
	c.put("admin", "storage_pool/san", `"lun": {"wwids": ["naa.60014050000000000000000000000003", "naa.60014050000000000000000000000004"]}`, 200, "")
	c.create("db", debianVM+`, "firmware": "uefi", "disks": [{"name": "root", "pool": "san"}]`, "_state")
	if pool := c.volume("db._state").GetSpec().GetPool(); pool != "san" {
		t.Errorf("the state volume is in pool %q, want san", pool)
	}
}

func TestVMPublicAddress(t *testing.T) {
	c := newVMCluster(t)
	c.put("operator", "ovn/default", ``, 200, "")
	c.put("operator", "external_network/public", publicNetwork, 200, "")
	c.put("shop", "network/default", `"subnets": ["10.1.0.0/24"], "gateway": "public"`, 200, "")
	c.put("shop", "vm/web", debianVM+`, "public_ip": true, "public_address": "198.51.100.1"`, 409, "198.51.100.1")
	c.put("shop", "vm/web", debianVM+`, "public_ip": true`, 200, "admits no connections without a security group")
	job := c.create("web", debianVM+`, "public_ip": true`)
	floating := func() *berthv1.Resource { return c.view().Resource(networkkind.FloatingIP.Ref("shop", "berth-vm-web")) }
	c.until("the floating IP", func() bool { return floating() != nil })
	if spec := networkkind.FloatingIP.Spec(floating()); spec.GetTarget() != "web.vm[0]" || spec.GetExternalNetwork() != "public" || job.GetGroups()[0].Attachment("default") == nil {
		t.Errorf("floating IP %v of %v", spec, job)
	}
	c.edit("web", `"public_ip": false`, 200, "")
	c.until("the release", func() bool { return floating() == nil || floating().GetDeleteTime() != nil })
}

func TestListVMs(t *testing.T) {
	c := newVMCluster(t)
	c.runVMJob("a", 1)
	c.put("shop", "vm/b", debianVM, 200, "")
	c.runVMJob("c.d", 2)
	c.put("shop", "vm/e", debianVM, 200, "")
	c.put("rival", "vm/secret", debianVM, 200, "")
	c.place("c.d", 1)
	list := func(query string) string {
		var names []string
		for page, token := 0, ""; page == 0 || token != "" && page < 10; page++ {
			resp := &berthv1.ListVMsResponse{}
			noError(t, protojson.Unmarshal([]byte(c.call("shop", "GET", "vms?namespace=*&page_token="+token+query, 200, "").body), resp))
			for _, vm := range resp.GetVms() {
				names = append(names, vm.GetName())
			}
			token = resp.GetNextPageToken()
		}
		return strings.Join(names, " ")
	}
	const all = "a b c.d.g[0] c.d.g[1] e"
	for query, want := range map[string]string{
		"": all, "&page_size=1": all, "&prefix=c.d.g": "c.d.g[0] c.d.g[1]", "&filter=state==%22running%22": "c.d.g[1]", "&search=H1": "c.d.g[1]",
	} {
		if got := list(query); got != want {
			t.Errorf("%s: got %q, want %q", query, got, want)
		}
	}
	if info := c.info("a.g%5B0%5D"); info.GetName() != "a" || info.GetKind() != "job" || info.GetDisks()[0].GetSizeMib() != 3<<10 {
		t.Errorf("by its long name: %v", info)
	}
	c.call("shop", "GET", "vms/c.d?namespace=shop", 400, "several VMs")
	c.call("shop", "GET", "vms/secret?namespace=rival", 403, "")
	c.call("shop", "GET", "vms", 403, "with -n shop")
}

func TestEditVMOfJob(t *testing.T) {
	c := newVMCluster(t)
	c.runVMJob("web", 1)
	c.edit("web", `"cpus": 1`, 200, "")
	before := c.view().Job("shop", "web").GetVersion()
	const edit = `"size": "medium", "grow_disks": {"root": 4096}, "add_disks": [{"name": "data", "size_mib": 64}], "iso": "installer"`
	c.edit("web", edit+`, "dry_run": true`, 200, "from its file")
	c.edit("web", `"grow_disks": {"root": 1}`, 400, "cannot shrink")
	c.edit("web", `"remove_disks": ["missing"]`, 404, "no disk")
	c.edit("web", `"iso": "missing"`, 404, "not found")
	c.edit("web", `"iso": "debian-13"`, 400, "is not an ISO")
	if version := c.view().Job("shop", "web").GetVersion(); version != before {
		t.Errorf("a dry run or a refusal wrote version %d", version)
	}
	c.edit("web", edit, 200, "")
	info := c.info("web")
	if got := fmt.Sprintln(info.GetCpus(), info.GetMemoryMib(), info.GetIso(), len(info.GetDisks()), info.GetDisks()[0].GetSizeMib()); got != "2 4096 installer 2 4096\n" {
		t.Errorf("after the edit: %v", info)
	}
}

func TestVMCopiesNeedStorage(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM)
	c.create("copy", debianVM+`, "disks": [{"name": "data", "clone": "db.root"}]`, "data")
	c.runVMJob("web", 1)
	c.update(func(tx *state.Tx) {
		tx.PutPolicy(&berthv1.Policy{Name: "deployer", Namespaces: []*berthv1.NamespaceRule{{Name: "shop", Capabilities: []string{"read", "submit"}}}})
	})
	c.tokens["shop"] = c.token("deployer")
	for _, content := range []string{`"clone": "db.root"`, `"restore": "db.root@latest"`} {
		c.put("shop", "vm/new", `"disks": [{"name": "root", `+content+`}]`, 403, "storage")
		c.edit("db", `"add_disks": [{"name": "d", `+content+`}]`, 403, "storage")
		c.edit("web", `"add_disks": [{"name": "d", `+content+`}]`, 403, "storage")
		c.submitWithVolume(`"per_instance": {"size_mib": 8192, `+content+`}`, 403, "storage")
	}
	c.edit("copy", `"size": "tiny"`, 200, "")
}

func (c vmCluster) submitWithVolume(fields string, status int, want string) {
	c.t.Helper()
	c.rest(c.tokens["shop"], "POST", "/v1/jobs", `{"job": {"name": "other", "namespace": "shop", "groups": [{"name": "g", "volumes": [{"name": "v", `+fields+`}], "tasks": [
		{"name": "t", "driver": "qemu", "config": {"image": "debian-13", "disks": [{"name": "d", "volume": "v"}]}}]}]}}`).contains(c.t, status, want)
}

func TestVMDisksAreNotForJobs(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM+`, "disks": [{"name": "data-3", "size_mib": 64}]`, "data-3")
	c.submitWithVolume(`"source": "db.root"`, 409, `a disk of vm "db"`)
	c.submitWithVolume(`"source": "db.data", "per_instance": {"size_mib": 64}`, 409, `a disk of vm "db"`)
	c.submitWithVolume(`"source": "db.dat", "per_instance": {"size_mib": 64}`, 200, "")
}

func TestVMImagesAreReviewed(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM)
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		q := &berthv1.AdmissionRequest{}
		_ = protojson.Unmarshal(body, q)
		fmt.Fprintf(w, `{"allowed": false, "reason": "it boots %s"}`, q.GetJob().GetGroups()[0].GetTasks()[0].BootImage())
	}))
	defer hook.Close()
	c.tokens["admin"] = c.token("admin")
	c.put("admin", "admission_webhook/images", `"timeout": "30s", "url": "`+hook.URL+`"`, 200, "")
	c.put("shop", "vm/new", debianVM, 403, "it boots debian-13@sha256:")
	c.put("admin", "image_policy/signed", `"registries": ["registry.example.com"]`, 200, "")
	c.put("shop", "vm/new", debianVM, 403, "the policy cannot check")
	c.edit("db", `"power": "stopped"`, 200, "")
}

func TestVMWithoutHostStaysOff(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM)
	c.edit("db", `"power": "stopped"`, 200, "")
	c.until("the first allocation to be stopped", func() bool { return c.view().Job("shop", "db").GetGroups()[0].GetPower().StartsStopped() })

	c.create("lost", debianVM)
	a := proto.CloneOf(c.place("lost", 0))
	a.Status, a.CreateRevision = berthv1.Alloc_failed, 1
	c.update(func(tx *state.Tx) { tx.PutAlloc(a) })
	c.edit("lost", `"power": "stopped"`, 200, "")
	c.until("the state that the successor inherits", func() bool { return c.view().Alloc(a.GetId()).PoweredOff() })
}

func TestVMStaysStoppedDuringAnUpdate(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM)
	a := proto.CloneOf(c.place("db", 0))
	a.Power, a.Assignment.Stopped, a.Desired, a.DesiredReason = &berthv1.Power{Off: true, Sequence: 1}, true, berthv1.Alloc_stop, "replaced by version 2"
	c.update(func(tx *state.Tx) { tx.PutAlloc(a) })
	if info := c.info("db"); info.GetState() != "stopped" || !info.GetUpdating() || info.GetReason() != "applying a change" {
		t.Errorf("while it is replaced: %v", info)
	}
	v := proto.CloneOf(c.volume("db.root"))
	v.State.Missing = true
	c.update(func(tx *state.Tx) { tx.PutVolume(v) })
	if info := c.info("db"); info.GetReason() != "the data of disk root is missing; see berth volume status db.root" {
		t.Errorf("without its data: %v", info)
	}
	v = proto.CloneOf(v)
	v.State.Missing, v.State.Move, v.StatusReason = false, &berthv1.VolumeCopy{Pool: "local", NodeId: "host-1"}, "no space left"
	c.update(func(tx *state.Tx) { tx.PutVolume(v) })
	if info := c.info("db"); info.GetReason() != "moving disk root: no space left" {
		t.Errorf("while a move fails: %v", info)
	}
}

func TestVMLosesItsProtectionBeforeADisk(t *testing.T) {
	c := newVMCluster(t)
	const disks = `, "disks": [{"name": "data", "size_mib": 64}]`
	c.create("db", debianVM+disks+`, "protected": true`, "data")
	c.put("shop", "vm/db", debianVM, 403, "its disk data cannot be removed")
	c.put("shop", "vm/db", debianVM+disks, 200, "")
	c.put("shop", "vm/db", debianVM, 200, "goes to the recycle bin")
}

func TestVMCreatedStoppedNeverStarts(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM+`, "power": "stopped"`)
	a := proto.CloneOf(c.place("db", 0))
	a.Power, a.Assignment.Stopped, a.Status, a.Tasks = &berthv1.Power{Off: true, Sequence: 1}, true, berthv1.Alloc_pending, nil
	c.update(func(tx *state.Tx) { tx.PutAlloc(a) })
	if info := c.info("db"); info.GetState() != "creating" {
		t.Errorf("while its host prepares it: %v", info)
	}
}
