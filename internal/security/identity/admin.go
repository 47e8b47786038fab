package identity

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/lib/atomicfile"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const pendingSuffix = ".admin-token"

// IssueAdminToken creates an admin token and returns its secret. It writes the token's hash to a
// server's directory, from which the server imports it. Write access to the directory is the only
// authorization needed, so this can both bootstrap a cluster and replace a lost admin token.
func IssueAdminToken(serverDir string, ttl time.Duration) (string, error) {
	token, secret, err := NewToken("admin", []string{"admin"}, ttl)
	if err != nil {
		return "", err
	}
	token.CreatedBy = "host"
	if err := writePending(serverDir, token); err != nil {
		return "", fmt.Errorf("storing the admin token: %w", err)
	}
	return secret, nil
}

func writePending(dir string, token *berthv1.Token) error {
	data, err := protojson.Marshal(token)
	if err != nil {
		return err
	}
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	// The file is world-readable because the server may run as another user. It holds no secret.
	return atomicfile.Write(filepath.Join(dir, token.GetId()+pendingSuffix), data, 0o644, atomicfile.SyncDir)
}

// ImportAdminTokens calls store for each token that IssueAdminToken wrote to serverDir. It deletes
// a token's file after store succeeds.
func ImportAdminTokens(serverDir string, store func(*berthv1.Token) error) error {
	entries, err := os.ReadDir(serverDir)
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), pendingSuffix) {
			continue
		}
		// A concurrent call may have deleted the file.
		if e := importFile(filepath.Join(serverDir, entry.Name()), store); !errors.Is(e, fs.ErrNotExist) {
			err = errors.Join(err, e)
		}
	}
	return err
}

func importFile(path string, store func(*berthv1.Token) error) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	token := &berthv1.Token{}
	if err := protojson.Unmarshal(data, token); err != nil {
		return fmt.Errorf("reading %s: %w", path, err)
	}
	if err := store(token); err != nil {
		return err
	}
	return os.Remove(path)
}
