package api

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/core/peers"
	"github.com/berthd/berth/server/internal/core/rpc"
)

// forwardedKey marks a forwarded call. Such a call is not forwarded again, which prevents loops
// between servers that disagree about the leader.
const forwardedKey = "berth-forwarded"

// notLeaderField identifies a not-leader problem, also across the wire.
const notLeaderField = "leader"

// retryPause is the delay before retrying the presumed leader, unless leadership changes first.
const retryPause = 100 * time.Millisecond

// NotLeader returns the problem for a call that needs the leader. The call had no effect and is
// safe to retry. cause may be nil.
func NotLeader(cause error) error {
	p := problem.New(problem.Unavailable, notLeaderField, "there is no leader")
	if cause != nil {
		p = problem.New(problem.Unavailable, notLeaderField, "the leader cannot be reached: %w", cause)
	}
	return p.WithRemedy("retry shortly; if this persists, check `berth server list` for missing servers")
}

func isNotLeader(err error) bool {
	if err == nil || errors.Is(err, consensus.ErrNotLeader) {
		return err != nil
	}
	p := problem.From(err)
	return p.Kind == problem.Unavailable && p.Field == notLeaderField
}

// isBrief reports whether a failure may end within the wait for a leader. An unreadable location, such as an
// unmounted backup directory, needs an operator, so retries would only delay its report.
func isBrief(err error) bool {
	return problem.Is(err, problem.Unavailable) && problem.From(err).Field != "location"
}

// routeUnary executes a call locally or on the leader. A call that has had no effect waits for the
// next leader during an election.
func (a *API) routeUnary(ctx context.Context, m *method, req proto.Message, handler grpc.UnaryHandler) (any, error) {
	a.setContactHeaders(ctx)
	if a.permissions[m.short].IsLocal || isStale(req) {
		return handler(ctx, req)
	}
	var resp any
	began := time.Now()
	retryable := func(err error) bool {
		req, began = shortenWait(req, time.Since(began)), time.Now()
		return isNotLeader(err) || a.repeatable(m, req) && isBrief(err)
	}
	err := a.onLeader(ctx, retryable,
		func() (err error) {
			if isConsistent(req) {
				if err := a.leadership.VerifyLeader(ctx); err != nil {
					return NotLeader(err)
				}
			}
			resp, err = handler(ctx, req)
			return err
		},
		func(ctx context.Context, conn *grpc.ClientConn) error {
			reply := m.out.New().Interface()
			var header metadata.MD
			if err := conn.Invoke(outgoing(ctx), m.name, req, reply, grpc.Header(&header)); err != nil {
				return err
			}
			for _, key := range []string{HeaderIndex, HeaderWarning} {
				if values := header.Get(key); len(values) > 0 {
					rpc.SetHeader(ctx, key, values[0])
				}
			}
			resp = reply
			return nil
		})
	return resp, err
}

// shortenWait subtracts elapsed from a blocking query's wait, so that a retry does not restart it.
func shortenWait(req proto.Message, elapsed time.Duration) proto.Message {
	q, ok := req.(rpc.Blocking)
	if !ok || q.GetIndex() == 0 {
		return req
	}
	wait := rpc.DefaultWait
	if q.GetWait() != nil {
		wait = min(q.GetWait().AsDuration(), rpc.MaxWait)
	}
	retry := proto.Clone(req).ProtoReflect()
	retry.Set(retry.Descriptor().Fields().ByName("wait"), protoreflect.ValueOfMessage(durationpb.New(max(wait-elapsed, 0)).ProtoReflect()))
	return retry.Interface()
}

// routeStream is like routeUnary for streams, which are not retried once they have started.
func (a *API) routeStream(srv any, ss *checkedStream, m *method, handler grpc.StreamHandler) error {
	if rule := a.permissions[m.short]; rule.IsLocal && a.store.View().FeatureLevel() >= rule.LocalLevel {
		return handler(srv, ss)
	}
	if !m.desc.IsStreamingClient() {
		first := m.in.New().Interface()
		if err := ss.RecvMsg(first); err != nil {
			return err
		}
		ss.next = first
		if isStale(first) {
			return handler(srv, ss)
		}
	}
	return a.onLeaderOnce(ss.Context(),
		func() error { return handler(srv, ss) },
		func(ctx context.Context, conn *grpc.ClientConn) error { return a.relay(ctx, ss, conn, m) })
}

// onLeaderOnce implements rpc.Backend.OnLeader.
func (a *API) onLeaderOnce(ctx context.Context, local func() error, remote func(context.Context, *grpc.ClientConn) error) error {
	begun := false
	retryable := func(err error) bool { return isNotLeader(err) && !begun }
	return a.onLeader(ctx, retryable,
		func() error { begun = true; return local() },
		func(ctx context.Context, conn *grpc.ClientConn) error { begun = true; return remote(ctx, conn) })
}

