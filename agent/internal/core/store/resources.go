package store

import (
	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// metaResources is present once a complete set of resources has been stored.
const metaResources = "resources"

// Resources returns the stored resources. known is false if SaveResources has never succeeded.
func (s *Store) Resources() (all []*berthv1.Resource, known bool, err error) {
	err = s.view(func(tx *bbolt.Tx) (err error) {
		known = bucket(tx, bucketMeta).Get([]byte(metaResources)) != nil
		all, err = loadResources(tx)
		return err
	})
	return all, known, err
}

func loadResources(tx *bbolt.Tx) (all []*berthv1.Resource, err error) {
	err = each(tx, bucketResources, nil, func(k, v []byte) error {
		r := &berthv1.Resource{}
		if err := proto.Unmarshal(v, r); err != nil {
			return corruptf("resource %q cannot be read: %v", k, err)
		}
		all = append(all, r)
		return nil
	})
	return all, err
}

// SaveResources stores and deletes resources atomically.
func (s *Store) SaveResources(changed []*berthv1.Resource, removed []*berthv1.ResourceRef) error {
	return s.update(func(tx *bbolt.Tx) error {
		for _, r := range changed {
			if err := putProto(tx, bucketResources, []byte(r.Ref().Key()), r); err != nil {
				return err
			}
		}
		for _, ref := range removed {
			if err := bucket(tx, bucketResources).Delete([]byte(ref.Key())); err != nil {
				return err
			}
		}
		return put(tx, bucketMeta, []byte(metaResources), nil)
	})
}
