// Package rbd stores volumes as images in a pool of an existing Ceph cluster. It runs the programs
// rbd, rados and ceph, and passes the key in a file.
//
// A volume is the image berth.POOL.ID, or berth.POOL.ID+N after N failovers from another site.
// The object berth.POOL.ID.marks lists its fenced allocations
// and an unfinished revert. RBD's exclusive lock is no fence, because clients hand it to each other,
// so writers are blocklisted.
package rbd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/problem"
)

// Backend is a Ceph pool.
type Backend struct {
	pool               storage.Pool
	cephPool, user     string
	key                []byte
	servers            []map[string]string // QEMU's InetSocketAddress
	monitors, cacheKey string
}

// New returns the backend without contacting the cluster.
func New(p storage.Pool) (*Backend, error) {
	spec := p.Spec.GetRbd()
	b := &Backend{pool: p, cephPool: cmp.Or(spec.GetPool(), "rbd"), user: cmp.Or(spec.GetUser(), "admin")}
	var err error
	if b.key, err = base64.StdEncoding.DecodeString(strings.TrimSpace(p.Credentials["key"])); err != nil {
		return nil, problem.New(problem.Invalid, "credentials", `the item "key" is not a Ceph key`).WithRemedy("use the output of: ceph auth get-key client.%s", b.user)
	}
	var monitors []string
	for _, monitor := range spec.GetMonitors() {
		address := strings.TrimPrefix(strings.TrimPrefix(monitor, "v2:"), "v1:")
		host, port, err := net.SplitHostPort(address)
		ports := []string{port}
		if err != nil {
			host, ports = strings.Trim(address, "[]"), []string{"3300", "6789"}
		}
		if host == "" || strings.ContainsAny(address, " \t\n,;/=") || address[0] == '-' {
			return nil, problem.New(problem.Invalid, "rbd.monitors", "invalid monitor address %q", monitor).WithRemedy(`use "HOST" or "HOST:PORT"`)
		}
		for _, port := range ports {
			b.servers, monitors = append(b.servers, map[string]string{"host": host, "port": port}), append(monitors, net.JoinHostPort(host, port))
		}
	}
	if len(monitors) == 0 {
		return nil, problem.New(problem.Invalid, "rbd.monitors", "the pool has no monitor")
	}
	if strings.HasPrefix(b.cephPool, "-") || strings.ContainsAny(b.cephPool, "/@") {
		return nil, problem.New(problem.Invalid, "rbd.pool", "invalid Ceph pool %q", b.cephPool)
	}
	b.monitors = strings.Join(monitors, ",")
	b.cacheKey = b.monitors + "/" + b.cephPool
	return b, nil
}

// Capabilities implements storage.Backend.
func (*Backend) Capabilities() storage.Capabilities {
	return storage.Capabilities{Shared: true, Zeroed: true}
}

// name returns the image's name in the Ceph pool.
func (b *Backend) name(img storage.Image) string {
	return strings.TrimSuffix(b.prefix()+baseName(img)+"."+img.Stage, ".")
}

func (b *Backend) prefix() string { return "berth." + b.pool.Name + "." }

// spec returns the image or snapshot as an argument of rbd.
func (b *Backend) spec(img storage.Image, snapshot string) string {
	return strings.TrimSuffix(b.cephPool+"/"+b.name(img)+"@"+snapshot, "@")
}

// run runs rbd, rados or ceph, and classifies an error of rbd.
func (b *Backend) run(ctx context.Context, program string, args ...string) ([]byte, error) {
	out, err := b.exec(ctx, program, args...)
	if err != nil && program == "rbd" {
		err = b.explain(ctx, err)
	}
	return out, err
}

