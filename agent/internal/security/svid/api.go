package svid

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"golang.org/x/net/netutil"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Limits on what one task can make the agent hold.
const (
	maxConnections = 64
	maxStreams     = 16 // of one connection
	maxMessage     = 4 << 10
)

// workloadAPI serves the X.509 profile of the SPIFFE Workload API.
type workloadAPI struct {
	workload.UnimplementedSpiffeWorkloadAPIServer
	source *source
}

// serve serves the API on a socket in each of a task's directories until stop is called.
func serve(dirs []string, s *source) (stop func(), err error) {
	server := grpc.NewServer(grpc.MaxConcurrentStreams(maxStreams), grpc.MaxRecvMsgSize(maxMessage), grpc.MaxHeaderListSize(maxMessage))
	workload.RegisterSpiffeWorkloadAPIServer(server, workloadAPI{source: s})
	var serving sync.WaitGroup
	stop = func() { server.Stop(); serving.Wait() }
	for _, dir := range dirs {
		listener, err := listen(dir)
		if err != nil {
			stop()
			return nil, fmt.Errorf("creating the socket of the Workload API: %w", err)
		}
		serving.Go(func() { _ = server.Serve(netutil.LimitListener(listener, maxConnections)) })
	}
	return stop, nil
}

// listen creates the socket for any user. The task controls dir, so no operation follows a symlink out of it.
func listen(dir string) (net.Listener, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	// The socket gets its mode in the parent, where the task cannot replace it with a symlink.
	parent, err := os.Open(dir + "/..")
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	staged := fmt.Sprintf("/proc/self/fd/%d/.spiffe-%d", parent.Fd(), time.Now().UnixNano()) // fits in a socket address
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: staged})
	if err != nil {
		return nil, err
	}
	listener.SetUnlinkOnClose(false)
	if err = root.RemoveAll(socketFile); err == nil || errors.Is(err, fs.ErrNotExist) {
		err = errors.Join(os.Chmod(staged, 0o666), os.Rename(staged, dir+"/"+socketFile))
	}
	if err != nil {
		return nil, errors.Join(err, listener.Close(), os.RemoveAll(staged))
	}
	return listener, nil
}

// follow calls send with the current identity and every later one.
func (w workloadAPI) follow(ctx context.Context, send func(*berthv1.SVID) error) error {
	if !slices.Contains(metadata.ValueFromIncomingContext(ctx, "workload.spiffe.io"), "true") {
		return status.Error(codes.InvalidArgument, "the request lacks the header workload.spiffe.io")
	}
	for {
		svid, changed := w.source.get()
		if svid != nil {
			if err := send(svid); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		case <-changed:
		}
	}
}

func (w workloadAPI) FetchX509SVID(_ *workload.X509SVIDRequest, stream grpc.ServerStreamingServer[workload.X509SVIDResponse]) error {
	return w.follow(stream.Context(), func(svid *berthv1.SVID) error {
		return stream.Send(&workload.X509SVIDResponse{
			Svids:            []*workload.X509SVID{{SpiffeId: svid.GetId(), X509Svid: der(svid.GetChain()), X509SvidKey: der(svid.GetKey()), Bundle: der(svid.GetBundle())}},
			FederatedBundles: federated(svid),
		})
	})
}

func (w workloadAPI) FetchX509Bundles(_ *workload.X509BundlesRequest, stream grpc.ServerStreamingServer[workload.X509BundlesResponse]) error {
	return w.follow(stream.Context(), func(svid *berthv1.SVID) error {
		id, err := url.Parse(svid.GetId())
		if err != nil {
			return err
		}
		bundles := federated(svid)
		bundles["spiffe://"+id.Host] = der(svid.GetBundle())
		return stream.Send(&workload.X509BundlesResponse{Bundles: bundles})
	})
}

func federated(svid *berthv1.SVID) map[string][]byte {
	bundles := map[string][]byte{}
	for domain, text := range svid.GetFederatedBundles() {
		bundles["spiffe://"+domain] = der(text)
	}
	return bundles
}

// der concatenates the content of PEM blocks.
func der(text string) (all []byte) {
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		all = append(all, block.Bytes...)
	}
	return all
}

// parse returns the identity with a chain and key, or nil if it is incomplete or has expired.
func parse(text, bundle string) *berthv1.SVID {
	const keyStart = "-----BEGIN PRIVATE KEY-----"
	chain, key, _ := strings.Cut(text, keyStart)
	certs, err := x509.ParseCertificates(der(chain))
	if err != nil || len(certs) == 0 || len(certs[0].URIs) != 1 || time.Now().After(certs[0].NotAfter) || key == "" || bundle == "" {
		return nil
	}
	return &berthv1.SVID{Id: certs[0].URIs[0].String(), Chain: chain, Key: keyStart + key, Bundle: bundle}
}
