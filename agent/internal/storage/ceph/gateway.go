package ceph

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// bucketGroups is the first and smallest number of placement groups in a pool for buckets. With
	// Ceph's default, they would exceed its limit for one OSD.
	bucketGroups = 4
	probeTimeout = 2 * time.Second
)

// bucketPools are the pools of radosgw's default zone. radosgw would create them with three copies on any cluster.
var bucketPools = []string{
	".rgw.root", "default.rgw.control", "default.rgw.meta", "default.rgw.log", "default.rgw.buckets.index", "default.rgw.buckets.non-ec", "default.rgw.buckets.data",
}

func (p poolEntry) holdsBuckets() bool {
	return p.Name == bucketPools[0] || strings.HasPrefix(p.Name, "default.rgw.")
}

// ensureBucketPools creates the pools if they are wanted or incomplete, and reports whether they exist.
func (c client) ensureBucketPools(ctx context.Context, osds *osdMap, wanted bool, copies uint32) (bool, error) {
	if copies == 0 || !wanted && !slices.ContainsFunc(osds.Pools, poolEntry.holdsBuckets) {
		return false, nil
	}
	var group errgroup.Group
	for _, name := range bucketPools {
		if !slices.ContainsFunc(osds.Pools, func(p poolEntry) bool { return p.Name == name && p.Applications["rgw"] != nil }) {
			group.Go(func() error { return c.createBucketPool(ctx, name, copies) })
		}
	}
	err := group.Wait()
	return err == nil, err
}

func (c client) createBucketPool(ctx context.Context, name string, copies uint32) error {
	create := fmt.Sprintf("osd pool create %s %d --pg-num-min %[2]d --size %d", name, bucketGroups, copies)
	enable := "osd pool application enable " + name + " rgw"
	// Without this flag, Ceph 18 creates no pool whose name starts with a dot, but exits with 0. Ceph 16 rejects the flag.
	if strings.HasPrefix(name, ".") && c.do(ctx, create+" --yes-i-really-mean-it") == nil {
		return c.do(ctx, enable)
	}
	return c.do(ctx, create, enable)
}

// gatewayAdmin runs radosgw-admin, which creates the pools for buckets if they are missing.
func (c client) gatewayAdmin(ctx context.Context, result any, args ...string) error {
	out, err := run(ctx, "radosgw-admin", append([]string{"-c", c.conf, "--client_mount_timeout=20", "--rados_osd_op_timeout=30"}, args...)...)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(out, result); err != nil {
		return fmt.Errorf("reading the output of radosgw-admin: %w", err)
	}
	return nil
}

// buckets lists all buckets as "ID/NAME".
func (c client) buckets(ctx context.Context) (all []string, _ error) {
	err := c.gatewayAdmin(ctx, &all, "--rgw-cache-enabled=false", "metadata", "list", "bucket") // a cache would make gateways wait for this process
	return all, err
}

func gatewayUser(host string) string { return "client.rgw." + host }

// gatewayAddress returns the IP address and port of the host's gateway, or "" if it has none.
func (h *Host) gatewayAddress() string {
	address, _ := os.ReadFile(h.path("rgw", "address"))
	return string(address)
}

// gatewayOwner returns the IDs of the packages' user "ceph", or else those that Debian reserves for it.
func gatewayOwner() (uid, gid string) {
	if u, err := user.Lookup("ceph"); err == nil {
		return u.Uid, u.Gid
	}
	return "64045", "64045"
}

// gatewayCommand returns the command line. radosgw gives up root before it accepts a request, and can then open
// nothing in the host's directory.
func (h *Host) gatewayCommand(m *berthv1.CephMember, address string) []string {
	uid, gid := gatewayOwner()
	return []string{
		"radosgw", "-n", gatewayUser(m.GetHost()), "--rgw-data=" + h.path("rgw"), "--keyring=" + h.path("rgw", "keyring"), "--log-file=" + h.path("log", "radosgw.log"),
		"--setuser", uid, "--setgroup", gid, "--run-dir=", // it would take over that directory
		"--rgw-frontends=beast endpoint=" + address, "--rgw-thread-pool-size=64",
		"--rgw-enable-apis=s3,admin", // with notifications, a tenant could make the host send requests
		"--rgw-bucket-quota-ttl=10",  // seconds until a gateway counts what the others have stored
	}
}

// setGateway replaces the gateway's directory, or deletes it if address is empty. The directory holds no data.
func (h *Host) setGateway(ctx context.Context, m *berthv1.CephMember, address string) error {
	if h.gatewayAddress() == address {
		return nil
	}
	if exists(h.path("rgw")) {
		err := holding(ctx, h.running, func() error {
			if err := stop(ctx, h.process("rgw")); err != nil {
				return err
			}
			h.problems.Delete("radosgw")
			return persist.Delete(h.log, h.path("rgw"), persist.Requested("the removal of the S3 gateway"))
		})
		if err != nil || address == "" {
			return err
		}
	}
	if _, err := netip.ParseAddrPort(address); err != nil {
		return fmt.Errorf("invalid gateway address: %w", err)
	}
	if err := storage.Need("radosgw", "radosgw-admin"); err != nil {
		return err
	}
	defer h.tasks.Add(taskSupervise)
	return h.create("rgw", func(dir string) error {
		_, err := h.client().ceph(ctx, "auth", "get-or-create", gatewayUser(m.GetHost()), "mon", "allow rw", "osd", "allow rwx tag rgw *=*", "-o", filepath.Join(dir, "keyring"))
		return errors.Join(err, os.WriteFile(filepath.Join(dir, "address"), []byte(address), 0o600))
	})
}

// gatewayState describes the host's gateway, or returns nil if it has none.
func (h *Host) gatewayState(ctx context.Context) *berthv1.CephGateway {
	g := &berthv1.CephGateway{Address: h.gatewayAddress(), Problem: h.problem("radosgw")}
	if g.GetAddress() == "" {
		return nil
	}
	if conn, err := (&net.Dialer{Timeout: probeTimeout}).DialContext(ctx, "tcp", g.GetAddress()); err == nil {
		g.Ready = h.process("rgw").Running() && g.GetProblem() == "" // another program may have the port
		_ = conn.Close()
	}
	return g
}
