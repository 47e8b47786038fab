package storagekind

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// listed is a state with a few resources.
type listed struct {
	resource.State
	all []*berthv1.Resource
}

func (l listed) Resource(ref *berthv1.ResourceRef) *berthv1.Resource {
	if i := slices.IndexFunc(l.all, func(r *berthv1.Resource) bool { return r.Ref().Key() == ref.Key() }); i >= 0 {
		return l.all[i]
	}
	return nil
}

func (l listed) Resources(kind, namespace string) iter.Seq[*berthv1.Resource] {
	return slices.Values(slices.DeleteFunc(slices.Clone(l.all), func(r *berthv1.Resource) bool {
		return r.GetKind() != kind || namespace != "" && r.GetNamespace() != namespace
	}))
}

func TestAdmitBucket(t *testing.T) {
	var s listed
	add := func(ref *berthv1.ResourceRef, spec, status proto.Message) {
		s.all = append(s.all, &berthv1.Resource{
			Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Spec: resource.Encode(spec), Status: &berthv1.ResourceStatus{Details: resource.Encode(status)},
		})
	}
	add(Ceph.Ref("", "default"), Ceph.Example, &berthv1.CephStatus{CapacityMib: 1000})
	add(securitykind.DefaultLimits.Ref("", "default"), securitykind.DefaultLimits.Example, &berthv1.BucketStatus{})
	add(securitykind.Limits.Ref("", "red"), &berthv1.Limits{MaxBucketStorageMib: new(uint64(100))}, &berthv1.BucketStatus{})
	add(Bucket.Ref("red", "shrunk"), &berthv1.Bucket{QuotaMib: 1}, &berthv1.BucketStatus{Id: "1", Created: true, QuotaMib: 1, UsedMib: 60})
	add(Bucket.Ref("blue", "large"), &berthv1.Bucket{QuotaMib: 900, Adopt: "2"}, &berthv1.BucketStatus{})
	for _, tc := range []struct {
		bucket      string
		tenant      bool
		quota       uint64
		adopt, want string
	}{
		{"red/new", true, 40, "", "<nil>"},
		{"red/new", false, 41, "", "would have 101 MiB"},
		{"red/shrunk", true, 100, "", "<nil>"},
		{"green/new", true, 501, "", "limit is 500 MiB"},
		{"green/new", false, 5000, "", "<nil>"},
		{"blue/large", true, 800, "", "<nil>"},
		{"green/new", false, 1, "1", `belongs to bucket "shrunk"`},
		{"green/new", false, 1, "2", `belongs to bucket "large"`},
		{"red/shrunk", false, 1, "3", "already has the data"},
		{"red/shrunk", false, 1, "1", "<nil>"},
	} {
		namespace, name, _ := strings.Cut(tc.bucket, "/")
		err := Bucket.Admit(resource.Admission{State: s, Ref: Bucket.Ref(namespace, name), ByTenant: tc.tenant}, &berthv1.Bucket{QuotaMib: tc.quota, Adopt: tc.adopt})
		if !strings.Contains(fmt.Sprint(err), tc.want) {
			t.Errorf("%+v: got %v", tc, err)
		}
	}
}

func TestBucketKeyVersionNeverDecreases(t *testing.T) {
	s := listed{all: []*berthv1.Resource{{Kind: Bucket.Name, Namespace: "red", Name: "photos", Spec: resource.Encode(&berthv1.Bucket{QuotaMib: 1, KeyVersion: 2})}}}
	for version, want := range map[uint32]bool{0: false, 1: false, 2: true, 3: true} {
		if err := Bucket.Admit(resource.Admission{State: s, Ref: Bucket.Ref("red", "photos")}, &berthv1.Bucket{QuotaMib: 1, KeyVersion: version}); (err == nil) != want {
			t.Errorf("version %d: got %v", version, err)
		}
	}
}
