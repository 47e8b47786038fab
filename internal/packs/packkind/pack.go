package packkind

import (
	"compress/gzip"
	"encoding/base64"
	"fmt"
	"io"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Pack records an installed pack. Users cannot write it, because another user's rollback or
// uninstall acts on the objects that it lists.
var Pack = &resource.Kind[*berthv1.InstalledPack]{
	Info: resource.Info{
		Name: "pack", Description: "An installed pack, with its history and the objects that it owns.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "submit", ManagedBy: "berth pack",
	},
	Example: &berthv1.InstalledPack{Pack: "postgresql", State: "deployed", Members: []string{"job/default/orders"}},
	Columns: []resource.Column[*berthv1.InstalledPack]{
		{Title: "pack", Value: (*berthv1.InstalledPack).GetPack},
		{Title: "state", Value: (*berthv1.InstalledPack).GetState},
		{Title: "members", Value: func(s *berthv1.InstalledPack) string { return strconv.Itoa(len(s.GetMembers())) }},
	},
}

// PackArchive holds a part of a revision of a Pack, under the name INSTALLATION-REVISION-PART, or of a PackRelease.
var PackArchive = &resource.Kind[*berthv1.PackArchive]{
	Info: resource.Info{
		Name: "pack_archive", Description: "A part of the files and values of an installed pack's revision, or of a published version.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "submit", ManagedBy: "berth pack", Disposable: true,
	},
	Example: &berthv1.PackArchive{Data: "H4sI"},
}

// PackArchiveName returns the name of a PackArchive.
func PackArchiveName(installation string, revision, part uint32) string {
	return fmt.Sprintf("%s-%d-%d", installation, revision, part)
}

// PackContentOf returns the files and values of an installation's revision. get returns a PackArchive.
func PackContentOf(installation string, revision *berthv1.PackRevision, get func(name string) (*berthv1.Resource, error)) (*berthv1.PackContent, error) {
	var encoded strings.Builder // only the last part is padded
	for i := range revision.GetParts() {
		r, err := get(PackArchiveName(installation, revision.GetNumber(), i))
		if err != nil {
			return nil, err
		}
		encoded.WriteString(PackArchive.Spec(r).GetData())
	}
	content := &berthv1.PackContent{}
	var data []byte
	r, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(encoded.String())))
	if err == nil {
		data, err = io.ReadAll(r)
	}
	if err == nil {
		err = proto.Unmarshal(data, content)
	}
	if err != nil {
		return nil, fmt.Errorf("reading revision %d of %q: %w", revision.GetNumber(), installation, err)
	}
	return content, nil
}
