package api

import (
	"context"
	"encoding/base64"
	"iter"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/internal/security/acl"
)

// Page sizes, in items.
const (
	defaultPage = 1000
	maxPage     = 10000
)

// maxPageBytes keeps a page below the default message limit of gRPC clients (4 MiB).
const maxPageBytes = 3 << 20

// cancelCheckInterval is the number of items between checks for cancellation.
const cancelCheckInterval = 1024

// lister is a request for a page of a list.
type lister interface {
	GetPrefix() string
	GetFilter() string
	GetPageSize() uint32
	GetPageToken() string
}

// pager builds a page of items.
type pager[T proto.Message] struct {
	size   int
	from   string // key of the page's first item; "" at the start
	prefix string
	search search
	filter *filter
}

// newPager validates a list request. item is an empty item of the list's type.
func newPager[T proto.Message](q lister, item T) (*pager[T], error) {
	from, err := decodeToken(q.GetPageToken())
	if err != nil {
		return nil, err
	}
	if q.GetPageSize() > maxPage {
		return nil, problem.New(problem.Invalid, "page_size", "page size %d is too large", q.GetPageSize()).
			WithRemedy("use at most %d", maxPage)
	}
	p := &pager[T]{size: int(q.GetPageSize()), from: from, prefix: q.GetPrefix(), search: searchOf(q)}
	if p.size == 0 {
		p.size = defaultPage
	}
	p.filter, err = newFilter(q.GetFilter(), item.ProtoReflect().Descriptor())
	return p, err
}

// start returns the first key to read, if items are ordered by the key that the prefix applies to.
func (p *pager[T]) start() string { return max(p.from, p.prefix) }

// page reads items in key order until the page is full. The next token is the key of the next
// page's first item, so concurrent changes neither duplicate nor hide other items.
func (p *pager[T]) page(ctx context.Context, items iter.Seq[T], key func(T) string) ([]T, string, error) {
	var page []T
	scanned, bytes := 0, 0
	caller, allowed := callFrom(ctx), permissionsOf(ctx)
	unrestricted := allowed.Includes(acl.All())
	for item := range items {
		if scanned++; scanned%cancelCheckInterval == 0 && ctx.Err() != nil {
			return nil, "", problem.From(context.Cause(ctx))
		}
		if !unrestricted { // redact first, because filtering and paging could reveal hidden values
			if !visible(allowed, item) {
				continue
			}
			item = redacted(caller, item)
		}
		if !p.search.matches(item) {
			continue
		}
		keep, err := p.filter.matches(item)
		switch {
		case err != nil:
			return nil, "", err
		case !keep:
		case len(page) == p.size || bytes > maxPageBytes:
			return page, encodeToken(key(item)), nil
		default:
			page = append(page, item)
			bytes += proto.Size(item)
		}
	}
	return page, "", nil
}

// withPrefix returns the items whose name has the prefix. If sorted is set, items must be in name
// order and start at the prefix.
func withPrefix[T any](items iter.Seq[T], prefix string, name func(T) string, sorted bool) iter.Seq[T] {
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

// filterSeq returns the items for which keep is true.
func filterSeq[T any](items iter.Seq[T], keep func(T) bool) iter.Seq[T] {
	return func(yield func(T) bool) {
		for item := range items {
			if keep(item) && !yield(item) {
				return
			}
		}
	}
}

func encodeToken(key string) string { return base64.RawURLEncoding.EncodeToString([]byte(key)) }

func decodeToken(token string) (string, error) {
	key, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil {
		return "", problem.New(problem.Invalid, "page_token", "invalid page token").
			WithRemedy("pass the previous page's next_page_token unchanged")
	}
	return string(key), nil
}

// anyNamespace selects all namespaces in lists.
const anyNamespace = "*"

// namespaceOf returns a request's namespace, or the default.
func namespaceOf(q interface{ GetNamespace() string }) string {
	if ns := q.GetNamespace(); ns != "" {
		return ns
	}
	return defaultNamespace
}
