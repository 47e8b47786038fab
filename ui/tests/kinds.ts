// What forms.spec.ts enters for each kind.
const { WORK } = process.env;

/** closed is a port of the test's own network namespace, which replaces the hosts in the examples. */
const closed = "127.0.0.1:1";

interface Case {
  name?: string;
  /** spec replaces fields of the kind's example. */
  spec?: object;
  /** edit changes fields. Its lists are at least as long as the stored ones. Default: a number of the example grows. */
  edit?: object;
}

/** cases are in the order of their references. Other kinds follow, with the defaults. */
export const cases: Record<string, Case> = {
  ovn: { spec: { external: { northbound: [`unix:${WORK}/absent.sock`] } } },
  external_network: { name: "public", edit: { quota: 6 } },
  network: { name: "shop", edit: { dns_servers: ["10.20.0.53"] } },
  router: { name: "main", edit: { routes: [{ to: "10.99.0.0/24", via: "10.20.0.9" }] } },
  security_group: { edit: { egress: [{ ports: ["53/udp"] }] } },
  floating_ip: { edit: { target: "shop.web[1]" } },
  virtual_ip: { edit: { ports: ["5432/tcp", "5433/tcp"] } },
  dns_zone: { edit: { domain: "office.example" } },
  nat64: { edit: { dns64: false } },
  vpn: { spec: { remote_address: "203.0.113.200" }, edit: { local_id: "site-a" } },
  bgp: { spec: { gateways: [{ name: "n1", addresses: ["203.0.113.2"] }] }, edit: { hold_time: "90s" } },
  traffic_mirror: { edit: { key: 7 } },
  address_pool: { edit: { quota: 4 } },
  acme_issuer: { spec: { directory: `https://${closed}/directory` }, edit: { namespaces: ["default"] } },
  load_balancer: { edit: { memory_mib: 1024, cpu_milli: 500 } },
  service_policy: { edit: { mode: "permissive" } },
  service_route: { spec: { routes: [{ service: "api" }] }, edit: { routes: [{ service: "api", eject_after: 3 }] } },
  peering: { name: "us", edit: { namespaces: ["shop", "default"] } },
  peer_gateway: { edit: { http_port: 7468 } },
  exported_service: { edit: { protocol: "tcp" } },
  backup_target: { name: "default", spec: { location: `${WORK}/backups` }, edit: { verify: "never" } },
  cluster_backup: {},
  ceph: { edit: { osd_memory_mib: 2048 } },
  bucket: {},
  storage_pool: {
    name: "ceph",
    spec: { rbd: { ceph: "default" }, credentials: undefined },
    edit: { namespaces: ["default"] },
  },
  pool_mirror: { name: "ceph", edit: { namespaces: ["shop", "default"] } },
  ssh_key: {
    name: "alice",
    edit: { public_key: "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g bob" },
  },
  vm_size: { edit: { description: "For <b>caches</b>" } },
  vm: {
    name: "db",
    spec: { image: "tiny", size: "tiny", power: "stopped", disks: [{ name: "data", size_mib: 32 }] },
    edit: { user: "alice" },
  },
  replication: { edit: { schedule: "@every 30m" } },
  node_pool: {},
  maintenance: {
    spec: { job: undefined, nodes: ["n1"], pool: undefined, paused: true },
    edit: { drain_timeout: "600s" },
  },
  cluster_check: { edit: null }, // it cannot change
  time_share: { edit: { on_demand: true } },
  idle_gpu_policy: { edit: { stop_services: true } },
  rebalance_policy: { edit: { dry_run: true } },
  remediation: { spec: { paused: true }, edit: { max_nodes: 2 } },
  metrics_source: { spec: { url: `https://${closed}` }, edit: { namespaces: ["default"] } },
  notification: {
    spec: { mail: { server: closed, from: "berth@example.com", to: ["team@example.com"] } },
    edit: { delay: "3600s" },
  },
  silence: { edit: { comment: "two words" } },
  apply_set: { edit: { members: ["job/default/web", "job/default/api"] } },
  workload_defaults: { edit: { security_groups: ["demo"] } },
  project_template: { edit: { omit: ["network"] } },
  image_policy: { edit: { mode: "audit" } },
  sidecar: { edit: { skip_meta: { logs: "keep" } } },
  admission_webhook: { spec: { url: `https://${closed}/admit`, mode: "warn" }, edit: { timeout: "1.5s" } },
  egress_policy: { edit: { deny_addresses: ["10.99.0.0/16"] } },
  limits: {},
  default_limits: {},
};
