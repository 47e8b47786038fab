pack "kubernetes" {
  version     = "1.2.0"
  description = "A Kubernetes cluster with a hosted control plane, node pools, load balancers and volumes"
  category    = "Platforms"
  immutable   = ["etcd_members", "pool", "port", "pod_cidr", "service_cidr"]
  include     = ["network", "store", "backups", "tls"]

  image {
    packages = ["etcd-server", "etcd-client", "socat", "curl"]
    overlay  = var.driver
  }
  network {
    name  = var.network == "" && local.needs_host ? "host" : var.network
    allow = var.public && length(var.allow_from) > 0 ? concat(var.allow_from, ["load_balancer:${pack.name}"]) : var.allow_from
    ports = [local.port, pack.ports.metrics]
  }
  store {
    volume         = "etcd"
    restore_from   = var.restore_from
    restore_backup = var.restore_backup
  }

  port "api" { prefer = 6443 }
  port "balancer" { prefer = 8443 }
  port "etcd" { prefer = 12390 }
  port "peer" { prefer = 12391 }
  port "metrics" { prefer = 12392 }

  secret "ca-key" { description = "Secret from which the cluster's CA key is derived" }
  secret "etcd-key" { description = "Secret from which etcd's CA key is derived" }
  secret "token-key" { description = "Secret from which the signing key of service account tokens is derived" }
  secret "encryption-key" { description = "Secret from which the key that encrypts Secrets in etcd is derived" }
  secret "join-token" {
    description = "Secret of the bootstrap token with which the VMs join"
    generate    = "hex"
    length      = 16
    pattern     = "[a-z0-9]{16}"
  }

  action "kubeconfig" {
    description = "Print a kubeconfig with a new administrator's certificate"
    job         = pack.name
    task        = "apiserver"
    command     = ["/bin/sh", "/local/action.sh", "kubeconfig"]
    parameter "user" {
      description = "Name of the user"
      default     = "admin"
      pattern     = "[A-Za-z0-9@._-]{1,64}"
    }
    parameter "days" {
      description = "Lifetime of the certificate"
      default     = "90"
      pattern     = "[1-9][0-9]{0,3}"
    }
    parameter "server" {
      description = "HOST or HOST:PORT of the API server. Default: the endpoint, or else a replica's address"
      default     = ""
      pattern     = "([A-Za-z0-9.-]+(:[0-9]{1,5})?)?"
    }
  }
  action "ca" {
    description = "Print the cluster's CA certificate"
    job         = pack.name
    task        = "apiserver"
    command     = ["cat", "/secrets/ca.crt"]
  }
  action "join-script" {
    description = "Print a script that makes a Debian machine a worker"
    job         = pack.name
    task        = "apiserver"
    command     = ["/bin/sh", "/local/action.sh", "join-script"]
    parameter "hours" {
      description = "Lifetime of the script's token"
      default     = "2"
      pattern     = "[1-9][0-9]{0,2}"
    }
  }
  action "prepare" {
    description = "Check the new version, and drain surplus workers (runs before each upgrade)"
    job         = pack.name
    task        = "apiserver"
    command     = ["/bin/sh", "/local/action.sh", "prepare", "${var.workers}", var.kubernetes_version, local.release]
    on          = ["before-upgrade"]
  }
  action "prune" {
    description = "Delete the nodes of removed workers (runs after each upgrade)"
    job         = pack.name
    task        = "apiserver"
    command     = ["/bin/sh", "/local/action.sh", "prune", "${var.workers}"]
    on          = ["after-upgrade"]
  }

  dynamic "action" {
    when = local.cloud
    content {
      name        = "wait"
      description = "Wait until the workers match node_pools (runs after each installation and upgrade)"
      job         = "${pack.name}-cloud"
      command     = ["/bin/sh", "/local/cloud.sh", "wait"]
      timeout     = "12h"
      on          = ["after-install", "after-upgrade"]
    }
  }
  dynamic "action" {
    when = local.cloud
    content {
      name        = "replace"
      description = "Replace a worker of a node pool with a new VM, and drain it first"
      job         = "${pack.name}-cloud"
      command     = ["/bin/sh", "/local/cloud.sh", "replace"]
      parameter "node" {
        description = "Name of the node"
        pattern     = "[a-z0-9-]{1,40}"
      }
    }
  }
  dynamic "action" {
    when = local.cloud
    content {
      name        = "release"
      description = "Delete the node pools' VMs and the services' load balancers (runs before the uninstallation)"
      job         = "${pack.name}-cloud"
      command     = ["/bin/sh", "/local/cloud.sh", "release"]
      confirm     = "All pods of the node pools stop, and services lose their addresses. The action wait creates both again."
      on          = ["before-uninstall"]
    }
  }

  notes = <<-END
    Get access with: berth pack run -n ${pack.namespace} ${pack.name} kubeconfig${var.public ? " server=ADDRESS" : ""} > ${pack.name}.kubeconfig
    ${var.public ? "Show that address with: berth get load_balancer -n ${pack.namespace} ${pack.name}" : "The manual explains workers and outside access: berth pack show -readme kubernetes"}
  END
}

locals {
  port         = var.port != 0 ? var.port : pack.ports.api
  domain       = "${pack.namespace}.berth"
  release      = "${var.release_url}/v${var.kubernetes_version}/bin/linux/${var.arch}"
  etcd_members = [for i in range(var.etcd_members) : "m${i}.${pack.name}-etcd-members.${local.domain}"]
  # The service network's address, without its last byte.
  service_prefix = regex("^(.*)\\.0/", var.service_cidr)[0]
  # A load balancer may share a node with an API server, which has its port on all addresses.
  endpoint_port = var.endpoint_port != 0 ? var.endpoint_port : var.address_pool != "" ? pack.ports.balancer : local.port
  cloud         = var.credentials != ""
  needs_host    = var.workers > 0 || var.address_pool != ""
  # A project's limits allow a memory_max of twice the reservation, so tasks reserve more on a tenant network.
  bursts = pack.network == "host"
  # The agent's bridge is private to a node, so the API server must share that node with the VMs.
  one_node = var.worker_bridge == "" && var.replicas == 1

  # The start of a worker's script. Validation restricts the characters of these values.
  worker_settings = <<-END
    #!/bin/sh
    SERVER='https://${var.endpoint != "" ? var.endpoint : "${pack.name}.${local.domain}"}:${local.endpoint_port}'
    VERSION='${var.kubernetes_version}'
    RELEASE='${local.release}'
    KUBELET_SHA256='${lookup(var.checksums, "kubelet", "")}'
    PROXY_SHA256='${lookup(var.checksums, "kube-proxy", "")}'
    POD_CIDR='${var.pod_cidr}'
    DNS='${local.service_prefix}.10'
    PAUSE_IMAGE='${var.pause_image}'
  END
}
