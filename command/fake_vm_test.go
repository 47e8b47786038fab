package command

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fakeVMs presents each vm resource as a VM in the fake's first allocation. The VM "broken" fails, the disks of "full"
// cannot be created, "guarded" is protected, and the image "missing" does not exist.
type fakeVMs struct {
	berthv1.UnimplementedVMServiceServer
	berthv1.UnimplementedResourceServiceServer
	berthv1.UnimplementedImageServiceServer
	f *fakeCluster
	// resources is keyed by KIND/NAME.
	resources map[string]*berthv1.Resource
}

func registerFakeVMs(s *grpc.Server, f *fakeCluster) {
	v := &fakeVMs{f: f, resources: map[string]*berthv1.Resource{}}
	berthv1.RegisterVMServiceServer(s, v)
	berthv1.RegisterResourceServiceServer(s, v)
	berthv1.RegisterImageServiceServer(s, v)
}

func (v *fakeVMs) SetResource(_ context.Context, q *berthv1.SetResourceRequest) (*berthv1.SetResourceResponse, error) {
	if q.GetSpec().GetFields()["image"].GetStringValue() == "missing" {
		return nil, problem.New(problem.NotFound, "image", `image "missing" not found`)
	}
	r := &berthv1.Resource{Kind: q.GetKind(), Namespace: q.GetNamespace(), Name: q.GetName(), Spec: q.GetSpec()}
	v.resources[q.GetKind()+"/"+q.GetName()] = r
	return &berthv1.SetResourceResponse{Resource: r}, nil
}

func (v *fakeVMs) GetResource(_ context.Context, q *berthv1.GetResourceRequest) (*berthv1.Resource, error) {
	if r := v.resources[q.GetKind()+"/"+q.GetName()]; r != nil {
		return r, nil
	}
	return nil, problem.New(problem.NotFound, "name", "%s %q not found", q.GetKind(), q.GetName())
}

func (v *fakeVMs) DeleteResource(_ context.Context, q *berthv1.DeleteResourceRequest) (*berthv1.DeleteResourceResponse, error) {
	delete(v.resources, q.GetKind()+"/"+q.GetName())
	return &berthv1.DeleteResourceResponse{}, nil
}

func (v *fakeVMs) ListResources(_ context.Context, q *berthv1.ListResourcesRequest) (*berthv1.ListResourcesResponse, error) {
	r := &berthv1.ListResourcesResponse{}
	for _, key := range slices.Sorted(maps.Keys(v.resources)) {
		if strings.HasPrefix(key, q.GetKind()+"/") {
			r.Resources = append(r.Resources, v.resources[key])
		}
	}
	return r, nil
}

func (v *fakeVMs) GetVM(ctx context.Context, q *berthv1.GetVMRequest) (*berthv1.VMInfo, error) {
	r, err := v.GetResource(ctx, &berthv1.GetResourceRequest{Kind: "vm", Name: q.GetName()})
	if err != nil {
		return nil, err
	}
	spec, alloc := vmkind.VM.Spec(r), v.f.allocs["a0000000-aaaa-4000-8000-000000000000"]
	vm := &berthv1.VMInfo{
		Namespace: r.GetNamespace(), Name: r.GetName(), Kind: "vm", State: cmp.Or(alloc.PowerState(), berthv1.VMRunning), Size: cmp.Or(spec.GetSize(), "small"), Cpus: 1, MemoryMib: 1024,
		Host: "n1", Addresses: []string{"10.20.0.4"}, Image: spec.GetImage(), Iso: spec.GetIso(), User: spec.GetUser(), Backup: spec.GetBackup(),
		Job: "web", Group: "web", Task: "server", AllocId: alloc.GetId(),
	}
	for _, d := range spec.GetDisks() {
		vm.Disks = append(vm.Disks, &berthv1.VMDiskInfo{Name: d.GetName(), SizeMib: d.GetSizeMib(), Volume: r.GetName() + "." + d.GetName(), Pool: "local", Attached: d.GetVolume() != ""})
	}
	if v.f.replacing > 0 {
		v.f.replacing--
		vm.State, vm.Reason, vm.Updating = berthv1.VMStopping, "replaced by version 6", true
	}
	switch vm.Power = spec.GetPower(); r.GetName() {
	case "guarded":
		vm.Protected = true
	case "broken":
		vm.State, vm.Reason, vm.AllocId = berthv1.VMFailed, "QEMU exited with code 1", ""
	case "full":
		vm.State, vm.Reason, vm.AllocId, vm.Updating = berthv1.VMFailed, "disk root: no space left on device", "", true
	}
	return vm, nil
}

