package fleetkind

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// LoanMeta is the key of the metadata that identifies the node of a borrowed machine.
const LoanMeta = "loan"

func checkPowerDuration(field string, d *durationpb.Duration) error {
	return resource.CheckPeriod(field, d, time.Second, 7*24*time.Hour)
}

func validatePoolPower(p *berthv1.PoolPowerPolicy) error {
	return cmp.Or(checkPowerDuration("power.idle_time", p.GetIdleTime()), checkPowerDuration("power.interval", p.GetInterval()),
		checkPowerDuration("power.wake_timeout", p.GetWakeTimeout()))
}

func validatePoolBorrow(b *berthv1.PoolBorrowPolicy) error {
	switch config := b.GetConfig(); {
	case config.GetCloudInit().GetHostname() != "":
		return resource.Invalid("borrow.config.cloud_init.hostname", "a borrowed host has the name of its machine").WithRemedy("remove hostname")
	case config.GetJoin().GetPool() != "":
		return resource.Invalid("borrow.config.join.pool", "a borrowed host joins the pool that borrows it").WithRemedy("remove pool")
	case config.GetJoin().GetMeta()[LoanMeta] != "":
		return resource.Invalid("borrow.config.join.meta", "the key %q is reserved", LoanMeta)
	}
	return cmp.Or(checkPowerDuration("borrow.idle_time", b.GetIdleTime()), checkPowerDuration("borrow.interval", b.GetInterval()),
		checkPowerDuration("borrow.join_timeout", b.GetJoinTimeout()))
}
