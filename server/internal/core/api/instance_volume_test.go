package api

import (
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// instanceVolume returns the volume of db.g[0] on node-1. It stays out of the recycle bin while that node is down.
func instanceVolume(namespace, id string) *berthv1.Volume {
	v := volumerules.New(namespace, "db.g.0", id, &berthv1.VolumeSpec{Pool: volumerules.LocalPool}, &berthv1.Node{Id: "node-1", Name: "n1"})
	v.Status, v.State.Directory = berthv1.Volume_ready, true
	v.State.Instance = &berthv1.InstanceVolume{Job: "db", Group: "g", AllocCreateTime: timestamppb.Now()}
	return v
}

func TestOnlyItsJobChangesAnInstanceVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSuccession(t)
		c.update(func(tx *state.Tx) {
			tx.PutNode(&berthv1.Node{Id: "node-1", Name: "n1", Status: berthv1.Node_down})
			tx.PutVolume(instanceVolume("shop", fullID("dddd0001")))
		})
		const path = "/v1/volumes/db.g.0"
		for _, call := range [][3]string{
			{"DELETE", path + "?namespace=shop"},
			{"DELETE", path + "?namespace=shop&purge=true&force=true"},
			{"POST", path + "/rename", `{"namespace":"shop","new_name":"mine"}`},
			{"PUT", path, `{"namespace":"shop","spec":{"follow":true}}`},
			{"PUT", path, `{"namespace":"shop","node":"n1"}`},
		} {
			c.rest(c.admin, call[0], call[1], call[2]).contains(t, 409, "holds the disks of db.g[0]")
		}
		c.must("GET", path+"?namespace=shop", "")
	})
}
