package acl

import (
	"testing"

	"pgregory.net/rapid"
)

func TestIntersectAndUnion(t *testing.T) {
	bindings := rapid.SliceOfN(rapid.StringMatching(`(admin|operator|developer|viewer)(:[ab]{0,2}[ab*])?`), 0, 3)
	rapid.Check(t, func(t *rapid.T) {
		a, b := Compile(bindings.Draw(t, "a"), nil), Compile(bindings.Draw(t, "b"), nil)
		namespace := rapid.StringMatching(`[ab]{1,3}|\*`).Draw(t, "namespace")
		common, both := a.Intersect(b), a.Union(b)
		if common.In(namespace) != a.In(namespace)&b.In(namespace) || !a.Includes(common) || !b.Includes(common) {
			t.Errorf("intersection: %v", common.Policy())
		}
		if both.In(namespace) != a.In(namespace)|b.In(namespace) || !both.Includes(a) || !both.Includes(b) {
			t.Errorf("union: %v", both.Policy())
		}
	})
}
