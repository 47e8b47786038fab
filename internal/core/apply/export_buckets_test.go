package apply

import (
	"fmt"
	"testing"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestExportOmitsTheVariableOfABucket(t *testing.T) {
	bucket := func(name, variable string) *Object {
		status := &berthv1.ResourceStatus{Details: resource.Encode(&berthv1.BucketStatus{Variable: variable})}
		return &Object{ID: ID{storagekind.Bucket.Name, "red", name}, Stored: &berthv1.Resource{Status: status}}
	}
	var got []ID
	for _, o := range new(Export).selectFrom([]*Object{
		bucket("a", "buckets/a"), bucket("b", ""),
		{ID: ID{"var", "red", "buckets/a"}}, {ID: ID{"var", "red", "buckets/b"}}, {ID: ID{"var", "blue", "buckets/a"}},
	}) {
		got = append(got, o.ID)
	}
	if want := "[bucket/red/a bucket/red/b var/red/buckets/b var/blue/buckets/a]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
