package e2e

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/cephtest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// buildStorageLab builds e2e/storagelab and returns its path. It skips the test unless the lab can run Ceph.
func buildStorageLab(t *testing.T) string {
	t.Helper()
	needCloud(t, append(labPrograms, "qemu-img", "qemu-storage-daemon", "mkfs.xfs")...)
	if err := cephtest.Available(); err != nil {
		t.Skip(err)
	}
	program := filepath.Join(t.TempDir(), "storagelab")
	if err := build("..", "./e2e/storagelab", program); err != nil {
		t.Fatal(err)
	}
	return program
}

// TestStorageDemo runs the last part of `make demo-cloud`, which checks its own results.
func TestStorageDemo(t *testing.T) {
	suite.Full(t)
	if version, _ := os.ReadFile("/etc/debian_version"); !strings.HasPrefix(string(version), "12.") {
		t.Skip("the PostgreSQL image is built from the packages of Debian 12")
	}
	needCloud(t, "ceph-mgr", "wipefs")
	program := buildStorageLab(t)
	dir := filepath.Dir(program)
	if out, err := exec.CommandContext(t.Context(), program, "images", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	runLabScript(t, "demo/storage.sh", dir)
}

// TestStorageOnHosts takes the Ceph cluster that Berth runs from one host to three, through a lost state, replaced
// disks, outages and repairs, to its deletion. Tasks write numbered records to RBD and to CephFS during the faults.
// Each part has a lab of its own, because together they take over an hour.
func TestStorageOnHosts(t *testing.T) {
	suite.Full(t)
	needHostCeph(t, "losetup", "ceph-mds", "ceph-fuse", "faketime")
	t.Setenv("CLOUDLAB_STORAGE", "1")
	for _, part := range []string{"growth", "outages", "repairs"} {
		t.Run(part, func(t *testing.T) {
			if part != "growth" {
				suite.Release(t)
			}
			runLabScript(t, "testdata/storage/hosts.sh", part)
		})
	}
}

// needHostCeph skips the test unless Berth can build Ceph in the lab.
func needHostCeph(t *testing.T, programs ...string) {
	t.Helper()
	needCloud(t, slices.Concat(labPrograms, programs, []string{"ceph-mgr", "wipefs", "mkfs.xfs", "qemu-img", "qemu-storage-daemon"})...)
	if err := cephtest.Available(); err != nil {
		t.Skip(err)
	}
}

// TestStorageBuckets builds Ceph on one host, and uses a volume and buckets, with tenants,
// quotas, backups, a restored state and deletions.
func TestStorageBuckets(t *testing.T) {
	suite.Full(t)
	needHostCeph(t, "radosgw", "s3cmd", "restic")
	t.Setenv("CLOUDLAB_HOSTS", "1")
	runLabScript(t, "testdata/storage/buckets.sh")
}

// TestStorageOperations takes Ceph on three hosts through racks, a recovery, a maintenance, an upgrade and
// the failover of its S3 endpoint.
func TestStorageOperations(t *testing.T) {
	suite.Full(t)
	needHostCeph(t, "radosgw", "s3cmd", "smartctl", "haproxy")
	runLabScript(t, "testdata/storage/operations.sh")
}

// TestStorageKeys moves a Ceph cluster from keys of type aes to aes256k.
func TestStorageKeys(t *testing.T) {
	suite.Full(t)
	needHostCeph(t)
	if exec.Command("monmaptool", "--create", "--auth-allowed-ciphers=aes,aes256k", filepath.Join(t.TempDir(), "monmap")).Run() != nil {
		t.Skip("needs Ceph 19.2.6, 20.2.4 or later")
	}
	runLabScript(t, "testdata/storage/keys.sh")
}

// TestStorageSecondSite replicates a VM and a volume between two clusters, through a rehearsal, a switchover with
// crashes, the way back, a failover and a diverged copy.
func TestStorageSecondSite(t *testing.T) {
	suite.Full(t)
	needHostCeph(t, "rbd-mirror", "swtpm")
	program, image := buildStorageLab(t), filepath.Join(t.TempDir(), "twin.img")
	if out, err := exec.CommandContext(t.Context(), program, "twin", image).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	t.Setenv("CLOUDLAB_HOSTS", "2")
	t.Setenv("CLOUDLAB_EMPTY", "1")
	runLabScript(t, "testdata/storage/second_site.sh", program, image)
}

// TestStorageFaults kills, pauses and partitions the host of an RBD volume's writer. BERTH_TEST_SEED
// selects the order and timing of the faults, and BERTH_TEST_ROUNDS their number.
func TestStorageFaults(t *testing.T) {
	suite.Full(t)
	seed, rounds := cmp.Or(os.Getenv("BERTH_TEST_SEED"), "1"), cmp.Or(os.Getenv("BERTH_TEST_ROUNDS"), "6")
	runInLab(t, "testdata/storage/faults.sh", buildStorageLab(t), seed, rounds)
}

// TestVMJourneyOnCeph takes a tenant through the life of a VM on RBD, in the CLI and in the console.
func TestVMJourneyOnCeph(t *testing.T) {
	suite.Release(t)
	needCloud(t, "restic", "ssh", "npx")
	program, debian, tiny := buildStorageLab(t), guest.DebianFor(t), filepath.Join(t.TempDir(), "tiny.img")
	if err := guest.For(t, runtime.GOARCH).Disk(t.Context(), tiny); err != nil {
		t.Fatal(err)
	}
	t.Setenv("CLOUDLAB_HOSTS", "2")
	runLabScript(t, "testdata/storage/vm.sh", program, debian, tiny)
}
