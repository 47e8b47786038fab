variable "kubernetes_version" {
  type        = string
  description = "Version of Kubernetes"
  default     = "1.34.3"
  validation {
    condition     = can(regex("^1\\.3[34]\\.[0-9]{1,2}$", var.kubernetes_version))
    error_message = "use a version of 1.33 or 1.34, such as 1.34.3"
  }
}

variable "release_url" {
  type        = string
  description = "Server of the programs, which are at URL/vVERSION/bin/linux/ARCH/NAME"
  default     = "https://dl.k8s.io/release"
  validation {
    condition     = can(regex("^https?://[A-Za-z0-9._~:/-]*[A-Za-z0-9]$", var.release_url))
    error_message = "use an HTTP or HTTPS URL without a query or a final slash"
  }
}

variable "checksums" {
  type        = map(string)
  description = "SHA-256 checksums of the programs by name, such as kubelet"
  default     = {}
  validation {
    condition     = length([for name, sum in var.checksums : name if !can(regex("^kube(ctl|let|-proxy|-apiserver|-scheduler|-controller-manager) [0-9a-f]{64}$", "${name} ${sum}"))]) == 0
    error_message = "map the names of programs to 64 hexadecimal digits"
  }
}

variable "arch" {
  type        = string
  description = "Architecture of the control plane and the workers"
  default     = "amd64"
  options     = ["amd64", "arm64"]
}

variable "replicas" {
  type        = number
  description = "Number of API servers, each on its own node"
  default     = 1
  options     = [1, 2, 3]
}

variable "etcd_members" {
  type        = number
  description = "Number of etcd members, each on its own node"
  default     = 1
  options     = [1, 3, 5]
}

variable "endpoint" {
  type        = string
  description = "Host name or IPv4 address at which workers and clients reach the API servers. Default: the service's name"
  default     = ""
  validation {
    condition     = can(regex("^([a-z0-9]([a-z0-9.-]{0,250}[a-z0-9])?)?$", var.endpoint))
    error_message = "use a host name or an IPv4 address, and set its port with endpoint_port"
  }
}

variable "address_pool" {
  type        = string
  description = "Address pool that contains endpoint. If set, the pack runs a load balancer at that address"
  default     = ""
  validation {
    condition     = var.address_pool == "" || can(regex("^[0-9.]+$", var.endpoint))
    error_message = "set endpoint to a free IPv4 address of the pool"
  }
}

variable "public" {
  type        = bool
  description = "On a tenant network: give the API servers a load balancer with a floating IP, which admits every client"
  default     = false
  validation {
    condition     = !var.public || !(var.workers > 0 || var.address_pool != "" || var.network == "host")
    error_message = "public needs a tenant network; on the nodes' network, set address_pool"
  }
}

variable "endpoint_port" {
  type        = number
  description = "Port of the endpoint. 0 selects the first free port from 8443 with address_pool, and otherwise the API servers' port"
  default     = 0
  validation {
    condition     = var.endpoint_port >= 0 && var.endpoint_port <= 65535 && floor(var.endpoint_port) == var.endpoint_port
    error_message = "use 0, or a port from 1 to 65535"
  }
  validation {
    condition     = var.endpoint_port == 0 || var.endpoint != ""
    error_message = "set endpoint too"
  }
}

variable "port" {
  type        = number
  description = "Port of the API servers. 0 selects the first free port from 6443"
  default     = 0
  validation {
    condition     = var.port == 0 || (var.port >= 1024 && var.port <= 65535)
    error_message = "use 0, or a port from 1024 to 65535"
  }
}

variable "cpu" {
  type        = string
  description = "CPU of each API server"
  default     = "250m"
}

variable "memory" {
  type        = string
  description = "Memory of each API server"
  default     = "1GiB"
}

variable "size" {
  type        = string
  description = "Size of each etcd member's volume"
  default     = "4GiB"
}

variable "pool" {
  type        = string
  description = "Storage pool of etcd, of the node pools' disks, and of the storage class berth. Empty: the default pool, and local for several etcd members"
  default     = ""
}

variable "pod_cidr" {
  type        = string
  description = "Addresses of pods. Each worker gets a /24"
  default     = "10.244.0.0/16"
  validation {
    condition     = can(regex("^([0-9]{1,3}\\.){3}0/(1[0-9]|2[0-3])$", var.pod_cidr))
    error_message = "use an IPv4 network from /10 to /23"
  }
}

variable "service_cidr" {
  type        = string
  description = "Addresses of services"
  default     = "10.96.0.0/16"
  validation {
    condition     = can(regex("^([0-9]{1,3}\\.){3}0/(1[2-9]|2[0-4])$", var.service_cidr))
    error_message = "use an IPv4 network from /12 to /24"
  }
}

variable "credentials" {
  type        = string
  description = "Variable with the items address, token and ca, with which the cluster creates workers, load balancers and volumes in its project"
  default     = ""
  validation {
    condition     = can(regex("^[A-Za-z0-9._/-]{0,128}$", var.credentials))
    error_message = "use the path of a variable"
  }
  validation {
    condition     = var.credentials == "" || var.driver != ""
    error_message = "add the program berth-kubernetes with -upload driver=PATH"
  }
  validation {
    condition     = var.credentials == "" || !(var.workers > 0 || var.address_pool != "" || var.network == "host")
    error_message = "node pools need a tenant network, but workers, address_pool or network selects the nodes' network"
  }
}

