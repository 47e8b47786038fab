package backup

import (
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The versions of the manifest. Add one for any change that an older reader cannot safely ignore.
const (
	// filesVersion has all files next to the manifest. partsVersion has its disks in parts (parts.go).
	filesVersion, partsVersion = 1, 2
	// manifestVersion is the newest that this build reads.
	manifestVersion = partsVersion
)

func encodeManifest(b *berthv1.Backup) ([]byte, error) {
	text, err := (protojson.MarshalOptions{Multiline: true, UseProtoNames: true}).Marshal(b)
	if err != nil {
		return nil, fmt.Errorf("writing the manifest: %w", err)
	}
	return append(text, '\n'), nil
}

// decodeManifest decodes a manifest. For a newer format it returns only the version, with an error.
func decodeManifest(text []byte) (*berthv1.Backup, error) {
	var header struct {
		Version uint32 `json:"format_version"`
	}
	if json.Unmarshal(text, &header) == nil && header.Version > manifestVersion {
		return &berthv1.Backup{FormatVersion: header.Version}, problem.New(problem.Unsupported, "",
			"the manifest has version %d, but this agent supports up to %d: upgrade the agent", header.Version, manifestVersion)
	}
	b := &berthv1.Backup{}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, b); err != nil {
		return nil, problem.New(problem.Invalid, "", "the manifest cannot be read: %w", err)
	}
	b.FormatVersion = max(b.GetFormatVersion(), 1)
	return b, nil
}
