package api

import "github.com/berthd/berth/server/internal/security/acl"

// storageRules covers volumes, backups and images.
var storageRules = map[string]rule{
	"HostDiskService/ListHostDisks": inCluster(acl.ClusterWrite), // it opens every disk exclusively
	"HostDiskService/WipeHostDisk":  inCluster(acl.ClusterWrite),

	"CephService/GetCephStatus": inCluster(acl.ClusterRead),

	"VolumeService/ListVolumes":          listing(acl.Read),
	"VolumeService/ListPools":            forTenants(),
	"VolumeService/FormatPool":           inCluster(acl.ClusterWrite),
	"VolumeService/GetVolume":            inNamespace(acl.Read),
	"VolumeService/CreateVolume":         creatingVolume(),
	"VolumeService/DeleteVolume":         deletingVolume(),
	"VolumeService/UpdateVolume":         inNamespace(acl.Storage),
	"VolumeService/RenameVolume":         inNamespace(acl.Storage),
	"VolumeService/RestoreVolume":        inNamespace(acl.Storage),
	"VolumeService/SnapshotVolume":       inNamespace(acl.Storage),
	"VolumeService/DeleteVolumeSnapshot": inNamespace(acl.Storage),
	"VolumeService/RevertVolume":         inNamespace(acl.Storage),
	"VolumeService/BackupVolume":         inNamespace(acl.Storage),
	"VolumeService/ListVolumeBackups":    inNamespace(acl.Read),
	"VolumeService/VerifyVolumeBackup":   inNamespace(acl.Storage),

	"ReplicationService/SyncReplication":       inNamespace(acl.Storage),
	"ReplicationService/SwitchoverReplication": inNamespace(acl.Submit | acl.Storage),
	"ReplicationService/FailoverReplication":   inNamespace(acl.Submit | acl.Storage),
	"ReplicationService/DiscardReplication":    inNamespace(acl.Submit | acl.Storage),
	"ReplicationService/RehearseReplication":   inNamespace(acl.Submit | acl.Storage),

	"RecycleService/ListRetainedDisks":   listing(acl.Read),
	"RecycleService/RestoreRetainedDisk": onRetainedDisk(),
	"RecycleService/DeleteRetainedDisk":  onRetainedDisk(),
	"RecycleService/StartEmpty":          onAlloc(acl.Storage),

	"BackupService/ExportAlloc":          onAlloc(acl.Storage),
	"BackupService/BackupAlloc":          onAlloc(acl.Storage).or(acl.Backup),
	"BackupService/ListBackups":          onBackup(acl.Storage).or(acl.Backup),
	"BackupService/VerifyBackup":         onBackup(acl.Storage).or(acl.Backup),
	"BackupService/StageBackup":          onBackup(acl.Storage),
	"BackupService/RestoreAlloc":         onBackup(acl.Storage),
	"BackupService/CaptureImages":        onBackup(acl.Storage), // the handler authorizes the destination
	"BackupService/RestoreBackupVolumes": onBackup(acl.Storage),
	"BackupService/ListStoredBackups":    listing(acl.Read).or(acl.Backup),
	"BackupService/AdoptBackups":         onAllData(),
	"BackupService/VerifyBackupTarget":   everywhere(acl.ClusterWrite).or(acl.Backup),

	// The handlers omit the images of namespaces that the caller cannot read. They require image-write
	// to change a shared image, and image-push to change one of a namespace.
	"ImageService/ListImages":      forTenants(),
	"ImageService/GetImage":        forTenants(),
	"ImageService/ListCloudImages": authenticated(),
	"ImageService/ImportImage":     inNamespace(acl.ImagePush).or(acl.ImageWrite),
	"ImageService/DownloadImage":   inNamespace(acl.ImagePush).or(acl.ImageWrite),
	"ImageService/DeleteImage":     inNamespace(acl.ImagePush).or(acl.ImageWrite),
	"ImageService/MoveImage":       inCluster(acl.ImageWrite),
	"ImageService/PrefetchImage":   prefetching(),

	"RegistryService/ListContainerImages":  listing(acl.Read),
	"RegistryService/GetContainerImage":    inNamespace(acl.Read),
	"RegistryService/GetManifest":          inNamespace(acl.ImagePull),
	"RegistryService/GetBlob":              inNamespace(acl.ImagePull).unaudited(),
	"RegistryService/ReadBlob":             inNamespace(acl.ImagePull).unaudited(),
	"RegistryService/UploadBlob":           inNamespace(acl.ImagePush).unaudited(),
	"RegistryService/PutManifest":          inNamespace(acl.ImagePush),
	"RegistryService/DeleteBlob":           inNamespace(acl.ImagePush),
	"RegistryService/DeleteContainerImage": inNamespace(acl.ImagePush),
	"RegistryService/BuildContainerImage":  inNamespace(acl.ImagePush),

	"ImageUseService/ListImageUses": listing(acl.Read),
}
