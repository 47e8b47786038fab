package streamio

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

var errBroken = errors.New("broken")

func TestReceiver(t *testing.T) {
	chunks := []string{"ab", "", "cde"}
	got, err := io.ReadAll(iotest.OneByteReader(Receiver(func() ([]byte, error) {
		if len(chunks) == 0 {
			return []byte("ignored"), errBroken
		}
		chunk := chunks[0]
		chunks = chunks[1:]
		return []byte(chunk), nil
	})))
	if string(got) != "abcde" || !errors.Is(err, errBroken) {
		t.Errorf("read %q with error %v", got, err)
	}
}

func TestSender(t *testing.T) {
	var sent []string
	w := Sender(2, func(chunk []byte) error {
		if chunk[0] == '!' {
			return errBroken
		}
		sent = append(sent, string(chunk))
		return nil
	})
	if n, err := io.WriteString(w, "abc"); n != 3 || err != nil {
		t.Errorf("wrote %d bytes with error %v", n, err)
	}
	if n, err := io.WriteString(w, "de!fg"); n != 2 || !errors.Is(err, errBroken) || !slices.Equal(sent, []string{"ab", "c", "de"}) {
		t.Errorf("wrote %d bytes with error %v, and sent %q", n, err, sent)
	}
}

func TestWithContext(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	r, b := WithContext(ctx, strings.NewReader("ab")), make([]byte, 1)
	_, before := r.Read(b)
	cancel(errBroken)
	if _, after := r.Read(b); before != nil || !errors.Is(after, errBroken) {
		t.Errorf("error %v before the cancellation, and %v after it", before, after)
	}
}

func TestTail(t *testing.T) {
	tail := &Tail{Max: 3}
	for _, step := range [][2]string{{"ab", "ab"}, {"cd", "bcd"}, {"efghi", "ghi"}} {
		if n, err := io.WriteString(tail, step[0]); n != len(step[0]) || err != nil || tail.String() != step[1] {
			t.Errorf("after %q: %q (%d, %v), want %q", step[0], tail, n, err, step[1])
		}
	}
}
