package api

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/lib/streamio"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/image/imagestore"
)

func (s operatorService) BackUpCluster(ctx context.Context, _ *berthv1.BackUpClusterRequest) (*berthv1.ClusterBackup, error) {
	return s.a.features.ClusterBackup.BackUp(ctx)
}

func (s operatorService) RevealClusterPassphrase(ctx context.Context, _ *berthv1.RevealClusterPassphraseRequest) (*berthv1.RevealClusterPassphraseResponse, error) {
	passphrase, err := s.a.features.ClusterBackup.Reveal(ctx)
	return &berthv1.RevealClusterPassphraseResponse{Passphrase: passphrase}, err
}

func (s operatorService) ListClusterBackups(ctx context.Context, _ *berthv1.ListClusterBackupsRequest) (*berthv1.ListClusterBackupsResponse, error) {
	all, err := s.a.features.ClusterBackup.List(ctx)
	return &berthv1.ListClusterBackupsResponse{Backups: all}, err
}

func (s operatorService) ListMissingImageFiles(ctx context.Context, _ *berthv1.ListMissingImageFilesRequest) (*berthv1.ImageFiles, error) {
	lost := s.a.features.Image.Keeper.Lost(ctx, imagestore.Referenced(s.a.store.View()))
	return &berthv1.ImageFiles{Digests: slices.Sorted(maps.Keys(lost))}, nil
}

func (s operatorService) RestoreImageFile(stream grpc.ClientStreamingServer[berthv1.SnapshotChunk, berthv1.ImageFiles]) error {
	keeper := s.a.features.Image.Keeper
	if keeper == nil {
		return problem.New(problem.Unsupported, "", "this server has no image store")
	}
	digest, err := keeper.Restore(streamio.FromStream(stream.Recv))
	if err != nil {
		return err
	}
	return stream.SendAndClose(&berthv1.ImageFiles{Digests: []string{digest}})
}

// serverKeys returns the content of the key file, or nil if the cluster is not secured.
func (a *API) serverKeys() ([]byte, error) {
	if err := a.keyring.CheckSecret(a.store.View().Keyring()); err != nil || a.keyring.Fingerprint() == "" {
		return nil, err
	}
	return a.exportKeys(), nil
}
