package backup

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"BackupService/ExportAlloc":          permit.OnAlloc(acl.Storage).Local(),
	"BackupService/BackupAlloc":          permit.OnAlloc(acl.Storage).Or(acl.Backup),
	"BackupService/ListBackups":          permit.OnBackup(acl.Storage).Or(acl.Backup).Local(),
	"BackupService/VerifyBackup":         permit.OnBackup(acl.Storage).Or(acl.Backup).Local(),
	"BackupService/StageBackup":          permit.OnBackup(acl.Storage),
	"BackupService/RestoreAlloc":         permit.OnBackup(acl.Storage),
	"BackupService/CaptureImages":        permit.OnBackup(acl.Storage), // the handler authorizes the destination
	"BackupService/RestoreBackupVolumes": permit.OnBackup(acl.Storage),
	"BackupService/ListStoredBackups":    permit.Listing(acl.Read).Or(acl.Backup),
	"BackupService/CancelRestore":        permit.InNamespace(acl.Storage),
	"BackupService/DeleteBackups":        permit.InNamespace(acl.Storage).Transfer(),
	"BackupService/AdoptBackups":         onAllData(),
	"BackupService/VerifyBackupTarget":   permit.Everywhere(acl.ClusterWrite).Or(acl.Backup).Transfer(),
}

// onAllData is the rule of a method that hands over data whose namespace or cluster is gone.
func onAllData() permit.Rule {
	return permit.Checked(acl.ClusterWrite|acl.Storage, func(_ context.Context, c permit.Call, _ proto.Message) error {
		return c.Require(acl.Storage, rpc.AnyNamespace, "")
	})
}
