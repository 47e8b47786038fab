package slurm

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/unixuser"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// association is the caller's use of an account.
type association struct {
	user, account, defaultAccount string
	// shares is the account's weight, or empty if it is unknown.
	shares string
}

func associationField(title string, width int, value func(association) string) field[association] {
	return field[association]{column[association]{title, func(a association) any { return value(a) }}, width}
}

var associationFields = []field[association]{
	associationField("Cluster", 10, func(association) string { return slurm.ClusterName }),
	associationField("Account", 20, func(a association) string { return a.account }),
	associationField("User", 10, func(a association) string { return a.user }),
	associationField("DefaultAccount", 20, func(a association) string { return a.defaultAccount }),
	associationField("Partition", 10, func(association) string { return "" }), // an association is for all of them
	associationField("QOS", 10, func(association) string { return "" }),
	associationField("Share", 9, func(a association) string { return a.shares }),
	associationField("FairShare", 9, func(a association) string { return a.shares }),
}

var shareFields = []field[association]{
	associationField("Account", -20, func(a association) string { return a.account }),
	associationField("User", 10, func(a association) string { return a.user }),
	associationField("RawShares", 10, func(a association) string { return a.shares }),
}

// associations returns those of the caller that the lists select. Other users have none, as with Slurm's PrivateData.
func (c *invocation) associations(ctx context.Context, users, accounts []string) ([]association, error) {
	all, err := c.ownAssociations(ctx)
	local, _ := unixuser.Local()
	for i := range accounts {
		accounts[i] = foldName(accounts[i])
	}
	for i := range all {
		all[i].user = cmp.Or(all[i].user, local.GetName())
	}
	return slices.DeleteFunc(all, func(a association) bool {
		return !within(users, a.user, local.GetName(), c.Getenv("USER")) || !within(accounts, a.account)
	}), err
}

func (c *invocation) ownAssociations(ctx context.Context) (all []association, _ error) {
	if c.inJob() {
		return c.jobAssociations(ctx)
	}
	api, err := c.api()
	if err != nil {
		return nil, err
	}
	caller, err := retryRead(ctx, func() (*berthv1.Caller, error) { return api.Auth.GetCaller(ctx, &berthv1.GetCallerRequest{}) })
	if err != nil {
		return nil, err
	}
	for q := (&berthv1.ListNamespacesRequest{}); ; {
		resp, err := api.Namespaces.ListNamespaces(ctx, q)
		for _, ns := range resp.GetNamespaces() {
			all = append(all, association{caller.GetUser().GetName(), ns.GetName(), api.Namespace(), fmt.Sprint(max(ns.GetWeight(), 1))})
		}
		if q.PageToken = resp.GetNextPageToken(); q.GetPageToken() == "" {
			return all, err
		}
	}
}

// jobAssociations returns the accounts of the jobs that the current job can see, which include its own. Workflow managers
// remove the job's variables.
func (c *invocation) jobAssociations(ctx context.Context) (all []association, _ error) {
	jobs, user, err := c.list(ctx, &berthv1.ListSlurmJobsRequest{})
	for _, job := range jobs {
		if a := (association{user: user, account: job.GetNamespace(), defaultAccount: c.Getenv("SLURM_JOB_ACCOUNT")}); !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	return all, err
}

func (c *invocation) sshare(ctx context.Context, args []string) error {
	var users, accounts, names []string
	var style tableStyle
	err := c.parseOnlyOptions(slices.Concat([]option{values("u,users=", &users), values("A,accounts=", &accounts), values("o,format=", &names)},
		style.options(), harmless("U,Users a,all M,clusters="), refused("l,long m,partition")), args)
	if err != nil {
		return err
	}
	fields := shareFields
	if len(names) > 0 {
		if fields, err = selectFields(shareFields, names); err != nil {
			return err
		}
	}
	list, err := c.associations(ctx, users, accounts)
	if err == nil {
		writeTable(c.Out, style, fields, list)
	}
	return err
}
