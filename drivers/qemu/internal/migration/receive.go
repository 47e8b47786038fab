package migration

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"log/slog"
	"net"
	"strconv"

	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// Receiver makes a QEMU that was started with "-incoming defer" accept a VM.
type Receiver struct {
	Monitor *qmp.Monitor
	// Dir is QEMU's working directory, where the key file is written.
	Dir   string
	Disks []Disk
	Ports PortRange
	// LateActivate delays taking the disks' locks until the VM resumes.
	LateActivate bool
	Log          *slog.Logger
}

// Listen opens the ports on o.Host, and fills in the offer's key and ports. It clears o.PostCopy
// if the host does not support post-copy.
func (r *Receiver) Listen(ctx context.Context, o *Offer) error {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails
	o.Key = hex.EncodeToString(key)
	if err := addKey(ctx, r.Monitor, r.Dir, o.Key, "server"); err != nil {
		return err
	}
	if err := r.exportDisks(ctx, o); err != nil {
		return err
	}
	var capabilities []string
	if r.LateActivate {
		capabilities = append(capabilities, "late-block-activate")
	}
	err := configure(ctx, r.Monitor, map[string]any{}, append(capabilities, transport(o.PostCopy))...)
	var qmpErr *qmp.Error
	if o.PostCopy && errors.As(err, &qmpErr) {
		r.Log.Warn("this host does not support post-copy migration", "error", err)
		o.PostCopy = false
		err = configure(ctx, r.Monitor, map[string]any{}, append(capabilities, transport(false))...)
	}
	if err != nil {
		return err
	}
	uri, err := r.Ports.uri(o.Host)
	if err != nil {
		return err
	}
	if err := r.Monitor.Run(ctx, "migrate-incoming", map[string]string{"uri": uri}, nil); err != nil {
		return err
	}
	m, err := Query(ctx, r.Monitor)
	if err != nil {
		return err
	}
	if len(m.Sockets) == 0 {
		return problem.New(problem.Unavailable, "", "QEMU did not report its migration port")
	}
	o.Memory = m.Sockets[0].Port
	return nil
}

// exportDisks starts the NBD server. The driver opens the listener, because QEMU does not report
// which port it has chosen.
func (r *Receiver) exportDisks(ctx context.Context, o *Offer) error {
	if len(r.Disks) == 0 {
		return nil
	}
	l, err := r.Ports.listen(o.Host)
	if err != nil {
		return err
	}
	defer l.Close()
	listener, ok := l.(*net.TCPListener)
	if !ok {
		return problem.New(problem.Internal, "", "the NBD listener is not a TCP listener")
	}
	f, err := listener.File()
	if err != nil {
		return unavailable("listening for the VM's disks", err)
	}
	defer f.Close()
	o.Disks = strconv.Itoa(listener.Addr().(*net.TCPAddr).Port) //nolint:forcetypeassert // the listener is TCP
	if err := r.Monitor.RunWithFile(ctx, "getfd", map[string]string{"fdname": objectID}, f, nil); err != nil {
		return err
	}
	addr := map[string]any{"type": "fd", "data": map[string]string{"str": objectID}}
	if err := r.Monitor.Run(ctx, "nbd-server-start", map[string]any{"addr": addr, "tls-creds": objectID}, nil); err != nil {
		return err
	}
	for _, d := range r.Disks {
		err := r.Monitor.Run(ctx, "block-export-add", map[string]any{
			"type": "nbd", "id": objectID + "-" + d.Image, "node-name": d.Image, "name": d.Export, "writable": true,
		}, nil)
		if err != nil {
			return err
		}
	}
	return nil
}
