package manager_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/internal/testkit/cephtest"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const guestPoolEnv = "BERTH_TEST_GUEST_POOL"

// inGuest runs cases of the suite on a pool in a guest. Each program takes seconds there.
func inGuest(t *testing.T, access *berthv1.PoolAccess, cases string, modules ...string) {
	text, _ := protojson.Marshal(access)
	storagetest.InGuest(t, "^TestGuestPool$/^("+cases+")$", modules, guestPoolEnv+"="+string(text))
}

func TestGuestPool(t *testing.T) {
	access := &berthv1.PoolAccess{}
	if protojson.Unmarshal([]byte(os.Getenv(guestPoolEnv)), access) != nil {
		t.Skip("runs in the guests of the kernel tests")
	}
	storagetest.Run(t, storagetest.Pool{Access: access, Snapshots: true, Lists: true, Fences: true}, suite.Full)
}

func TestKernelRBD(t *testing.T) {
	suite.Full(t)
	if err := cephtest.Available(); err != nil {
		t.Skip(err)
	}
	if !netnstest.Enter(t) {
		return
	}
	ceph, err := cephtest.Launch(t.Context(), t.TempDir(), netnstest.Address)
	if err != nil {
		t.Fatal(err)
	}
	defer ceph.Stop()
	access := ceph.Access("fast")
	access.Spec.Rbd.Client = "kernel"
	inGuest(t, access, "Filesystem", "rbd", "cbc", "aesni_intel", "gcm", "ctr", "ghash_generic", "hmac", "sha256_generic")
}

const ganeshaConfig = `
NFS_CORE_PARAM { Protocols = 3,4; mount_path_pseudo = true; MNT_Port = 20048; Enable_NLM = false; Enable_RQUOTA = false; Enable_UDP = false; Plugins_Dir = "%s"; }
NFSV4 { Graceless = true; RecoveryRoot = "/run/recovery"; Only_Numeric_Owners = true; UseGetpwnam = true; }
NFS_KRB5 { Active_krb5 = false; }
EXPORT { Export_Id = 1; Path = "%s"; Pseudo = /export; Access_Type = RW; Squash = No_Root_Squash; SecType = sys; Protocols = 3,4; FSAL { Name = VFS; } }
`

func TestKernelNFS(t *testing.T) {
	suite.Full(t)
	ganesha, err := exec.LookPath("ganesha.nfsd")
	if err != nil {
		t.Skip("ganesha.nfsd is not in PATH: run make storage")
	}
	if !netnstest.Enter(t) {
		return
	}
	root := filepath.Join(filepath.Dir(ganesha), "../..")
	plugin, _ := filepath.Glob(root + "/usr/lib/*/ganesha/libfsalvfs.so")
	export := t.TempDir()
	if len(plugin) == 0 || os.WriteFile("/run/ganesha.conf", fmt.Appendf(nil, ganeshaConfig, filepath.Dir(plugin[0]), export), 0o600) != nil {
		t.Skip("needs nfs-ganesha-vfs")
	}
	netnstest.Shell(t, `mkdir /run/rpcbind /run/recovery; (cat /etc/passwd; echo _rpc:x:0:0::/run/rpcbind:/bin/false) >/run/passwd; mount --bind /run/passwd /etc/passwd`)
	start := func(name string, ready func() bool, line ...string) {
		d := storage.Daemon("/run/test-" + name)
		t.Cleanup(func() { d.Stop(context.Background(), 0) })
		if err := d.Start(t.Context(), "/run", time.Minute, ready, line...); err != nil {
			log, _ := os.ReadFile("/run/ganesha.log")
			t.Fatalf("%s: %v\n%s", name, err, log)
		}
	}
	start("rpcbind", func() bool { _, err := os.Stat("/run/rpcbind.sock"); return err == nil }, root+"/sbin/rpcbind", "-f")
	start("ganesha", func() bool {
		log, _ := os.ReadFile("/run/ganesha.log")
		return strings.Contains(string(log), "SERVER INITIALIZED")
	}, "env", "LD_LIBRARY_PATH="+root+"/usr/lib/ganesha:"+root+"/usr/lib:"+filepath.Dir(filepath.Dir(plugin[0])), ganesha, "-F", "-f", "/run/ganesha.conf", "-L", "/run/ganesha.log", "-p", "/run/ganesha.pid")
	source, modules := netnstest.Address+":/export", []string{"nfsv3", "nfsv4"}
	t.Run("4.1", func(t *testing.T) { inGuest(t, filesystemPool("nfs", source), "Filesystem", modules...) })
	t.Run("3", func(t *testing.T) {
		inGuest(t, filesystemPool("nfs", source, "vers=3", "port=2049", "mountport=20048", "mountproto=tcp"), "Filesystem", modules...)
	})
}

func TestKernelCrypt(t *testing.T) {
	suite.Full(t)
	if err := storage.Need("cryptsetup"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root and cryptsetup: run make storage")
	}
	inGuest(t, &berthv1.PoolAccess{Name: "local"}, "Encrypted", "dm_crypt", "ecb", "xts", "aesni_intel")
}