// exec runs a Ceph program. The host's ceph.conf is not read, since it may describe another cluster.
func (b *Backend) exec(ctx context.Context, program string, args ...string) ([]byte, error) {
	common := []string{
		"-c", os.DevNull, "-m", b.monitors, "--name=client." + b.user, "--keyring=" + os.DevNull,
		"--client_mount_timeout=15", "--rados_mon_op_timeout=15", "--rados_osd_op_timeout=60", "--log_to_stderr=false", "--err_to_stderr=false",
	}
	if len(b.key) > 0 {
		path := filepath.Join(b.pool.Dir, fmt.Sprintf("key-%.8x", sha256.Sum256(b.key)))
		if err := writeOnce(path, []byte(base64.StdEncoding.EncodeToString(b.key))); err != nil {
			return nil, err
		}
		common = append(common, "--keyfile="+path)
	}
	return storage.Run(ctx, program, append(common, args...)...)
}

// keyRejected reports whether a monitor rejects the key. While any monitor address does not answer, a
// client with a wrong key times out, and only its log has the reason.
func (b *Backend) keyRejected(ctx context.Context) bool {
	log, err := b.exec(ctx, "rbd", "--client_mount_timeout=3", "--log_file=/dev/stdout", "--log_to_file=true", "ls", b.cephPool)
	return err != nil && strings.Contains(string(log), "handle_auth_bad_method")
}

func writeOnce(path string, data []byte) error {
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, data, 0o600, atomicfile.NoSync)
}

// explain classifies an error of rbd, whose exit status is an errno.
func (b *Backend) explain(ctx context.Context, err error) error {
	errno := syscall.Errno(storage.ExitCode(err))
	if errno == syscall.ETIMEDOUT && b.keyRejected(ctx) {
		errno, err = syscall.EACCES, errors.New("authentication failed")
	}
	switch errno {
	case syscall.ENOENT:
		return problem.New(problem.NotFound, "", "%w", err)
	case syscall.EEXIST:
		return problem.New(problem.Exists, "", "%w", err)
	case syscall.EPERM, syscall.EACCES:
		return problem.New(problem.Denied, "", "Ceph refused client.%s: %w", b.user, err).
			WithRemedy(`check the item "key" of the pool's credentials, and give the user the capabilities mon "profile rbd" and osd "profile rbd pool=%s"`, b.cephPool)
	case syscall.ETIMEDOUT:
		return problem.New(problem.Unavailable, "", "Ceph at %s is unreachable or full: %w", b.monitors, err).WithRemedy("check the monitors' addresses, and run ceph health")
	case syscall.ENOSPC, syscall.EDQUOT:
		return storage.Full(err.Error())
	}
	return err
}

// rbd runs an rbd command whose output is not needed.
func (b *Backend) rbd(ctx context.Context, args ...string) error {
	_, err := b.run(ctx, "rbd", args...)
	return err
}

// query decodes the JSON output of a command.
func (b *Backend) query(ctx context.Context, result any, program string, args ...string) error {
	out, err := b.run(ctx, program, append(args, "--format=json")...)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(out, result); err != nil {
		return fmt.Errorf("reading the output of %s %s: %w", program, args[0], err)
	}
	return nil
}

// ignore returns nil for an error of the given kind.
func ignore(kind problem.Kind, err error) error {
	if problem.Is(err, kind) {
		return nil
	}
	return err
}

// marks returns the keys in the image's marks object.
func (b *Backend) marks(ctx context.Context, img storage.Image) ([]string, error) {
	object := b.name(img) + ".marks"
	out, err := b.run(ctx, "rados", "-p", b.cephPool, "listomapkeys", object)
	if err != nil { // rados has one exit status for all errors, so create the object and try again
		if _, err = b.run(ctx, "rados", "-p", b.cephPool, "setomapheader", object, img.Label); err == nil {
			out, err = b.run(ctx, "rados", "-p", b.cephPool, "listomapkeys", object)
		}
	}
	return strings.Fields(string(out)), err
}

func (b *Backend) mark(ctx context.Context, img storage.Image, key string) error {
	_, err := b.run(ctx, "rados", "-p", b.cephPool, "setomapval", b.name(img)+".marks", key, "1")
	return err
}

func (b *Backend) unmark(ctx context.Context, img storage.Image, key string) error {
	_, err := b.run(ctx, "rados", "-p", b.cephPool, "rmomapkey", b.name(img)+".marks", key)
	return err
}
