package controllers

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/problem"
)

// serveActions answers the pack's actions. The status 202 means that the request must be repeated, and 409 that it has failed.
func serveActions(ctx context.Context, p *pools, c *cloud, leading *atomic.Bool) error {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /wait", func(w http.ResponseWriter, _ *http.Request) {
		switch {
		case p.isReleased():
			respond(w, []string{"creating the released workers and load balancers again"}, errors.Join(os.Remove(p.ReleasedFile), c.withdrawLostAddresses(ctx, p.kube)))
			p.trigger()
		case !leading.Load():
			respond(w, []string{"waiting for the API server and the controllers' lease"}, nil)
		default:
			pending, err := p.reconcile(ctx)
			respond(w, pending, err)
		}
	})
	mux.HandleFunc("POST /replace/{node}", func(w http.ResponseWriter, r *http.Request) {
		respond(w, nil, p.replace(ctx, r.PathValue("node")))
	})
	mux.HandleFunc("POST /release", func(w http.ResponseWriter, _ *http.Request) {
		if err := os.WriteFile(p.ReleasedFile, nil, 0o600); err != nil {
			respond(w, nil, err)
			return
		}
		balancers, balancerErr := c.release(ctx)
		workers, err := p.release(ctx)
		respond(w, append(balancers, workers...), errors.Join(balancerErr, err))
	})
	server := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	context.AfterFunc(ctx, func() { server.Close() })
	if err := server.Serve(p.Actions); ctx.Err() == nil {
		return err
	}
	return context.Cause(ctx)
}

func respond(w http.ResponseWriter, pending []string, err error) {
	if err != nil {
		pending = []string{err.Error()}
	}
	switch {
	case isRefusal(err):
		w.WriteHeader(http.StatusConflict)
	case len(pending) > 0:
		w.WriteHeader(http.StatusAccepted)
	}
	fmt.Fprint(w, strings.Join(pending, "\n"))
}

// isRefusal reports whether a user must act on an error.
func isRefusal(err error) bool {
	p, ok := errors.AsType[*problem.Error](err)
	if !ok {
		return false
	}
	switch p.Kind {
	case problem.Invalid, problem.NotFound, problem.Denied, problem.Unauthenticated, problem.Exhausted, problem.Unsupported:
		return true
	}
	return false
}

func (p *pools) replace(ctx context.Context, name string) error {
	inv, err := p.observe(ctx)
	switch {
	case err != nil:
		return err
	case inv.nodes[name] == nil:
		return problem.New(problem.NotFound, "", "no node pool has the node %q", name).WithRemedy("see kubectl get nodes")
	}
	return p.patchNode(ctx, name, `{"metadata":{"annotations":{%q:"true"}}}`, replaceAnnotation)
}
