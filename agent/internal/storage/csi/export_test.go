package csi

import (
	"cmp"
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/agent/internal/storage/csi/fileplugin"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// pluginsEnv passes the plugin's directory to the agents of the crash tests.
const pluginsEnv = "BERTH_TEST_CSI_DIR"

// InheritPlugin selects the plugin of the parent process, if it has one.
func InheritPlugin() { pluginsDir = cmp.Or(os.Getenv(pluginsEnv), pluginsDir) }

// StartPool starts a plugin that New finds. The test fails if a volume or snapshot remains in it.
func StartPool(t *testing.T) *berthv1.PoolAccess { return startPool(t, false) }

// StartCephPool is like StartPool, with a plugin that imitates ceph-csi.
func StartCephPool(t *testing.T) *berthv1.PoolAccess { return startPool(t, true) }

func startPool(t *testing.T, ceph bool) *berthv1.PoolAccess {
	t.Setenv(pluginsEnv, t.TempDir())
	InheritPlugin()
	dir := servePlugin(t, pluginsDir, fileplugin.Config{Dir: t.TempDir(), Ceph: ceph})
	t.Cleanup(func() {
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("the plugin still has %v", left)
		}
	})
	return &berthv1.PoolAccess{Name: "plugin", Spec: poolSpec}
}

// PublishOn has the plugin's controller attach a volume to another node.
func PublishOn(t *testing.T, node string, handle map[string]string) {
	b := newNode(t, fileplugin.Config{Dir: filepath.Dir(volumeContext(handle)["file"]), Node: node})
	must(t, b.withPlugin(t.Context(), func(p *plugin) error {
		_, err := b.onNode(p, "a", handle).controllerPublish(t.Context())
		return err
	}))
}
