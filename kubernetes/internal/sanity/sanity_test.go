// Package sanity runs csi-sanity against a Berth agent. e2e/testdata/packs/kubernetes_csi.sh provides the agent and a VM.
package sanity

import (
	"context"
	"encoding/json"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/kubernetes-csi/csi-test/v5/pkg/sanity"
	"google.golang.org/grpc"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/kubernetes/internal/csidriver"
	"github.com/berthd/berth/kubernetes/internal/project"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// loopDevices stands in for the guest's kernel: a volume that the VM has open appears as a loop device of
// the size of its image. The image is qcow2, so a scratch file holds the data.
type loopDevices struct {
	t                   *testing.T
	api                 *client.Client
	dataDir, scratchDir string
	devices             map[string]string
}

func (l *loopDevices) find(volume string) string {
	v, err := l.api.Volumes.GetVolume(context.Background(), &berthv1.GetVolumeRequest{Name: volume})
	if err != nil || len(v.GetState().GetWriters()) == 0 {
		return ""
	}
	id := v.GetState().GetId()
	var image struct {
		Bytes json.Number `json:"virtual-size"`
	}
	info := l.run("qemu-img", "info", "--force-share", "--output=json", l.run("find", l.dataDir, "-path", "*/"+id+"/data.*"))
	if err := json.Unmarshal([]byte(info), &image); err != nil {
		l.t.Error(err)
	}
	file := filepath.Join(l.scratchDir, id)
	l.run("truncate", "-s", image.Bytes.String(), file)
	if l.devices[id] == "" {
		device := l.run("losetup", "--find", "--show", file)
		l.t.Cleanup(func() { l.run("losetup", "--detach", device) })
		l.devices[id] = device
	}
	l.run("losetup", "--set-capacity", l.devices[id])
	return l.devices[id]
}

func (l *loopDevices) run(command ...string) string {
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	if err != nil {
		l.t.Errorf("%q: %v: %s", command, err, out)
	}
	return strings.TrimSpace(string(out))
}

func TestSanity(t *testing.T) {
	env := []string{os.Getenv("BERTH_ADDR"), os.Getenv("SANITY_VM"), os.Getenv("SANITY_DATA_DIR"), os.Getenv("SANITY_ACCESS")}
	if slices.Contains(env, "") {
		t.Skip("make test-full AREA=packs-kubernetes runs this test")
	}
	ca, _ := os.ReadFile(os.Getenv("BERTH_CACERT")) // a development agent has none
	api, err := project.Connect(t.Context(), os.Getenv("BERTH_NAMESPACE"), project.Credentials{Address: env[0], Token: os.Getenv("BERTH_TOKEN"), CA: string(ca)})
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()
	dir, cfg := t.TempDir(), sanity.NewTestConfig()
	cfg.Address, cfg.TargetPath, cfg.StagingPath = filepath.Join(dir, "csi.sock"), filepath.Join(dir, "target"), filepath.Join(dir, "staging")
	cfg.TestVolumeSize, cfg.TestVolumeExpandSize, cfg.TestVolumeAccessType, cfg.IdempotentCount = 32<<20, 64<<20, env[3], 2
	listener, err := net.Listen("unix", cfg.Address)
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	defer server.Stop()
	csi.RegisterIdentityServer(server, csidriver.Identity{})
	csi.RegisterControllerServer(server, &csidriver.Controller{API: api})
	csi.RegisterNodeServer(server, csidriver.NewNode(env[1], (&loopDevices{t, api, env[2], dir, map[string]string{}}).find))
	go server.Serve(listener)
	sanity.Test(t, cfg)
}
