package nodepool

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/vm/vmkind"
)

var cluster = Cluster{Name: strings.Repeat("k", 32), ID: "id", Network: "default", Script: `printf '%s|' "$TOKEN" "$CA" "$NODE_LABELS" "$NODE_TAINTS"`, CA: []byte("ca")}

func TestVM(t *testing.T) {
	pool := strings.Repeat("p", 15)
	name := cluster.NewName(pool)
	vm := cluster.VM(name, pool, Pool{Image: "debian-12", DiskGiB: 1, Labels: map[string]string{"b": "it's $HOME", "a": "1"}, Taints: []string{"x:NoSchedule", "y:NoExecute"}}, "token")
	if err := vmkind.VM.ValidateName(name); err != nil || !regexp.MustCompile(`^[a-z0-9]{6}$`).MatchString(TokenID(name)) {
		t.Errorf("name %s: %v", name, err)
	}
	if err := vmkind.VM.Validate(vm); err != nil {
		t.Error(err)
	}
	out, err := exec.Command("sh", "-c", vm.GetUserData()).Output()
	if want := "token|Y2E=|" + Label + "=" + pool + ",a=1,b=it's $HOME|x:NoSchedule,y:NoExecute|"; string(out) != want || err != nil {
		t.Errorf("the script got %q, want %q: %v", out, want, err)
	}
}

func TestOwner(t *testing.T) {
	vm := cluster.VM("worker", "p", Pool{}, "token")
	if o, ok := cluster.Owner("worker", vm); !ok || o.Pool != "p" || o.Template != cluster.Template("p", Pool{}) {
		t.Errorf("got %+v, %t", o, ok)
	}
	successor := cluster
	successor.ID = "other"
	if _, ok := successor.Owner("worker", vm); ok {
		t.Error("a later cluster of the same name owns the VM")
	}
	if _, ok := cluster.Owner("clone", vm); ok {
		t.Error("a clone is a worker")
	}
	if _, ok := cluster.Owner("worker", nil); ok {
		t.Error("a VM without user data is a worker")
	}
}

func TestClusterID(t *testing.T) {
	if id := ClusterID("k8s", "key"); id == ClusterID("k8s-copy", "key") || id == ClusterID("k8s", "other") {
		t.Error("a restored copy or a later cluster has the same ID")
	}
}

func TestTemplate(t *testing.T) {
	restarted, upgraded, base := cluster, cluster, cluster.Template("p", Pool{Count: 1})
	restarted.CA, upgraded.Script = []byte("signed again"), "new"
	if restarted.Template("p", Pool{Count: 2}) != base {
		t.Error("scaling or a restart would replace the workers")
	}
	if upgraded.Template("p", Pool{Count: 1}) == base || cluster.Template("p", Pool{Count: 1, Size: "large"}) == base {
		t.Error("a change would not replace the workers")
	}
}
