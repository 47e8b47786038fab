package client

import (
	"context"
	"iter"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Pages iterates over a paginated list. page fetches the page for a token (empty for the first)
// and returns its items and the next token.
func Pages[T any](page func(token string) (items []T, next string, err error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for token := ""; ; {
			items, next, err := page(token)
			if err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, item := range items {
				if !yield(item, nil) {
					return
				}
			}
			if next == "" {
				return
			}
			token = next
		}
	}
}

// PagedRequest is the request of a paginated list.
type PagedRequest interface {
	proto.Message
	GetPageToken() string
}

// All returns the items of all pages of a list. It does not modify req.
//
//	nodes, err := client.All(ctx, c.Nodes.ListNodes, &berthv1.ListNodesRequest{}, (*berthv1.ListNodesResponse).GetNodes)
func All[Q PagedRequest, R interface{ GetNextPageToken() string }, T any](
	ctx context.Context, list func(context.Context, Q, ...grpc.CallOption) (R, error), req Q, items func(R) []T,
) ([]T, error) {
	req = proto.CloneOf(req)
	token := req.ProtoReflect().Descriptor().Fields().ByName("page_token")
	var all []T
	for {
		page, err := list(ctx, req)
		if err != nil {
			return nil, err
		}
		all = append(all, items(page)...)
		if page.GetNextPageToken() == "" {
			return all, nil
		}
		req.ProtoReflect().Set(token, protoreflect.ValueOfString(page.GetNextPageToken()))
	}
}
