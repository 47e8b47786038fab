// Package bundle collects and writes the support bundle of `berth operator debug`.
//
// It reads only through the API, from the local state of the contacted server, so it needs no
// leader. It never requests variables, tokens, keys or the output of tasks. Everything else passes
// through redact.go and scrub.go before it is written.
package bundle

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/command/internal/ui"
)

// Bundle is what was collected.
type Bundle struct {
	// Stale is set if the server had no leader.
	Stale bool
	// Errors describes the missing parts, as "FILE: CAUSE".
	Errors []string

	mu       sync.Mutex
	messages map[string][]proto.Message // a file with a list, or with a message if it is in single
	single   map[string]bool
	texts    map[string]string
}

func newBundle() *Bundle {
	return &Bundle{messages: map[string][]proto.Message{}, single: map[string]bool{}, texts: map[string]string{}}
}

// Len returns the number of files.
func (b *Bundle) Len() int { return len(b.messages) + len(b.texts) }

// sanitize removes the secrets. Free text is scrubbed last, because it may repeat any redacted value.
func (b *Bundle) sanitize() {
	r := newRedactor()
	for _, list := range b.messages {
		for _, m := range list {
			r.redact(m)
		}
	}
	s := newScrubber(r.removed, r.names)
	for _, list := range b.messages {
		for _, m := range list {
			s.message(m.ProtoReflect())
		}
	}
	for name, text := range b.texts {
		if strings.HasSuffix(name, "/log.txt") {
			b.texts[name] = s.log(text)
		} else {
			b.texts[name] = maskCredentials(text)
		}
	}
	slices.Sort(b.Errors)
	if len(b.Errors) > 0 {
		b.texts["errors.txt"] = maskCredentials(strings.Join(b.Errors, "\n") + "\n")
	}
}

// Write writes the bundle as a compressed tar archive.
func (b *Bundle) Write(w io.Writer) error {
	zip := gzip.NewWriter(w)
	archive, now := tar.NewWriter(zip), time.Now().Truncate(time.Second)
	names := slices.AppendSeq(slices.Collect(maps.Keys(b.messages)), maps.Keys(b.texts))
	for _, name := range slices.Sorted(slices.Values(names)) {
		data, err := b.content(name)
		if err != nil {
			return err
		}
		if err := archive.WriteHeader(&tar.Header{Name: "berth-debug/" + name, Mode: 0o600, Size: int64(len(data)), ModTime: now}); err != nil {
			return err
		}
		if _, err := archive.Write(data); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), zip.Close())
}

func (b *Bundle) content(name string) ([]byte, error) {
	list, structured := b.messages[name]
	if !structured {
		return []byte(b.texts[name]), nil
	}
	raw, err := ui.JSONList(list)
	if b.single[name] {
		raw, err = ui.JSON(list[0])
	}
	if err != nil {
		return nil, err
	}
	var out strings.Builder
	err = ui.PrintJSON(&out, raw, "")
	return []byte(out.String()), err
}
