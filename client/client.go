// Package client is the Go client for the Berth API. It handles server addresses, TLS, the token,
// the default namespace, error conversion, retries during leader elections, and the streaming
// protocols (logs, exec, files, snapshots, events).
//
//	c, err := client.New(client.Config{Address: "127.0.0.1:7461"})
//	defer c.Close()
//	job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: "web"})
//
// The fields of Client are the generated service clients, which cover the public API. Its methods
// wrap calls that take more than one message. Every returned error contains a *problem.Error (see
// problem.From).
//
// A Client is safe for concurrent use. It connects on the first call, not in New. The CLI (package
// command) uses this package, and so can other programs.
package client

import (
	"crypto/tls"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/berthd/berth/internal/lib/flowcontrol"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DefaultAddress is the gRPC address of a server on the local host.
const DefaultAddress = "127.0.0.1:7461"

// DefaultRetryFor is how long reads are retried while the cluster has no leader. An election takes
// one to two seconds, and two consecutive elections are common.
const DefaultRetryFor = 5 * time.Second

// maxMessage limits the message size in both directions. API pages are far smaller.
const maxMessage = 64 << 20

// Config configures a Client. The zero value connects to a server on the local host.
type Config struct {
	// Address is a server's gRPC address: "host:port", or "host" for the default port. Several
	// comma-separated addresses are tried in order. Empty means DefaultAddress.
	Address string
	// TLS, when not nil, encrypts the connection.
	TLS *tls.Config
	// Namespace is the default for requests whose namespace is empty.
	Namespace string
	// Token is sent with every call.
	Token string
	// Stale lets any server answer reads from its local state, even without a leader.
	Stale bool
	// RetryFor limits how long reads are retried. Zero means DefaultRetryFor; a negative value
	// disables retries.
	RetryFor time.Duration
	// Observe, if not nil, receives the freshness of each response, on the calling goroutine and one at a time.
	Observe func(Freshness)
	// DialOptions are appended to the client's own options.
	DialOptions []grpc.DialOption
}

// Client is a connection to the servers, with a client for each service.
type Client struct {
	Auth         berthv1.AuthServiceClient
	Users        berthv1.UserServiceClient
	Jobs         berthv1.JobServiceClient
	Allocs       berthv1.AllocServiceClient
	Cluster      berthv1.ClusterServiceClient
	Nodes        berthv1.NodeServiceClient
	Evaluations  berthv1.EvaluationServiceClient
	Namespaces   berthv1.NamespaceServiceClient
	Projects     berthv1.ProjectServiceClient
	Peering      berthv1.PeeringServiceClient
	Recycle      berthv1.RecycleServiceClient
	Keyring      berthv1.KeyringServiceClient
	Variables    berthv1.VariableServiceClient
	Machines     berthv1.MachineServiceClient
	Volumes      berthv1.VolumeServiceClient
	HostDisks    berthv1.HostDiskServiceClient
	Ceph         berthv1.CephServiceClient
	Replications berthv1.ReplicationServiceClient
	TimeShares   berthv1.TimeShareServiceClient
	Networks     berthv1.NetworkServiceClient
	Health       berthv1.HealthServiceClient
	Capacity     berthv1.CapacityServiceClient
	History      berthv1.HistoryServiceClient
	Slurm        berthv1.SlurmServiceClient
	Certificates berthv1.CertificateServiceClient
	Mesh         berthv1.MeshServiceClient
	ImageUses    berthv1.ImageUseServiceClient
	Packs        berthv1.PackServiceClient
	Catalogue    berthv1.CatalogueServiceClient
	Incidents    berthv1.IncidentServiceClient
	PoolPower    berthv1.PoolPowerServiceClient
	Devices      berthv1.DeviceServiceClient
	Images       berthv1.ImageServiceClient
	Registry     berthv1.RegistryServiceClient
	Backups      berthv1.BackupServiceClient
	Reservations berthv1.ReservationServiceClient
	Resources    berthv1.ResourceServiceClient
	Deployments  berthv1.DeploymentServiceClient
	Services     berthv1.ServiceServiceClient
	Operator     berthv1.OperatorServiceClient
	Schedulers   berthv1.SchedulerServiceClient
	Status       berthv1.StatusServiceClient
	Usage        berthv1.UsageServiceClient
	VMs          berthv1.VMServiceClient

	conn      *grpc.ClientConn
	namespace string
	retryFor  time.Duration
}

// New returns a client without connecting. It fails only if an address is invalid.
func New(cfg Config) (*Client, error) {
	addresses, err := ParseAddress(cfg.Address)
	if err != nil {
		return nil, err
	}
	if cfg.RetryFor == 0 {
		cfg.RetryFor = DefaultRetryFor
	}
	calls := &interceptor{cfg: cfg, addresses: addresses}
	options := slices.Concat(flowcontrol.Client(), flowcontrol.ClientTLS(cfg.TLS), []grpc.DialOption{
		grpc.WithResolvers(newResolver(addresses, cfg.TLS)),
		grpc.WithChainUnaryInterceptor(calls.unary),
		grpc.WithChainStreamInterceptor(calls.stream),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage), grpc.MaxCallSendMsgSize(maxMessage)),
		// A log stream can be idle for hours. Keepalives detect a server host that has died.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 30 * time.Second, Timeout: 10 * time.Second}),
		grpc.WithUserAgent("berth"),
	}, cfg.DialOptions)
	conn, err := grpc.NewClient(scheme+":///servers", options...)
	if err != nil {
		return nil, err
	}
	return withServices(conn, cfg), nil
}

