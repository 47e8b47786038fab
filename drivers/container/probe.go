package container

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"

	goversion "github.com/hashicorp/go-version"

	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var minContainerd = goversion.Must(goversion.NewVersion("1.6"))

// Probe implements drivers.Driver. It does not start a private containerd.
func (d *Driver) Probe(ctx context.Context) (*berthv1.DriverInfo, error) {
	info := &berthv1.DriverInfo{Name: name, Version: version}
	for _, c := range d.Info().Capabilities {
		info.Capabilities = append(info.Capabilities, string(c))
	}
	description, snapshots, err := d.checkHost(ctx)
	if err != nil {
		info.Message = err.Error()
		return info, nil
	}
	info.Healthy, info.Message = true, description
	info.Attributes = map[string]string{"privileged": strconv.FormatBool(d.cfg.Policy.Privileged)}
	if _, err := d.cfg.Policy.LXCFSDir(); err == nil {
		info.Attributes["lxcfs"] = "true"
	}
	if err := cmp.Or(checkUserNamespaces(), d.checkSnapshots(snapshots)); err == nil {
		info.Attributes["user_namespace"], info.Attributes["user_namespace_on_host_network"] = "true", "true"
	} else {
		info.Message += "; no user namespaces: " + err.Error()
	}
	if _, err := exec.LookPath(pauseProgram); err == nil {
		info.Attributes["shared_pid"] = "true"
	}
	for name, r := range d.runtimes() {
		if r.missingProgram() != "" {
			continue
		}
		if err := r.checkRelease(ctx); err != nil {
			info.Message += "; " + err.Error()
			continue
		}
		info.Attributes["runtime."+name] = "true"
		if info.Attributes["user_namespace"] != "" && r.shim == runcShim {
			info.Attributes["user_namespace."+name] = "true"
		}
	}
	return info, nil
}

// checkHost describes the containerd in use and returns a directory on the filesystem of its snapshots, which may be
// empty, or the reason why containers cannot run.
func (d *Driver) checkHost(ctx context.Context) (description, snapshots string, _ error) {
	if os.Geteuid() != 0 {
		return "", "", errors.New("containers need an agent that runs as root")
	}
	if _, err := d.cgroups(); err != nil {
		return "", "", err
	}
	private := d.cfg.PrivateDir != ""
	listening := !private && d.daemon.Listening()
	missing := d.runtimes()[defaultRuntime].missingProgram()
	if _, err := exec.LookPath("containerd"); err != nil && !listening {
		missing = "containerd"
	}
	switch {
	case missing != "":
		return "", "", problem.New(problem.Unavailable, "", "%s is not installed", missing).
			WithRemedy("%s", distro.Remedy(distro.Containerd, distro.CNIPlugins))
	case private:
		return "private containerd at " + d.daemon.Socket(), filepath.Dir(d.cfg.PrivateDir), nil
	case !listening:
		return "", "", d.daemon.Unreachable()
	}
	return d.checkDaemon(ctx)
}

func (d *Driver) checkDaemon(ctx context.Context) (description, snapshots string, _ error) {
	client, err := d.daemon.Client(ctx)
	if err != nil {
		return "", "", err
	}
	v, err := client.Version(ctx)
	if err != nil {
		return "", "", toProblem("query containerd", err)
	}
	if parsed, err := goversion.NewVersion(v.Version); err == nil && parsed.Core().LessThan(minContainerd) {
		return "", "", fmt.Errorf("containerd %s is too old (install %s or later)", v.Version, minContainerd)
	}
	resp, err := client.IntrospectionService().Plugins(ctx, "type==io.containerd.snapshotter.v1")
	if err != nil {
		return "", "", toProblem("query containerd", err)
	}
	for _, p := range resp.GetPlugins() {
		if p.GetID() == d.images.Snapshotter() && p.GetInitErr() == nil {
			return "containerd " + v.Version, p.GetExports()["root"], nil
		}
	}
	return "", "", fmt.Errorf("containerd has no working snapshotter %q (set agent.container.snapshotter to one from: ctr plugins ls)", d.images.Snapshotter())
}
