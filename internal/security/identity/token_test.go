package identity

import (
	"testing"
	"time"
)

func FuzzTokenID(f *testing.F) {
	token, secret, err := NewToken("test", nil, time.Hour)
	if err != nil {
		f.Fatal(err)
	}
	otherKey := withChecksum(secret[:secretLen-checksumLen-1] + "x")
	for _, seed := range []string{secret, otherKey, secret[:30], secretPrefix, ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if id, err := TokenID(text); text == secret && id != token.GetId() || err == nil && len(id) != 2*idBytes {
			t.Errorf("TokenID(%q) = %q, %v", text, id, err)
		}
		if Matches(token, text) != (text == secret) || Matches(nil, text) {
			t.Errorf("Matches(%q) is wrong", text)
		}
	})
}
