package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"
	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/inspect"
)

var registers = []string{"register-a", "register-b"}

// workload sends requests to random servers and records the results.
type workload struct {
	c       *cluster
	stop    func()
	serial  atomic.Uint64
	history history
	grants  *grants

	mu       sync.Mutex
	inserted []string // names of acknowledged variables
}

func startWorkload(c *cluster) *workload {
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(c.t.Context())
	w := &workload{c: c, grants: newGrants(c.t), stop: func() { cancel(); wg.Wait() }}
	// Requests do not wait for each other, so a hung server does not pause the load on the others.
	every := func(mean time.Duration, request func(context.Context, *grpc.ClientConn) error) {
		wg.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(rand.N(2 * mean)) {
				wg.Go(func() { _ = request(ctx, c.anyServer()) })
			}
		})
	}
	every(100*time.Millisecond, w.insert)
	every(100*time.Millisecond, w.update)
	every(400*time.Millisecond, w.grants.churn)
	return w
}

// insert creates a variable that is never changed, so its loss is visible at the end.
func (w *workload) insert(ctx context.Context, conn *grpc.ClientConn) error {
	name := fmt.Sprint("insert-", w.serial.Add(1))
	_, err := berthv1.NewVariableServiceClient(conn).SetVariable(ctx, &berthv1.SetVariableRequest{
		Variable: &berthv1.Variable{Name: name, Items: map[string]string{"v": name}}})
	if err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.inserted = append(w.inserted, name)
	}
	return err
}

func (w *workload) read(ctx context.Context, conn *grpc.ClientConn, key string) (*berthv1.Variable, error) {
	began := now()
	v, err := berthv1.NewVariableServiceClient(conn).GetVariable(ctx, &berthv1.GetVariableRequest{Name: key, Consistent: true})
	if err != nil && !problem.Is(err, problem.NotFound) {
		return nil, err
	}
	w.history.add(operation{key: key, current: v.GetItems()["v"]}, began, now())
	return v, nil
}

// update reads a register and replaces its value with check-and-set.
func (w *workload) update(ctx context.Context, conn *grpc.ClientConn) error {
	key := registers[rand.N(len(registers))]
	v, err := w.read(ctx, conn, key)
	if err != nil {
		return err
	}
	next, began := fmt.Sprint(w.serial.Add(1)), now()
	_, err = berthv1.NewVariableServiceClient(w.c.anyServer()).SetVariable(ctx, &berthv1.SetVariableRequest{
		Variable: &berthv1.Variable{Name: key, Items: map[string]string{"v": next}}, Check: true, CheckRevision: v.GetModifyRevision()})
	if !problem.Is(err, problem.Conflict) {
		w.history.add(operation{key: key, current: v.GetItems()["v"], next: next, unknown: err != nil}, began, now())
	}
	return err
}

// check verifies the results of the stopped workload against the cluster's final state.
func (w *workload) check() {
	c, t := w.c, w.c.t
	for _, key := range registers {
		c.eventually("the final read", func() error { _, err := w.read(t.Context(), c.anyServer(), key); return err })
	}
	result, info := w.history.check()
	t.Logf("%d reads and check-and-set writes, linearizability: %s", len(w.history.ops), result)
	if result != porcupine.Ok {
		t.Error("the history is not linearizable; see history.html")
		must(t, porcupine.VisualizePath(registerModel, info, filepath.Join(c.logs, "history.html")))
	}

	view := c.commonState()
	lost := slices.DeleteFunc(slices.Clone(w.inserted), func(name string) bool { return view.Variable("default", name) != nil && w.value(name) == name })
	t.Logf("%d acknowledged inserts, %d lost", len(w.inserted), len(lost))
	if len(lost) > 0 {
		t.Errorf("lost writes: %v", lost)
	}

	for _, err := range inspect.Audit(view) {
		w.grants.doubles[err.Error()] = true
	}
	t.Logf("%d allocations, %d double grants", len(w.grants.allocs), len(w.grants.doubles))
	for double := range w.grants.doubles {
		t.Error(double)
	}
}

// value reads an existing variable through the API, because snapshots hold only its ciphertext.
func (w *workload) value(name string) string {
	var v *berthv1.Variable
	w.c.eventually("the value of "+name, func() (err error) {
		v, err = berthv1.NewVariableServiceClient(w.c.anyServer()).GetVariable(w.c.t.Context(), &berthv1.GetVariableRequest{Name: name})
		return err
	})
	return v.GetItems()["v"]
}
