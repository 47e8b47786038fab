package volume

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
)

// owner tells the namespace of a named volume from others of the same name. It is stored next to the
// directory, where tasks cannot reach it. The zero value has no file, and matches every namespace.
type owner struct {
	// NamespaceID is Namespace.id.
	NamespaceID string `json:"namespace_id"`
	// JobNamespaceID is the Job.namespace_id of the namespace's jobs.
	JobNamespaceID string `json:"job_namespace_id,omitempty"`
}

func ownerFile(volume string) string {
	return filepath.Join(filepath.Dir(volume), ".owner-"+filepath.Base(volume))
}

// readOwner returns the owner of a volume's directory. A damaged record matches no namespace.
func readOwner(volume string) (o owner) {
	if err := jsonfile.Read(ownerFile(volume), &o); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return owner{"unreadable", "unreadable"}
	}
	return o
}

func (o owner) write(volume string) error {
	if o == (owner{}) {
		if err := os.Remove(ownerFile(volume)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	return jsonfile.Write(ownerFile(volume), o, 0o600, atomicfile.SyncDir)
}

// admits reports whether a job with this Job.namespace_id may mount the volume.
func (o owner) admits(jobNamespaceID string) bool {
	return o == owner{} || o.JobNamespaceID == jobNamespaceID
}
