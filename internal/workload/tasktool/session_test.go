package tasktool

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

func TestIdleness(t *testing.T) {
	type step struct {
		at    time.Duration
		input bool
		cpu   time.Duration
		want  idleAction
	}
	const m = time.Minute
	for name, tc := range map[string]struct {
		timeout time.Duration
		steps   []step
	}{
		"warns once, then stops":    {60 * m, []step{{at: 49 * m}, {at: 50 * m, want: idleWarn}, {at: 59 * m}, {at: 60 * m, want: idleStop}}},
		"input cancels the warning": {60 * m, []step{{at: 50 * m, want: idleWarn}, {at: 59 * m, input: true}, {at: 108 * m}, {at: 109 * m, want: idleWarn}}},
		"silent work counts":        {60 * m, []step{{at: 55 * m, cpu: 6 * m}, {at: 104 * m, cpu: 6 * m}, {at: 105 * m, cpu: 6 * m, want: idleWarn}}},
		"polling does not":          {60 * m, []step{{at: 55 * m, cpu: m, want: idleWarn}}},
		"a late sample still warns": {60 * m, []step{{at: 600 * m, want: idleWarn}, {at: 609 * m}, {at: 610 * m, want: idleStop}}},
		"short timeout":             {2 * m, []step{{at: m, want: idleWarn}, {at: 2 * m, want: idleStop}}},
		"no timeout":                {0, []step{{at: 1e5 * m}}},
	} {
		start := time.Unix(1e9, 0)
		idle := &idleness{timeout: tc.timeout, active: start, sampled: start}
		for _, s := range tc.steps {
			if got := idle.observe(start.Add(s.at), s.input, s.cpu); got != s.want {
				t.Errorf("%s: at %s got %d, want %d", name, s.at, got, s.want)
			}
		}
	}
}

func TestSessionWithoutTimeoutDoesNotPoll(t *testing.T) {
	if idle := (&idleness{active: time.Now()}); idle.interval() != 0 || idle.status() != (Status{}) {
		t.Errorf("interval %s, status %+v", idle.interval(), idle.status())
	}
}

// lossyWriter accepts some bytes, of which the last are still in flight when it fails.
type lossyWriter struct {
	accepted bytes.Buffer
	limit    int
}

func (w *lossyWriter) Write(b []byte) (int, error) {
	if w.accepted.Len() > w.limit {
		return 0, errors.New("lost")
	}
	return w.accepted.Write(b)
}

func TestOutputResumesExactly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const window = 2 << 20
		source := rand.NewChaCha8([32]byte{1})
		want, random := make([]byte, 20<<20), rand.New(source)
		source.Read(want)
		o := newOutput(true)
		go func() {
			io.Copy(o, struct{ io.Reader }{bytes.NewReader(want)})
			o.close()
		}()
		var got []byte
		for {
			synctest.Wait() // the command runs as far ahead as it can
			w := &lossyWriter{limit: random.IntN(3 * window)}
			err := o.copyTo(t.Context(), w, uint64(len(got)))
			if err == nil {
				got = append(got, w.accepted.Bytes()...)
				break
			}
			got = append(got, w.accepted.Bytes()[:max(0, w.accepted.Len()-window)]...)
		}
		if !bytes.Equal(got, want) {
			t.Errorf("got %d bytes that differ from the %d written", len(got), len(want))
		}
	})
}

func TestDetachedOutputNeverBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutput(false)
		ctx, detach := context.WithCancel(t.Context())
		go o.copyTo(ctx, io.Discard, 0)
		synctest.Wait()
		detach()
		line := []byte("a line of output\n")
		for range 12 {
			o.Write(bytes.Repeat(line, 1<<16))
		}
		o.close()
		var shown bytes.Buffer
		o.copyTo(t.Context(), &shown, o.recent())
		if shown.Len() < scrollback/2 || shown.Len() > scrollback || !bytes.HasPrefix(shown.Bytes(), line) || len(o.data) > 2*retained {
			t.Errorf("shown %d bytes from %.20q, retained %d", shown.Len(), shown.Bytes(), len(o.data))
		}
	})
}