func withServices(conn *grpc.ClientConn, cfg Config) *Client {
	return &Client{
		Auth:         berthv1.NewAuthServiceClient(conn),
		Users:        berthv1.NewUserServiceClient(conn),
		Jobs:         berthv1.NewJobServiceClient(conn),
		Allocs:       berthv1.NewAllocServiceClient(conn),
		Cluster:      berthv1.NewClusterServiceClient(conn),
		Nodes:        berthv1.NewNodeServiceClient(conn),
		Evaluations:  berthv1.NewEvaluationServiceClient(conn),
		Namespaces:   berthv1.NewNamespaceServiceClient(conn),
		Projects:     berthv1.NewProjectServiceClient(conn),
		Peering:      berthv1.NewPeeringServiceClient(conn),
		Recycle:      berthv1.NewRecycleServiceClient(conn),
		Keyring:      berthv1.NewKeyringServiceClient(conn),
		Variables:    berthv1.NewVariableServiceClient(conn),
		Machines:     berthv1.NewMachineServiceClient(conn),
		Volumes:      berthv1.NewVolumeServiceClient(conn),
		HostDisks:    berthv1.NewHostDiskServiceClient(conn),
		Ceph:         berthv1.NewCephServiceClient(conn),
		Replications: berthv1.NewReplicationServiceClient(conn),
		TimeShares:   berthv1.NewTimeShareServiceClient(conn),
		Networks:     berthv1.NewNetworkServiceClient(conn),
		Health:       berthv1.NewHealthServiceClient(conn),
		Capacity:     berthv1.NewCapacityServiceClient(conn),
		History:      berthv1.NewHistoryServiceClient(conn),
		Slurm:        berthv1.NewSlurmServiceClient(conn),
		Certificates: berthv1.NewCertificateServiceClient(conn),
		Mesh:         berthv1.NewMeshServiceClient(conn),
		ImageUses:    berthv1.NewImageUseServiceClient(conn),
		Packs:        berthv1.NewPackServiceClient(conn),
		Catalogue:    berthv1.NewCatalogueServiceClient(conn),
		Incidents:    berthv1.NewIncidentServiceClient(conn),
		PoolPower:    berthv1.NewPoolPowerServiceClient(conn),
		Devices:      berthv1.NewDeviceServiceClient(conn),
		Images:       berthv1.NewImageServiceClient(conn),
		Registry:     berthv1.NewRegistryServiceClient(conn),
		Backups:      berthv1.NewBackupServiceClient(conn),
		Reservations: berthv1.NewReservationServiceClient(conn),
		Usage:        berthv1.NewUsageServiceClient(conn),
		VMs:          berthv1.NewVMServiceClient(conn),
		Resources:    berthv1.NewResourceServiceClient(conn),
		Deployments:  berthv1.NewDeploymentServiceClient(conn),
		Services:     berthv1.NewServiceServiceClient(conn),
		Operator:     berthv1.NewOperatorServiceClient(conn),
		Schedulers:   berthv1.NewSchedulerServiceClient(conn),
		Status:       berthv1.NewStatusServiceClient(conn),
		conn:         conn,
		namespace:    cfg.Namespace,
		retryFor:     cfg.RetryFor,
	}
}

// Namespace returns the client's default namespace, which is "default" unless configured.
func (c *Client) Namespace() string {
	if c.namespace == "" {
		return "default"
	}
	return c.namespace
}

// Close closes the connection and cancels all calls in flight.
func (c *Client) Close() error { return c.conn.Close() }
