package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// RegisterLong adds the -long flag.
func RegisterLong(cmd *cobra.Command, long *bool) {
	cmd.Flags().BoolVarP(long, "long", "l", false, "show full IDs")
}

// Collect returns the items of all pages of a list.
func Collect[T any](page func(token string) ([]T, string, error)) ([]T, error) {
	var all []T
	for item, err := range client.Pages(page) {
		if err != nil {
			return nil, err
		}
		all = append(all, item)
	}
	return all, nil
}

// Resources returns the resources of a kind that are cluster-wide or in the selected namespace.
func Resources(ctx context.Context, c *client.Client, kind string) ([]*berthv1.Resource, error) {
	return client.All(ctx, c.Resources.ListResources, &berthv1.ListResourcesRequest{Kind: kind}, (*berthv1.ListResourcesResponse).GetResources)
}

// RegisterFilter adds the -filter flag to a list command. The help shows example, which must be
// valid for the listed type.
func RegisterFilter(cmd *cobra.Command, filter *string, example string) {
	cmd.Flags().StringVar(filter, "filter", "", "list only items that match `expression`, such as '"+example+"'; use -json to see the available fields")
}
