package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/internal/lib/debs"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/testkit/testimage"
)

// standIns lists the Debian 12 packages of each image, by the variable that holds their directory.
var standIns = map[string]string{
	"NGINX":     testimage.BaseLibraries + "nginx libpcre2-8-0",
	"REDIS":     testimage.BaseLibraries + "redis-tools libatomic1 libjemalloc2 liblzf1" + testimage.SystemdLibraries,
	"MEMCACHED": testimage.BaseLibraries + "memcached libevent-2.1-7 libsasl2-2",
	"PYTHON":    testimage.BaseLibraries + "python3.11-minimal libpython3.11-minimal libpython3.11-stdlib libexpat1",
	"POSTGRES":  testimage.PostgresPackages,
}

// TestConvertedApplications converts and runs five applications with several services each. Their
// images are built from unpacked Debian packages.
func TestConvertedApplications(t *testing.T) {
	suite.Full(t)
	if why := unable(); why != "" {
		t.Skip(why)
	}
	if version, _ := os.ReadFile("/etc/debian_version"); !strings.HasPrefix(string(version), "12.") {
		t.Skip("the images are built from the packages of Debian 12")
	}
	for _, program := range []string{"containerd", "docker-registry", "busybox"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip("needs " + program)
		}
	}
	netnstest.NeedCNI(t)
	t.Parallel()
	roots := map[string]string{}
	for name, packages := range standIns { // before Enter, which leaves the host's network
		dir, err := debs.Cached(t.Context(), runtime.GOARCH, strings.Fields(packages)...)
		if err != nil {
			t.Fatal(err)
		}
		roots[name] = dir
	}
	if !netnstest.Enter(t, "BERTH_BINARY="+filepath.Join(bin, "berth")) {
		return
	}
	params := scriptParams(t)
	params.Dir = "testdata/applications"
	params.Setup = func(env *testscript.Env) error {
		for name, dir := range roots {
			env.Setenv(name, dir)
		}
		err := newCluster(env)
		env.Defer(env.Values[clusterKey{}].(*cluster).checkNetworkLeaks)
		return err
	}
	testscript.Run(t, params)
}
