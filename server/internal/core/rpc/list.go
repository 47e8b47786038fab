package rpc

import (
	"context"
	"encoding/base64"
	"iter"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// Page sizes, in items.
const (
	DefaultPage = 1000
	MaxPage     = 10000
)

// MaxPageBytes keeps a page below the default message limit of gRPC clients (4 MiB).
const MaxPageBytes = 3 << 20

// CancelCheckInterval is the number of items between checks for cancellation.
const CancelCheckInterval = 1024

// Lister is a request for a page of a list.
type Lister interface {
	GetPrefix() string
	GetFilter() string
	GetPageSize() uint32
	GetPageToken() string
}

// Pager builds a page of items.
type Pager[T proto.Message] struct {
	Size   int
	From   string // key of the page's first item; "" at the start
	Prefix string
	search search
	filter *Filter
}

// NewPager validates a list request. item is an empty item of the list's type.
func NewPager[T proto.Message](q Lister, item T) (*Pager[T], error) {
	from, err := decodeToken(q.GetPageToken())
	if err != nil {
		return nil, err
	}
	if q.GetPageSize() > MaxPage {
		return nil, problem.New(problem.Invalid, "page_size", "page size %d is too large", q.GetPageSize()).
			WithRemedy("use at most %d", MaxPage)
	}
	p := &Pager[T]{Size: int(q.GetPageSize()), From: from, Prefix: q.GetPrefix(), search: searchOf(q)}
	if p.Size == 0 {
		p.Size = DefaultPage
	}
	p.filter, err = NewFilter(q.GetFilter(), item.ProtoReflect().Descriptor())
	return p, err
}

// Start returns the first key to read, if items are ordered by the key that the prefix applies to.
func (p *Pager[T]) Start() string { return max(p.From, p.Prefix) }

// Page reads items in key order until the page is full. The next token is the key of the next
// page's first item, so concurrent changes neither duplicate nor hide other items.
func (p *Pager[T]) Page(ctx context.Context, items iter.Seq[T], key func(T) string) ([]T, string, error) {
	var page []T
	scanned, bytes := 0, 0
	caller, unrestricted := CallerOf(ctx), PermissionsOf(ctx).Includes(acl.All())
	for item := range items {
		if scanned++; scanned%CancelCheckInterval == 0 && ctx.Err() != nil {
			return nil, "", problem.From(context.Cause(ctx))
		}
		if !unrestricted { // redact first, because filtering and paging could reveal hidden values
			if !caller.Visible(item) {
				continue
			}
			item = caller.Redacted(item).(T)
		}
		if !p.search.matches(item) {
			continue
		}
		keep, err := p.filter.Matches(item)
		switch {
		case err != nil:
			return nil, "", err
		case !keep:
		case len(page) == p.Size || bytes > MaxPageBytes:
			return page, EncodeToken(key(item)), nil
		default:
			page = append(page, item)
			bytes += proto.Size(item)
		}
	}
	return page, "", nil
}

// WithPrefix returns the items whose name has the prefix. If sorted is set, items must be in name
// order and start at the prefix.
func WithPrefix[T any](items iter.Seq[T], prefix string, name func(T) string, sorted bool) iter.Seq[T] {
	if prefix == "" {
		return items
	}
	return func(yield func(T) bool) {
		for item := range items {
			has := strings.HasPrefix(name(item), prefix)
			if has && !yield(item) || !has && sorted {
				return
			}
		}
	}
}

// FilterSeq returns the items for which keep is true.
func FilterSeq[T any](items iter.Seq[T], keep func(T) bool) iter.Seq[T] {
	return func(yield func(T) bool) {
		for item := range items {
			if keep(item) && !yield(item) {
				return
			}
		}
	}
}

// EncodeToken returns the page token for the key of a page's first item.
func EncodeToken(key string) string { return base64.RawURLEncoding.EncodeToString([]byte(key)) }

func decodeToken(token string) (string, error) {
	key, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil {
		return "", problem.New(problem.Invalid, "page_token", "invalid page token").
			WithRemedy("pass the previous page's next_page_token unchanged")
	}
	return string(key), nil
}

// AnyNamespace selects all namespaces in lists.
const AnyNamespace = "*"

// NamespaceOf returns a request's namespace, or the default.
func NamespaceOf(q interface{ GetNamespace() string }) string {
	if ns := q.GetNamespace(); ns != "" {
		return ns
	}
	return fsm.DefaultNamespace
}

// JobsFromPageStart returns the jobs that match the pager's prefix, starting at its page token.
// The pager applies the filter and the page size.
func JobsFromPageStart(view *state.View, namespace string, p *Pager[*berthv1.JobSummary]) iter.Seq[*berthv1.Job] {
	fromNamespace, fromName, _ := strings.Cut(p.From, "/")
	if namespace == AnyNamespace {
		return WithPrefix(view.JobsFrom(fromNamespace, fromName), p.Prefix, (*berthv1.Job).GetName, false)
	}
	return WithPrefix(view.Jobs(namespace, max(fromName, p.Prefix)), p.Prefix, (*berthv1.Job).GetName, true)
}

// OrList joins items as "a, b or c".
func OrList(items []string) string {
	if len(items) < 2 {
		return strings.Join(items, "")
	}
	return strings.Join(items[:len(items)-1], ", ") + " or " + items[len(items)-1]
}

// Namespaced is a request or an object that has a namespace.
type Namespaced interface{ GetNamespace() string }
