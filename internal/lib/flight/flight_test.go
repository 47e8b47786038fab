package flight

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallersShareADownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		started, released := 0, 0
		g := &Group[int]{Release: func(int) { released++ }}
		download := func(ctx context.Context, report func(string)) (int, error) {
			started++
			report("resolving")
			report("downloading")
			time.Sleep(time.Minute)
			report("downloading")
			report("unpacking")
			return 7, ctx.Err()
		}
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		go func() {
			if _, _, err := g.Do(impatient, "image", nil, download); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("the first caller: %v", err)
			}
		}()
		synctest.Wait()
		leaves := make(chan func(), 2)
		for range 2 {
			go func() {
				var messages []string
				got, leave, err := g.Do(t.Context(), "image", func(m string) { messages = append(messages, m) }, download)
				if got != 7 || err != nil || !slices.Equal(messages, []string{"downloading", "unpacking"}) {
					t.Errorf("got %d, %v, with the messages %q", got, err, messages)
				}
				leaves <- leave
			}()
		}
		first, second := <-leaves, <-leaves
		first()
		if first(); released != 0 {
			t.Error("the result was released while a caller holds it")
		}
		if second(); started != 1 || released != 1 || len(g.active) != 0 {
			t.Errorf("%d downloads, %d releases, %d in flight", started, released, len(g.active))
		}
	})
}

func TestLastCallerCancelsAndWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &Group[int]{Release: func(int) { t.Error("a failed download was released") }}
		cleanups := 0
		for want := 1; want <= 2; want++ { // a failure is not remembered
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, _, err := g.Do(ctx, "image", nil, func(ctx context.Context, _ func(string)) (int, error) {
				<-ctx.Done()
				time.Sleep(time.Second)
				cleanups++
				return 0, ctx.Err()
			})
			if cancel(); !errors.Is(err, context.DeadlineExceeded) || cleanups != want {
				t.Errorf("%v after %d cleanups", err, cleanups)
			}
		}
	})
}
