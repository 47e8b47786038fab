package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// AnnouncedAddresses returns a load balancer's addresses from a pool. a may be nil.
func AnnouncedAddresses(a *berthv1.AnnouncedAddress) []string {
	if a.GetAddress() == "" {
		return nil
	}
	return []string{a.GetAddress()}
}
