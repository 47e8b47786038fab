package client

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/problem"
)

// caller is what happens around every call: defaults into the request, the token beside
// it, reads tried again, errors made problems.
type caller struct {
	cfg       Config
	addresses []string
	// connected is set once any call was answered: from then on a refused connection is
	// an outage that may pass, before it is a wrong address.
	connected atomic.Bool
}

func (c *caller) unary(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if err := checkFeatures(ctx, conn, req); err != nil {
		return err
	}
	c.fill(req)
	ctx = c.authorize(ctx)
	giveUp := time.Now().Add(c.cfg.RetryFor)
	var header metadata.MD
	if c.cfg.Observe != nil {
		opts = append(opts, grpc.Header(&header))
	}
	for delay := 100 * time.Millisecond; ; delay = min(2*delay, time.Second) {
		err := invoke(ctx, method, req, reply, conn, opts...)
		if err == nil {
			c.connected.Store(true)
			if c.cfg.Observe != nil {
				c.cfg.Observe(FreshnessOf(header))
			}
			return nil
		}
		again := isRead(method) && c.mayPass(err) || isRateLimited(err)
		if !again || time.Now().Add(delay).After(giveUp) || !sleep(ctx, delay) {
			return c.decode(context.Cause(ctx), err)
		}
	}
}

func (c *caller) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(c.authorize(ctx), desc, conn, method, opts...)
	if err != nil {
		return nil, c.decode(context.Cause(ctx), err)
	}
	// The stream's own context has ended whenever the stream has.
	return &decodingStream{ClientStream: stream, caller: c, asked: func() error { return context.Cause(ctx) }}, nil
}

// decodingStream makes problems of a stream's errors.
type decodingStream struct {
	grpc.ClientStream
	caller *caller
	asked  func() error // why whoever asked has given up; nil: he has not
	heard  bool
}

func (s *decodingStream) SendMsg(m any) error {
	s.caller.fill(m)
	return s.caller.decode(s.asked(), s.ClientStream.SendMsg(m))
}

func (s *decodingStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err == nil {
		s.heard = true
		s.caller.connected.Store(true)
		return nil
	}
	if s.heard && s.asked() == nil && status.Code(err) == codes.Unavailable && !fromServer(err) {
		return problem.New(problem.Unavailable, "", "the connection to the server was lost").WithRemedy("try again; any other server will do")
	}
	return s.caller.decode(s.asked(), err)
}

// fill sets what the configuration says for every request that can hold it.
func (c *caller) fill(req any) {
	m, ok := req.(proto.Message)
	if !ok {
		return
	}
	r := m.ProtoReflect()
	fields := r.Descriptor().Fields()
	if f := fields.ByName("namespace"); f != nil && f.Kind() == protoreflect.StringKind && c.cfg.Namespace != "" && !r.Has(f) {
		r.Set(f, protoreflect.ValueOfString(c.cfg.Namespace))
	}
	if f := fields.ByName("stale"); f != nil && f.Kind() == protoreflect.BoolKind && c.cfg.Stale {
		r.Set(f, protoreflect.ValueOfBool(true))
	}
}

func (c *caller) authorize(ctx context.Context) context.Context {
	if c.cfg.Token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+c.cfg.Token)
}

// mayPass says whether the same read may be answered in a moment: a server said so (it
// has no leader just now), or servers that did answer have become unreachable.
func (c *caller) mayPass(err error) bool {
	if problem.KindOf(err) != problem.Unavailable {
		return false
	}
	return fromServer(err) || c.connected.Load()
}

// isRateLimited reports whether a server refused a call, without effect, for its token's rate limit.
func isRateLimited(err error) bool {
	return problem.Is(err, problem.Exhausted) && problem.From(err).Field == "rate_limit"
}

// isRead says whether a method changes nothing, so that it can be called twice.
func isRead(method string) bool {
	name := method[strings.LastIndexByte(method, '/')+1:]
	for _, verb := range []string{"Get", "List", "Plan", "Validate", "Parse", "Stat"} {
		if strings.HasPrefix(name, verb) {
			return true
		}
	}
	return false
}

// decode makes a problem of what a call returned; io.EOF, the good end of a stream, and
// nil stay what they are. cause is why whoever called has given up, if he has.
func (c *caller) decode(cause, err error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	if cause != nil && !fromServer(err) {
		return problem.From(cause)
	}
	return explain(err, c.addresses, c.cfg.TLS != nil)
}

// sleep waits, and says whether it was for the whole time.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}
