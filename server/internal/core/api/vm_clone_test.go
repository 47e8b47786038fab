package api

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func TestVMFromTemplate(t *testing.T) {
	c := newVMCluster(t)
	data := &berthv1.Image{Name: "golden-data", Digest: "sha256:" + strings.Repeat("c", 64), Format: "qcow2", Arch: "amd64", VirtualSize: 16 << 20}
	c.update(func(tx *state.Tx) {
		tx.PutImage(data)
		tx.PutImage(&berthv1.Image{
			Name: "golden", Digest: "sha256:" + strings.Repeat("d", 64), Format: "qcow2", Arch: "amd64", VirtualSize: 64 << 20,
			Template:   &berthv1.ImageTemplate{Cpus: 3, MemoryMib: 768, Firmware: "secure-boot", Tpm: true},
			ExtraDisks: []*berthv1.ImageDisk{{Name: "data", Image: data.Ref(), VirtualSize: data.GetVirtualSize()}},
		})
	})
	config := c.create("a", `"image": "golden"`, "data", "_state").GetGroups()[0].GetTasks()[0].GetConfig().AsMap()
	if info := c.info("a"); info.GetCpus() != 3 || info.GetMemoryMib() != 768 || config["firmware"] != "secure-boot" || config["tpm"] != true {
		t.Errorf("the VM lacks the template's size or firmware: %v, %v", info, config)
	}
	if root, second := c.volume("a.root").GetSpec(), c.volume("a.data").GetSpec(); root.GetSizeMib() != 64 || second.GetImage() != data.Ref() {
		t.Errorf("its volumes are %v and %v", root, second)
	}
	c.put("shop", "vm/b", `"image": "golden", "size": "tiny"`, 200, "")
	if info := c.info("b"); info.GetMemoryMib() != 512 {
		t.Errorf("a size must override the template's: %v", info)
	}
	c.call("operator", "DELETE", "images/golden", 200, "")
	if c.view().Image("golden-data") != nil {
		t.Error("the template's second disk remains")
	}
}

func TestRefusedCloneWritesNothing(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM)
	clone := func(fields string, status int, want string) {
		t.Helper()
		before := c.leader.store.Revision()
		c.rest(c.tokens["shop"], "POST", "/v1/vms/db/clone", `{"namespace": "shop", `+fields+`}`).contains(t, status, want)
		if after := c.leader.store.Revision(); after != before {
			t.Errorf("%s: the refusal wrote %d log entries", fields, after-before)
		}
	}
	clone(`"new_name": "twin"`, 409, "not on a host")
	c.place("db", 0)
	c.runVMJob("taken", 1)
	clone(`"new_name": "db"`, 409, "already exists")
	clone(`"new_name": "taken"`, 409, "a job is named")
	clone(`"new_name": "Twin"`, 400, "invalid vm name")
	clone(`"new_name": "twin", "snapshot": "none"`, 404, "no snapshot")
	ns := proto.CloneOf(c.view().Namespace("shop"))
	ns.Quota = &berthv1.Quota{StorageMib: 10 << 10}
	c.update(func(tx *state.Tx) { tx.PutNamespace(ns) })
	clone(`"new_name": "twin"`, 429, "storage quota")
	c.rest(c.tokens["shop"], "POST", "/v1/vms/gone/restore", `{"namespace": "shop"}`).contains(t, 404, "recycle bin has no VM")
	c.rest(c.tokens["shop"], "POST", "/v1/vms/twin/restore", `{"namespace": "shop", "backup": {"machine": "default/db.vm[0]/vm"}}`).contains(t, 403, "")
}