// onLeader calls local if this server is the leader, and otherwise calls remote with a connection
// to the leader. It waits for a leader if there is none. retryable reports which errors are
// retried.
func (a *API) onLeader(ctx context.Context, retryable func(error) bool, local func() error, remote remoteCall) error {
	var timeout <-chan time.Time // started at the first failure
	for {
		address, changed := a.leadership.Leader()
		var last error
		tried := true
		switch {
		case a.leadership.IsLeader():
			if last = local(); errors.Is(last, consensus.ErrNotLeader) {
				last = NotLeader(last)
			}
		case isForwarded(ctx):
			return NotLeader(nil)
		case address != "":
			last = a.onRemote(ctx, address, remote)
		default:
			last, tried = NotLeader(nil), false
		}
		if last == nil || !retryable(last) || ctx.Err() != nil {
			return last
		}
		if timeout == nil {
			timeout = time.After(a.leaderWait)
		}
		var pause <-chan time.Time // without a leader, wait only for a change
		if tried {
			pause = time.After(retryPause)
		}
		select {
		case <-changed:
		case <-pause:
		case <-timeout:
			return last
		case <-ctx.Done():
			return last
		case <-a.ctx.Done():
			return peers.ShuttingDown()
		}
	}
}

// remoteCall is a call to the leader.
type remoteCall func(context.Context, *grpc.ClientConn) error

// onRemote runs remote against the leader at address, and cancels it if leadership changes.
func (a *API) onRemote(ctx context.Context, address string, remote remoteCall) error {
	sent := false
	err := peers.WhileLeader(ctx, address, a.leadership.Leader, func(ctx context.Context) error {
		conn, err := a.peers.Ready(ctx, address)
		if err != nil {
			return err
		}
		sent = true
		return remote(ctx, conn)
	})
	if !sent {
		return NotLeader(err)
	}
	if s, ok := status.FromError(err); ok && s.Code() == codes.Unavailable && len(s.Details()) == 0 {
		// An error without details comes from gRPC itself: the connection broke.
		return problem.New(problem.Unavailable, "", "the leader was lost during the request: %w", err).
			WithRemedy("the request may have been applied: check the result before retrying")
	}
	return err
}

// relay proxies a stream to the leader.
func (a *API) relay(ctx context.Context, ss grpc.ServerStream, conn *grpc.ClientConn, m *method) error {
	ctx, cancel := context.WithCancel(outgoing(ctx))
	defer cancel()
	desc := &grpc.StreamDesc{StreamName: string(m.desc.Name()), ServerStreams: true, ClientStreams: true}
	cs, err := conn.NewStream(ctx, desc, m.name)
	if err != nil {
		return err
	}
	refused := make(chan error, 1)
	a.start(func() {
		var err error
		if panicked := panics.Catch(a.logger, panics.API, func() { err = pump(cs, ss, m.in.New) }); panicked != nil {
			err = panicked
		}
		if err != nil && !errors.Is(err, io.EOF) {
			refused <- err
			cancel()
			return
		}
		_ = cs.CloseSend()
	})
	err = pump(ss, cs, m.out.New)
	select {
	case err := <-refused: // the caller's message was invalid
		return err
	default:
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// outgoing returns ctx with the caller's credentials, for a call to another server.
func outgoing(ctx context.Context) context.Context {
	md := metadata.Pairs(forwardedKey, "1")
	if in, ok := metadata.FromIncomingContext(ctx); ok {
		md.Append("authorization", in.Get("authorization")...)
	}
	if c := callFrom(ctx); c != nil {
		c.delegate(md)
	}
	return metadata.NewOutgoingContext(ctx, md)
}

func isForwarded(ctx context.Context) bool {
	md, _ := metadata.FromIncomingContext(ctx)
	return len(md.Get(forwardedKey)) > 0
}

// leaderAlloc implements rpc.Backend.LeaderAlloc.
func (a *API) leaderAlloc(ctx context.Context, idPrefix string) (alloc *berthv1.Alloc, asked bool, err error) {
	address, _ := a.leadership.Leader()
	if address == "" || isForwarded(ctx) {
		return nil, false, nil
	}
	err = a.onRemote(ctx, address, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		alloc, err = berthv1.NewAllocServiceClient(conn).GetAlloc(outgoing(ctx), &berthv1.GetAllocRequest{AllocId: idPrefix})
		return err
	})
	return alloc, true, err
}
