package state

// Table names one kind of item.
type Table uint8

// The tables.
const (
	// TableAny stands for every table, in a Topic.
	TableAny Table = iota
	TableJobs
	TableNodes
	TableAllocs
	TableEvaluations
	TableNamespaces
	TableConfig
	TableReservations
	TableDeployments
	TableServices
	TableVariables
	TableImages
	// TableSchedules is a watch-only table of the jobs that have a schedule. It records no changes
	// of its own.
	TableSchedules
	TableVolumes
	TableTrust
	TableTokens
	TablePolicies
	TableKeyring
	TableMachines
	TableFencing
	TableResources
	TablePorts
	TableContainerImages
	TableImageBlobs
	TableUsers
	tableCount
)

// registry lists every table in snapshot order. The order is part of the state's hash, so
// new tables go last.
var registry = []*schema{
	configSchema, namespaceSchema, reservationSchema, jobSchema, jobVersionSchema, nodeSchema,
	evaluationSchema, allocSchema, deploymentSchema, serviceSchema, scalingSchema, variableSchema,
	imageSchema, gangSchema, scheduleSchema, volumeSchema,
	authoritySchema, joinTokenSchema, nodeCertificateSchema,
	tokenSchema, policySchema,
	keyringSchema,
	machineSchema, fencingSchema,
	resourceSchema,
	conductorsSchema,
	portSchema,
	containerImageSchema, imageBlobSchema,
	deletedNamespaceSchema,
	rosterSchema,
	userSchema,
}