func TestFailedRecoveryIsUndone(t *testing.T) {
	c := newVMCluster(t)
	c.create("db", debianVM)
	root := c.volume("db.root")
	exists := func() bool { return c.view().Resource(vmkind.VM.Ref("shop", "db")) != nil }
	c.call("shop", "DELETE", "resources/vm/db?namespace=shop", 200, "")
	c.update(func(tx *state.Tx) { tx.DeleteJob("shop", "db") })
	c.until("the deletion", func() bool { return !exists() })

	answer := make(chan response, 1)
	go func() { answer <- c.rest(c.tokens["shop"], "POST", "/v1/vms/db/restore", `{"namespace": "shop"}`) }()
	for !exists() && len(answer) == 0 {
		time.Sleep(5 * time.Millisecond)
	}
	c.update(func(tx *state.Tx) { tx.PutJob(&berthv1.Job{Namespace: "shop", Name: "db", Version: 1}) }) // before the controller runs
	c.until("the answer", func() bool { return len(answer) > 0 })
	if got := <-answer; !strings.Contains(got.body, "a job is named") || exists() {
		t.Errorf("got %s, and the VM exists: %t", got.body, exists())
	}
	if v := volumerules.Stored(c.view(), root); !volumerules.Deleted(v) || v.GetState().GetDeletedVm() == nil {
		t.Errorf("the VM must stay in the recycle bin: %v", v)
	}
}

func TestRecoveredVMKeepsFreeAddresses(t *testing.T) {
	c := newVMCluster(t)
	c.put("operator", "ovn/default", ``, 200, "")
	c.put("shop", "network/default", `"subnets": ["10.1.0.0/24", "fd00:1::/64"]`, 200, "")
	stored := func() *berthv1.Resource { return c.view().Resource(vmkind.VM.Ref("shop", "db")) }
	job := func() *berthv1.Job { return c.view().Job("shop", "db") }
	attach := func(a *berthv1.Alloc, addresses ...string) {
		a = proto.CloneOf(a)
		a.Assignment.Attachments = []*berthv1.AttachmentGrant{{Network: "default", Port: a.GetId(), Mac: "0a:be:0a:01:00:07", Addresses: addresses}}
		c.update(func(tx *state.Tx) { tx.PutAlloc(a) })
	}
	c.create("db", debianVM)
	a := c.place("db", 0)
	attach(a, "10.1.0.7/24", "fd00:1::7/64")
	c.until("the addresses", func() bool { return len(resource.Details(stored(), &berthv1.VMStatus{}).GetAddresses()) == 2 })
	c.call("shop", "DELETE", "resources/vm/db?namespace=shop", 200, "")
	c.until("the purge", func() bool { return job().GetPurge() })
	c.update(func(tx *state.Tx) { tx.DeleteAlloc(a.GetId()); tx.DeleteJob("shop", "db") })
	c.until("the deletion", func() bool { return stored() == nil })
	c.runVMJob("other", 1)
	attach(c.place("other", 0), "fd00:1::7/64")

	answer := make(chan response, 1)
	go func() { answer <- c.rest(c.tokens["shop"], "POST", "/v1/vms/db/restore", `{"namespace": "shop"}`) }()
	c.until("the answer", func() bool { return len(answer) > 0 })
	(<-answer).contains(t, 200, "address fd00:1::7 on network default is no longer free")
	fixed := func() string { return strings.Join(job().GetGroups()[0].Attachment("default").GetAddresses(), " ") }
	c.until("the job", func() bool { return job() != nil })
	if fixed() != "10.1.0.7" || len(vmkind.VM.Spec(stored()).GetNetworks()) > 0 {
		t.Fatalf("the job has the addresses %q, and the spec is %v", fixed(), stored().GetSpec())
	}
	for _, change := range [][2]string{{`"protected": true`, "10.1.0.7"}, {`"networks": [{"name": "default", "addresses": ["10.1.0.8"]}]`, "10.1.0.8"}} {
		version := job().GetVersion()
		c.put("shop", "vm/db", debianVM+", "+change[0], 200, "")
		if c.until("the change", func() bool { return job().GetVersion() > version }); fixed() != change[1] {
			t.Errorf("with %s, the job has the addresses %q, want %s", change[0], fixed(), change[1])
		}
	}
}