func (v *fakeVMs) ListVMs(ctx context.Context, _ *berthv1.ListVMsRequest) (*berthv1.ListVMsResponse, error) {
	all, err := v.ListResources(ctx, &berthv1.ListResourcesRequest{Kind: "vm"})
	r := &berthv1.ListVMsResponse{}
	for _, one := range all.GetResources() {
		vm, _ := v.GetVM(ctx, &berthv1.GetVMRequest{Name: one.GetName()})
		r.Vms = append(r.Vms, vm)
	}
	return r, err
}

// EditVM restarts a VM for another size.
func (v *fakeVMs) EditVM(_ context.Context, q *berthv1.EditVMRequest) (*berthv1.EditVMResponse, error) {
	r, resp := v.resources["vm/"+q.GetName()], &berthv1.EditVMResponse{Restarts: q.GetSize() != ""}
	if resp.GetRestarts() {
		resp.Warnings = []string{"the VM restarts: its memory shrinks"}
	}
	if q.GetDryRun() {
		return resp, nil
	} else if resp.GetRestarts() && !q.GetAllowRestart() {
		return nil, problem.New(problem.Conflict, "allow_restart", "the change needs a restart of the VM")
	}
	spec := vmkind.VM.Spec(r)
	spec.Size, spec.Iso, spec.Backup = cmp.Or(q.GetSize(), spec.GetSize()), *cmp.Or(q.Iso, &spec.Iso), cmp.Or(q.GetBackup(), spec.GetBackup())
	spec.Power = *cmp.Or(q.Power, &spec.Power)
	spec.Disks = slices.DeleteFunc(append(spec.Disks, q.GetAddDisks()...), func(d *berthv1.VMDisk) bool { return slices.Contains(q.GetRemoveDisks(), d.GetName()) })
	r.Spec = resource.Encode(spec)
	return resp, nil
}

func (v *fakeVMs) CloneVM(q *berthv1.CloneVMRequest, s berthv1.VMService_CloneVMServer) error {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	source := v.resources["vm/"+q.GetName()]
	v.resources["vm/"+q.GetNewName()] = &berthv1.Resource{Kind: "vm", Namespace: source.GetNamespace(), Name: q.GetNewName(), Spec: source.GetSpec()}
	if err := s.Send(&berthv1.CopyFrame{Body: &berthv1.CopyFrame_Progress{Progress: &berthv1.CopyProgress{Step: "creating volume " + q.GetNewName() + ".root"}}}); err != nil {
		return err
	}
	return s.Send(&berthv1.CopyFrame{Body: &berthv1.CopyFrame_Created{Created: &berthv1.CreatedVM{Name: q.GetNewName(), Warnings: []string{"the clone has no public address"}}}})
}

func (*fakeVMs) ListCloudImages(context.Context, *berthv1.ListCloudImagesRequest) (*berthv1.ListCloudImagesResponse, error) {
	return &berthv1.ListCloudImagesResponse{Images: []*berthv1.CloudImage{{Name: "debian-13", User: "debian"}}}, nil
}

func (*fakeVMs) ListImages(context.Context, *berthv1.ListImagesRequest) (*berthv1.ListImagesResponse, error) {
	return &berthv1.ListImagesResponse{}, nil
}

func (*fakeVMs) DownloadImage(q *berthv1.DownloadImageRequest, s berthv1.ImageService_DownloadImageServer) error {
	if err := s.Send(&berthv1.DownloadImageProgress{Step: "downloading", Done: 300 << 20, Total: 300 << 20}); err != nil {
		return err
	}
	return s.Send(&berthv1.DownloadImageProgress{Image: &berthv1.Image{Name: q.GetName()}})
}
