package password

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/berthd/berth/problem"
)

func TestVerify(t *testing.T) {
	h := NewHasher()
	hash, err := h.Hash(t.Context(), "caf\u00e9 au lait")
	if again, _ := h.Hash(t.Context(), "caf\u00e9 au lait"); err != nil || again == hash || !strings.HasPrefix(hash, "$argon2id$v=19$m=19456,t=2,p=1$") {
		t.Fatalf("got %q and %q, %v", hash, again, err)
	}
	for _, c := range []struct {
		password, hash string
		want           bool
	}{
		{"cafe\u0301 au lait", hash, true},
		{"cafe au lait", hash, false},
		{"", "", false},
		{"caf\u00e9 au lait", strings.Replace(hash, "m=19456", "m=99999999", 1), false},
	} {
		if ok, err := h.Verify(t.Context(), c.password, c.hash); ok != c.want || err != nil {
			t.Errorf("Verify(%q, %q) = %v, %v", c.password, c.hash, ok, err)
		}
	}
}

func TestHasherBoundsItsQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := NewHasher()
		h.running <- struct{}{}
		ctx, cancel := context.WithCancel(t.Context())
		for range cap(h.admitted) {
			go h.Hash(ctx, "waiting")
		}
		synctest.Wait()
		if _, err := h.Hash(ctx, "one more"); !problem.Is(err, problem.Exhausted) {
			t.Errorf("got %v", err)
		}
		cancel()
		synctest.Wait()
		<-h.running
		if _, err := h.Hash(t.Context(), "later"); err != nil {
			t.Error(err)
		}
	})
}

func TestCheck(t *testing.T) {
	for password, want := range map[string]bool{
		"correct horse battery": true, "äöüßéèêàçñåø": true, "äöüßéèêàçñå": false, "abababababababab": false,
		"AliceAliceAlice": false, strings.Repeat("abcdef", 200): false,
	} {
		if err := Check("password", password, "alice"); (err == nil) != want {
			t.Errorf("%.30q: got %v", password, err)
		}
	}
}