variable "driver" {
  type        = string
  description = "The program berth-kubernetes. Set it with -upload driver=PATH"
  default     = ""
}

variable "node_pools" {
  type = map(object({
    count        = number
    image        = optional(string, "debian-12")
    size         = optional(string, "medium")
    disk_gib     = optional(number, 20)
    labels       = optional(map(string), {})
    taints       = optional(list(string), [])
    host_pool    = optional(string, "")
    max_per_host = optional(number, 0)
  }))
  description = "Workers on the tenant network, such as { general = { count = 3 } }"
  default     = {}
  validation {
    condition     = length(var.node_pools) == 0 || var.credentials != ""
    error_message = "set credentials; see berth pack show -readme kubernetes"
  }
  validation {
    condition     = length([for name, p in var.node_pools : name if !can(regex("^[a-z]([a-z0-9-]{0,13}[a-z0-9])?$", name))]) == 0
    error_message = "name a pool with at most 15 lower-case letters, digits and hyphens"
  }
  validation {
    condition = length([
      for p in var.node_pools : p
      if !can(regex("^(1?[0-9]{1,2}|2[0-4][0-9]|250) [1-9][0-9]{0,5} [0-9]{1,3}$", "${p.count} ${p.disk_gib} ${p.max_per_host}"))
    ]) == 0
    error_message = "use whole numbers: from 0 to 250 for count, from 1 for disk_gib, and from 0 for max_per_host"
  }
  validation {
    condition     = length([for p in var.node_pools : p if !can(regex("^[A-Za-z0-9._/:@-]+ [a-z0-9._-]+ [A-Za-z0-9._-]*$", "${p.image} ${p.size} ${p.host_pool}"))]) == 0
    error_message = "use the names of a cluster image, a VM size and one of Berth's node pools"
  }
  validation {
    condition = length(flatten([for p in var.node_pools : [
      for key, value in p.labels : key
      if !can(regex("^([a-z0-9][a-z0-9.-]*/)?[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?=([A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?)?$", "${key}=${value}")) ||
      can(regex("(^|\\.)(kubernetes\\.io|k8s\\.io|berth\\.local)/", key))
    ]])) == 0
    error_message = "use valid labels outside the domains kubernetes.io, k8s.io and berth.local"
  }
  validation {
    condition = length(flatten([for p in var.node_pools : [
      for taint in p.taints : taint if !can(regex("^[A-Za-z0-9][A-Za-z0-9./_-]*(=[A-Za-z0-9._-]{0,63})?:(NoSchedule|PreferNoSchedule|NoExecute)$", taint))
    ]])) == 0
    error_message = "write a taint as KEY=VALUE:EFFECT, such as dedicated=gpu:NoSchedule"
  }
}

variable "workers" {
  type        = number
  description = "Number of VMs that run pods on the nodes' network. On a tenant network, use node_pools"
  default     = 0
  validation {
    condition     = !(var.workers > 0 || var.address_pool != "") || contains(["", "host"], var.network)
    error_message = "workers and address_pool need the nodes' network; use node_pools and public"
  }
  validation {
    condition     = var.workers >= 0 && var.workers <= 250 && floor(var.workers) == var.workers
    error_message = "use a whole number from 0 to 250"
  }
  validation {
    condition     = var.workers == 0 || var.replicas == 1 || var.worker_bridge != ""
    error_message = "set worker_bridge: several API servers cannot reach VMs on one agent's bridge"
  }
  validation {
    condition     = var.workers == 0 || var.worker_bridge == "" || var.endpoint != ""
    error_message = "set endpoint: VMs on worker_bridge cannot resolve Berth's names"
  }
}

variable "worker_bridge" {
  type        = string
  description = "Bridge of the nodes, with a DHCP server, for the VMs. Default: the agent's bridge, which keeps the cluster on one node"
  default     = ""
  validation {
    condition     = can(regex("^[A-Za-z0-9._-]{0,15}$", var.worker_bridge))
    error_message = "use the name of a network interface"
  }
}

variable "worker_image" {
  type        = string
  description = "Disk image of the VMs: Debian 12 with cloud-init. Default: Debian's cloud image"
  default     = ""
}

variable "worker_cpu" {
  type        = string
  description = "CPU of each VM"
  default     = "2"
}

variable "worker_memory" {
  type        = string
  description = "Memory of each VM"
  default     = "4GiB"
}

variable "worker_accel" {
  type        = string
  description = "Accelerator of the VMs. Without KVM, use tcg: it has a larger code cache than auto"
  default     = "auto"
  options     = ["auto", "kvm", "tcg"]
}

variable "worker_disk" {
  type        = string
  description = "Disk size of each VM"
  default     = "20GiB"
}

variable "pause_image" {
  type        = string
  description = "Image that holds a pod's namespaces"
  default     = "registry.k8s.io/pause:3.10"
  validation {
    condition     = can(regex("^[a-z0-9][A-Za-z0-9._/:@-]*$", var.pause_image))
    error_message = "use an image reference"
  }
}

variable "dns_image" {
  type        = string
  description = "Image of CoreDNS"
  default     = "registry.k8s.io/coredns/coredns:v1.12.1"
  validation {
    condition     = can(regex("^[a-z0-9][A-Za-z0-9._/:@-]*$", var.dns_image))
    error_message = "use an image reference"
  }
}
