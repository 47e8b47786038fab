package balancer

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/engine/haproxy"
)

// waitGrace is how long an input may be missing before that is reported.
const waitGrace = 3 * time.Second

var errPortInUse = errors.New("another program on the node listens")

// rejection is why the desired configuration is not in use.
type rejection struct {
	configID string // empty if none was rendered
	err      error
	since    time.Time
}

// reconcile loads the desired configuration. If that is incomplete or rejected, it keeps the accepted one
// and updates only its instances, identity and policies. An error is temporary.
func (r *replica) reconcile(ctx context.Context) error {
	r.releaseSlots(ctx)
	in, err := r.desired()
	var config *haproxy.Config
	if err == nil {
		config, err = r.render(in)
	}
	switch {
	case err != nil:
		if r.rejected.err == nil || r.rejected.configID != "" {
			r.rejected.since = time.Now()
		}
		r.rejected.configID, r.rejected.err = "", err
	case config.Revision == r.rejected.configID && time.Since(r.rejected.since) < resyncInterval:
	default:
		if err = r.check(ctx, in, config); err == nil {
			if err = r.apply(ctx, in, config); err == nil {
				r.rejected = rejection{}
				r.setOutcome(outcome{configID: config.Revision})
			}
			if !errors.Is(err, haproxy.ErrReloadFailed) {
				return err
			}
		}
		if ctx.Err() != nil {
			return err
		}
		r.rejected = rejection{config.Revision, err, time.Now()}
	}
	if !errors.Is(r.rejected.err, errWaiting) || time.Since(r.rejected.since) > waitGrace {
		r.setOutcome(outcome{problem: r.rejected.err.Error(), portInUse: errors.Is(r.rejected.err, errPortInUse)})
	}
	if r.accepted == nil {
		return nil
	}
	previous := *r.accepted
	if err := r.addDiscovered(&previous); err != nil {
		return err
	}
	if config, err = r.render(&previous); err != nil {
		return err
	}
	return r.apply(ctx, &previous, config)
}

// releaseSlots frees the slots of removed routes whose requests have finished.
func (r *replica) releaseSlots(ctx context.Context) {
	if r.newest != nil && r.newest.synced != nil && r.accepted.Layouts.HasRetired() && r.sample(ctx) == nil {
		r.accepted.Layouts = r.accepted.Layouts.Release(r.newest.stats)
	}
}

// render renders an input without the drained instances.
func (r *replica) render(in *haproxy.Input) (*haproxy.Config, error) {
	filtered := *in
	filtered.Instances = r.withoutDrained(in.Instances)
	if r.accepted != nil {
		filtered.Layouts = r.accepted.Layouts
	}
	return haproxy.Render(&filtered)
}

// check reports why HAProxy would fail to load a configuration.
func (r *replica) check(ctx context.Context, in *haproxy.Input, config *haproxy.Config) error {
	if r.config != nil && r.config.Revision == config.Revision {
		return nil
	}
	// A failed bind would pause the running worker's listeners for seconds.
	for _, address := range in.Binds {
		if in.Network == "" && !in.Sidecar && (r.accepted == nil || !slices.Contains(r.accepted.Binds, address)) && inUse(address) {
			return fmt.Errorf("%w on %s", errPortInUse, address)
		}
	}
	return config.Check(ctx, r.program, r.client.Dir)
}

// inUse reports whether binding an address as HAProxy does conflicts with another socket.
func inUse(address netip.AddrPort) bool {
	family, socketAddress := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: address.Addr().As16(), Port: int(address.Port())})
	if address.Addr().Is4() {
		family, socketAddress = unix.AF_INET, &unix.SockaddrInet4{Addr: address.Addr().As4(), Port: int(address.Port())}
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1)
	_ = unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_FREEBIND, 1)
	return errors.Is(unix.Bind(fd, socketAddress), unix.EADDRINUSE)
}

// apply makes the configuration file and the running HAProxy match a configuration.
func (r *replica) apply(ctx context.Context, in *haproxy.Input, config *haproxy.Config) error {
	first := r.config == nil
	if in.Layouts = config.Layouts; !config.Equal(r.config) {
		if err := config.Write(r.client.Dir); err != nil {
			return err
		}
		r.unsaved = true
	}
	if r.config = config; first {
		r.accepted = in
		close(r.prepared)
	}
	err := r.update(ctx, config)
	if errors.Is(err, haproxy.ErrReloadFailed) || err != nil && !first {
		return err
	}
	if r.accepted = in; r.unsaved {
		if err := r.save(in); err != nil {
			return err
		}
		r.unsaved = false
	}
	return err
}

// update changes the running HAProxy through the runtime API, or else reloads it.
func (r *replica) update(ctx context.Context, config *haproxy.Config) error {
	info, err := r.client.Info(ctx)
	if err != nil {
		return err
	}
	r.serving.Store(true)
	if err := r.track(ctx, info); err != nil {
		return err
	}
	if len(r.old) > 0 && (info.ConfigID != config.ID || time.Since(r.limited) >= resyncInterval) {
		r.limitWorkers(ctx)
	}
	if info.ConfigID == config.ID {
		r.newest.learn(config)
		reload, err := r.client.Sync(ctx, r.newest.synced, config)
		if r.newest.synced = nil; err == nil {
			r.newest.synced = config
		}
		if err == nil && !reload || ctx.Err() != nil {
			return err
		} else if err != nil {
			r.log.Warn("cannot change the running HAProxy; reloading instead", "error", err)
		}
	}
	r.countDenied(ctx, r.newest) // a stopping worker empties its tables
	r.countStatuses(ctx, r.newest)
	pin, err := r.client.Reload(ctx)
	if err != nil {
		return err
	}
	r.newest.pin = pin
	if info, err = r.client.Info(ctx); err != nil {
		return err
	}
	if err = r.track(ctx, info); err == nil && info.ConfigID == config.ID {
		r.newest.synced = config
	}
	return err
}
