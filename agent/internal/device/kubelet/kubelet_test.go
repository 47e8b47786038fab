package kubelet

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	api "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/berthd/berth/agent/internal/device/devicetest"
	"github.com/berthd/berth/agent/internal/device/pci"
)

// testPlugin misbehaves in Allocate as the device's ID specifies.
type testPlugin struct {
	api.UnimplementedDevicePluginServer
	lists    chan []*api.Device
	preStart chan string
}

func (p *testPlugin) GetDevicePluginOptions(context.Context, *api.Empty) (*api.DevicePluginOptions, error) {
	return &api.DevicePluginOptions{PreStartRequired: true}, nil
}

func (p *testPlugin) PreStartContainer(_ context.Context, r *api.PreStartContainerRequest) (*api.PreStartContainerResponse, error) {
	p.preStart <- r.DevicesIds[0]
	return &api.PreStartContainerResponse{}, nil
}

func (p *testPlugin) ListAndWatch(_ *api.Empty, stream api.DevicePlugin_ListAndWatchServer) error {
	for {
		select {
		case list := <-p.lists:
			stream.Send(&api.ListAndWatchResponse{Devices: list})
		case <-stream.Context().Done():
			return nil
		}
	}
}

func (p *testPlugin) Allocate(ctx context.Context, r *api.AllocateRequest) (*api.AllocateResponse, error) {
	response := &api.ContainerAllocateResponse{Envs: map[string]string{"A": "b=c"}, CdiDevices: []*api.CDIDevice{{Name: "amd.com/gpu=0"}}}
	switch r.ContainerRequests[0].DevicesIds[0] {
	case "hang":
		<-ctx.Done()
		return nil, ctx.Err()
	case "empty":
		return &api.AllocateResponse{}, nil
	case "directory":
		response.Devices = []*api.DeviceSpec{{HostPath: "/dev", ContainerPath: "/dev/x"}}
	case "no-cdi":
		response.CdiDevices[0].Name = "amd.com/gpu=9"
	}
	return &api.AllocateResponse{ContainerResponses: []*api.ContainerAllocateResponse{response}}, nil
}

func register(t *testing.T, dir string, r *api.RegisterRequest) error {
	conn, _ := grpc.NewClient("unix://"+dir+"/kubelet.sock", grpc.WithTransportCredentials(insecure.NewCredentials()))
	defer conn.Close()
	_, err := api.NewRegistrationClient(conn).Register(t.Context(), r, grpc.WaitForReady(true))
	return err
}

func startPlugin(t *testing.T, dir string) (p *testPlugin, stop func()) {
	listener, err := net.Listen("unix", dir+"/plugin.sock")
	if err != nil {
		t.Fatal(err)
	}
	p, server := &testPlugin{lists: make(chan []*api.Device), preStart: make(chan string, 10)}, grpc.NewServer()
	api.RegisterDevicePluginServer(server, p)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	if err := register(t, dir, &api.RegisterRequest{Version: api.Version, ResourceName: "amd.com/gpu", Endpoint: "plugin.sock"}); err != nil {
		t.Fatal(err)
	}
	return p, server.Stop
}

func TestPlugin(t *testing.T) {
	h, dir := devicetest.NewHost(t), t.TempDir()
	h.Add("0000:01:00.0", "0380", "1002", "amdgpu", "1")
	h.File("etc/cdi/amd.json", `{"cdiVersion": "0.5.0", "kind": "amd.com/gpu", "containerEdits": {"deviceNodes": [{"path": "/dev/kfd", "hostPath": "/dev/null"}]},
		"devices": [{"name": "0", "containerEdits": {"deviceNodes": [{"path": "/dev/dri/card0", "hostPath": "/dev/zero"}]}}]}`)
	provider := New(dir, h.Root)
	m := h.Manager(provider, pci.Provider{Bus: h.Bus})
	h.Run(m)
	for want, r := range map[string]*api.RegisterRequest{
		"unsupported API version":     {Version: "v1alpha"},
		"invalid resource name":       {Version: api.Version, ResourceName: "gpu"},
		"not in the plugin directory": {Version: api.Version, ResourceName: "a.com/b", Endpoint: "../x"},
	} {
		if err := register(t, dir, r); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if _, err := New(dir, h.Root).listen(); err == nil {
		t.Error("a second agent took over the socket")
	}

	plugin, stop := startPlugin(t, dir)
	h.Await(m, "has not sent its device list")
	var list []*api.Device
	for _, id := range []string{"good", "hang", "empty", "directory", "no-cdi", "good", "", "\x1b[0m"} {
		list = append(list, &api.Device{ID: id, Health: api.Healthy, Topology: &api.TopologyInfo{Nodes: []*api.NUMANode{{ID: 99}, {ID: 1}}}})
	}
	plugin.lists <- list
	h.Await(m, "gpu amd.com/gpu=good 1 healthy")
	if got := h.Discover(m); !strings.Contains(got, "ignored 3 devices") || strings.Contains(got, "0000:01:00.0") {
		t.Errorf("invalid devices, or the sysfs view of the same GPU, are offered:\n%s", got)
	}
	task := h.Task("a", "exec", "gpu", "amd.com/gpu=good")
	if _, err := m.Setup(t.Context(), task); err != nil {
		t.Fatal(err)
	}
	r, err := m.Update(t.Context(), task) // must not reset the device of a running task
	if err != nil || devicetest.Paths(r) != "/dev/kfd /dev/dri/card0" || r.Env["A"] != "b=c" || len(plugin.preStart) != 1 {
		t.Errorf("%+v, %v, %d PreStartContainer calls", r, err, len(plugin.preStart))
	}
	for _, tc := range [][2]string{{"empty", "0 responses"}, {"directory", "not a character or block device"}, {"no-cdi", "no valid specification"}, {"hang", "DeadlineExceeded"}} {
		if tc[0] == "hang" {
			provider.timeout = 100 * time.Millisecond
		}
		if _, err := m.Setup(t.Context(), h.Task(tc[0], "exec", "gpu", "amd.com/gpu="+tc[0])); !strings.Contains(fmt.Sprint(err), tc[1]) {
			t.Errorf("%s: got %v, want %q", tc[0], err, tc[1])
		}
	}

	stop() // does not fail the allocations
	h.Await(m, "good 1 device plugin amd.com/gpu is disconnected")
	plugin, _ = startPlugin(t, dir)
	plugin.lists <- list
	h.Await(m, "good 1 healthy")

	reason := ""
	task.Fail = func(r string) { reason = r }
	m.Recover(t.Context(), task)
	plugin.lists <- []*api.Device{{ID: "good", Health: api.Unhealthy}}
	if h.Await(m, "good 1 reported by"); !strings.Contains(reason, "unhealthy: reported by device plugin") {
		t.Errorf("failure reason: %q", reason)
	}
}
