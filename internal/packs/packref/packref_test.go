package packref

import "testing"

func TestVersions(t *testing.T) {
	for text, want := range map[string]bool{"1.2.0": true, "1.2.0-rc.1": true, "1.2": false, "v1.2.0": false, "1.2.0+a": false, "01.2.0": false, "": false} {
		if IsVersion(text) != want {
			t.Errorf("IsVersion(%q) = %t", text, !want)
		}
	}
	if Compare("1.10.0", "1.9.0") <= 0 || Compare("2.0.0-rc.1", "2.0.0") >= 0 {
		t.Error("versions are not ordered semantically")
	}
}

func TestOrigin(t *testing.T) {
	for source, scope := range map[string]string{"catalogue": Builtin, "project:shop@1.0.0": Project, "cluster:shop@1.0.0": Cluster, "cluster:other@1.0.0": "", "/srv/shop": ""} {
		origin := Origin(source, "shop", "1.0.0")
		if origin.Scope != scope || (Ref{Name: "shop"}).Selects(origin) != (scope != "") || (Ref{Name: "shop", Version: "2.0.0"}).Selects(origin) {
			t.Errorf("Origin(%q) = %+v", source, origin)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{"shop", "project:shop@1.2.0-rc.1", "other:shop", "shop@", ":shop", "shop\n"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if r, err := Parse(text); err == nil && r.String() != text {
			t.Errorf("%q is printed as %q", text, r)
		}
	})
}
