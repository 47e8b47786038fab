# Every block and field of a job spec. Commented-out lines show defaults or example values.
# The reference is docs/reference/job-spec.md.
#
# Check it with: berth job validate FILE    Run it with: berth job run -var greeting=hello FILE

# Set variables with -var NAME=VALUE, -var-file FILE, or BERTH_VAR_NAME in the environment.
variable "greeting" {
  type        = string
  default     = "hello"
  description = "the text that the service prints"

  validation {
    condition     = length(var.greeting) > 0
    error_message = "the greeting cannot be empty"
  }
}

# Locals name values for reuse. They can use functions and other locals.
locals {
  page = "<p>${upper(var.greeting)} from ${node.name}</p>" # ${node...} is resolved on the node
}

job "example" {
  # namespace = "default"
  # node_pool = "default"     # "all": every pool
  type     = "service" # service | batch | system | sysbatch
  priority = 50        # 1 to 100; higher priorities are placed first
  arch     = ["amd64", "arm64"]
  # protected   = true        # the job cannot be stopped until this is removed
  # pin_images  = true        # resolve the tags of container images to digests at submission
  # run_as_submitter = true   # use the submitter's Unix IDs and the node pool's shared directories
  # gang        = true        # all instances of all groups are placed, or none
  # strategy    = "binpack"   # or "spread"; default: the cluster's setting
  # preempt     = true        # may preempt allocations of lower priority
  # reservation = "training"  # run on the nodes of this reservation
  # scheduler   = "mine"      # name of an external scheduler

  # max_run_time = "2h"       # time limit for each allocation of a batch job
  # result_group = "launcher" # the group that decides the result of a batch job

  # Make a batch job with one task an interactive session, as berth shell does.
  # session {
  #   idle_timeout = "2h"
  #   ephemeral    = false # true: stop when no client has been attached for 30s
  # }

  # Start a batch job after another has finished.
  # depends_on "prepare" {
  #   condition = "success" # success | failure | completion
  # }

  # The default update strategy of the groups. Each version then gets a deployment:
  # berth deployment list.
  update {
    max_parallel      = "25%"    # instances replaced at a time; or a number
    stagger           = "0s"     # delay between batches
    min_healthy_time  = "10s"    # time that an instance must stay healthy
    healthy_deadline  = "5m"     # an instance that takes longer is unhealthy
    progress_deadline = "10m"    # the rollout fails after this long without progress
    health            = "checks" # checks | tasks | manual
    canary            = "1"      # extra instances to try first; "100%" is blue-green
    promote           = "manual" # with berth deployment promote; or "healthy"
    promote_after     = "0s"     # with "healthy": time that canaries must stay healthy
    auto_revert       = true     # on failure, revert to the last successful version
    order             = ["web"]  # replace last the instances that are ready in these services

    # Give the canaries a share of the load balancers' requests, and revert if they are worse.
    traffic {
      steps              = [5, 25, 50] # percentages of the requests
      interval           = "1m"        # minimum duration of a step
      min_requests       = 50          # that each side must have served in a step
      max_error_increase = 1           # percentage points above the stable error rate
      max_latency_ratio  = 1.5         # factor above the stable mean latency
    }
  }

  # Run on a schedule. Each run is a child job.
  # schedule {
  #   cron      = ["0 3 * * *", "@every 90s"] # with six fields, the first is seconds
  #   time_zone = "Europe/Berlin"
  #   overlap   = "skip"  # allow | skip | replace, if the previous run is still active
  #   catch_up  = "one"   # none | one | all of the runs missed while no server was up
  #   keep      = 10      # finished runs to keep
  #   paused    = false
  # }

  # Or run on demand, with berth job dispatch.
  # parameters {
  #   payload  = "optional" # | required | forbidden
  #   required = ["input"]  # meta keys
  #   optional = ["speed"]
  #   keep     = 100
  # }

  # Architecture weights: three quarters on x86, the rest on ARM.
  arch_weight "amd64" { weight = 3 }
  arch_weight "arm64" { weight = 1 }

  # Node taints that the job tolerates. Groups can add more.
  toleration {
    key      = "dedicated"
    operator = "=" # or "exists"
    value    = "web"
  }

  # Metadata, passed to tasks as BERTH_META_<KEY>. Groups and tasks can override it.
  meta {
    owner = "team-web"
  }

  # Node requirements. Operators: = != > >= < <= matches contains any_of is_set not_set
  # version distinct_hosts distinct_property. With among = "name", the last two count the
  # instances of all jobs in that placement group.
  constraint {
    attribute = "kernel.name"
    operator  = "="
    value     = "linux"
  }

  # Node preferences. A negative weight avoids matching nodes.
  affinity {
    attribute = "node.class"
    # operator = "="
    value  = "fast"
    weight = 50
  }

  # Spread the instances over the values of an attribute. Targets are optional.
  spread {
    attribute = "node.rack"
    weight    = 50
    target "r1" { percent = 60 }
    target "r2" { percent = 40 }
  }

  # The tasks of a group run together on one node.
  group "web" {
    count = 2     # not for system and sysbatch jobs
    gang  = false # all instances are placed, or none

    # gang_restart = true       # restart a service gang as a whole, like a batch gang
    # gang_preset  = "torchrun" # or "openmpi": variables for a gang's launcher
    # locality {                # keep a gang close together in the network
    #   level       = "switch"  # or "nvlink", "spine", "zone"
    #   max_domains = 2
    #   segment     = 4         # consecutive ranks that share a domain
    #   wait        = "30m"     # then run anywhere
    # }
    # max_parallel = 10         # instances of a batch group that run at a time
    # best_effort = true        # a batch group runs on capacity that other work does not use

    # A sidecar applies mutual TLS to the group's services, and to its calls of upstreams. A service can
    # then set protocol = "http", "http2" or "tcp".
    # mesh {
    #   upstream "db" {
    #     namespace = "data"
    #     protocol  = "tcp"
    #   }
    #   open_ports      = ["metrics"] # stay outside the mesh
    #   cpu             = "100m"
    #   memory          = "128MiB"
    #   certificate_ttl = "24h"
    #   max_header_size = "64KiB"
    #   max_headers     = 200
    # }

    # Warn the tasks before preemption, a drain deadline or max_run_time.
    # checkpoint {
    #   signal = "SIGUSR1"
    #   grace  = "1m"
    # }

    # Back up the disks of the group's VMs.
    # backup {
    #   target   = "default"
    #   schedule = "0 2 * * *"
    #   keep     = 7
    #   hourly   = 0 # also keep the first backup of this many hours
    #   daily    = 0
    #   weekly   = 4
    # }

    disk = "300MiB" # for the group's directory and its containers' writable layers

    # enforce_disk   = true # even if the node has free space
    # enforce_egress = true # as for a tenant
    # user_namespace = true # root in the group's containers is not root on the node

    whole_node = false # nothing else runs on its nodes

    # For a group with a VM: when it is stopped without berth alloc poweroff.
    # power {
    #   initial           = "stopped" # running | stopped
    #   on_guest_shutdown = "stop"    # restart | stop
    # }

    # Disruption budget for preemption, drains and rebalancing.
    disruption {
      max_unavailable = "50%" # or a number
    }

    # Limits of the count. With a target or a schedule, the autoscaler sets the count.
    scaling {
      min = 1
      max = 10

      stabilization = "5m"  # the count drops only to the largest one needed in this time
      warmup        = "30s" # a new instance's use does not raise the count
      idle_after    = "5m"  # while min is 0: time without requests until standby
      stop_after    = "1h"  # further time until the standby instances stop
      drain_timeout = "5m"  # time that a stopping instance has to finish its requests

      target "cpu" { percent = 70 }           # of the request; also "memory" and "gpu"
      target "requests" { per_instance = 50 } # per second, through load balancers
      # target "prometheus" {
      #   query        = "sum(queue_length)"
      #   per_instance = 100
      #   source       = "default" # a metrics_source resource
      # }

      schedule "night" {
        cron      = "0 22 * * *"
        duration  = "8h"
        time_zone = "Europe/Berlin"
        min       = 0
        max       = 4
      }
    }

    # Stateful groups have at most one instance per index.
    # ephemeral = true # discard VM disks with each allocation; excludes sticky_disk
    # stateful {
    #   order       = "ordered" # or "parallel"
    #   sticky_disk = true      # alloc/data follows the index
    #   recycle     = "72h"     # retention after the job is stopped or purged
    # }

    # Delay between leaving discovery and stopping the tasks.
    shutdown_delay = "2s"

    # A service, available as web.default.berth in DNS and to templates.
    service "web" {
      # address_mode = "node" # | alloc
      port = "http"
      tags = ["frontend"]
      # canary_tags = ["canary"]
      meta {
        team = "web"
      }
      check "http" {
        type     = "http" # http | tcp | grpc | script; default: the label
        path     = "/healthz"
        on       = "readiness" # traffic and rollouts | liveness: restarts | both
        interval = "10s"
        timeout  = "3s"
        # port              = "admin"
        # start_period      = "0s"   # initial period in which failures are ignored
        # success_threshold = 1      # consecutive
        # failure_threshold = 3
        # method            = "GET"
        # body              = "..."
        # expect_status     = "200-399"
        # tls               = true   # also for grpc
        # tls_skip_verify   = true
        # grpc_service      = "shop.Cart"
        # command           = ["/bin/check", "-v"] # script: inside a task
        # task              = "server"
        # headers {
        #   Accept = "text/plain"
        # }
      }
    }

    # Alignment of cores, memory and devices to the node's NUMA cells.
    topology {
      policy = "none" # none | best-effort | restricted | single
      align  = ["cpu", "memory"]
      # cells = 2              # divide evenly over exactly two cells
    }

    # Restart a task on its node.
    restart {
      attempts  = 3
      interval  = "10m"
      delay     = "1s" # doubles each time
      max_delay = "1m"
      mode      = "fail" # when attempts run out: fail | delay until the next interval
      # on = "failure" # let the group finish: no restart after a successful exit
    }

    # Wait until another group of the job has started, or has completed.
    # wait_for "migrate" { condition = "completed" }

    # Replace a failed allocation, preferably on another node.
    reschedule {
      # attempts = 3           # or unlimited, the default for services
      unlimited = true
      interval  = "24h"
      delay     = "5s"
      max_delay = "1h"
      backoff   = "exponential" # constant | exponential | fibonacci

      # fatal_exit_codes     = [2]  # never replaced
      # retryable_exit_codes = [75] # replaced without using an attempt
    }

    # Behaviour when the node is disconnected.
    on_disconnect {
      lost_after = "0s" # default: wait out a 60 s outage
      stop_after = "0s" # the agent stops the group after this long; 0: never
      replace    = true
      reconcile  = "keep_new" # keep_new | keep_old | best
    }

    network {
      mode = "host" # | bridge | none | tenant | cni/NAME
      port "http" {}
      # port "admin" { static = 9000 }
      # to = 8080              # in a port block: the port inside the group's network
      # protocol = "udp"       # in a port block; default: TCP and UDP
      # host_address = "127.0.0.1" # in a port block; default: all addresses
      # count = 10             # in a port block: a range of consecutive ports
      # hostname     = "web-${BERTH_ALLOC_INDEX}"
      # extra_hosts  = { "db.internal" = "192.0.2.7" }
      # ingress_mbit = 100
      # egress_mbit  = 100
      # dns {
      #   servers  = ["192.0.2.53"]
      #   searches = ["example.com"]
      #   options  = ["ndots:2"]
      # }
      # attach "shop" {                      # a tenant network; selects mode "tenant"
      #   address           = "10.20.0.15"   # for one instance
      #   addresses         = ["10.20.0.15"] # instead: one per instance
      #   mac               = "52:54:00:12:34:56"
      #   security_groups   = ["web"]
      #   allowed_addresses = ["10.20.0.100"]
      #   egress_mbit       = 100
      #   dscp              = 46
      # }
    }

    # volume "index" {
    #   per_instance {                # creates index-0, index-1, ...
    #     pool      = "fast"
    #     size      = "10GiB"
    #     content   = "filesystem"    # or "disk", for a VM
    #     thick     = true
    #     encrypted = true
    #     clone     = "fixtures@v1"   # or image = "debian-12", or restore = "index-0"
    #     iops      = 1000
    #     bandwidth = "100MiB"
    #     follow    = false           # true lets a drain move a local volume
    #     shared    = false           # only a volume of all instances can be shared
    #     snapshot {
    #       schedule = "0 * * * *"
    #       keep     = 24
    #     }
    #     backup {
    #       target   = "offsite"
    #       schedule = "0 2 * * *"
    #     }
    #   }
    # }

    volume "uploads" {
      type   = "host"
      source = "shop-uploads"
      access = "shared"
    }

    task "server" {
      driver = "exec"
      # user        = "nobody"
      # kill_signal = "SIGTERM"
      kill_timeout = "5s"
      # leader         = true # when it exits, the other tasks are stopped
      # shutdown_delay = "1s"
      # payload_file   = "local/payload" # for a dispatched job

      # Run before or after the main tasks.
      # lifecycle {
      #   hook    = "prestart" # | poststart | poststop
      #   sidecar = true       # keep running until the main tasks exit
      #   ordered = true       # wait for the prestart tasks above this one
      # }

      # Downloaded before the task starts.
      # artifact {
      #   source      = "https://example.com/site.tar.gz" # http, https, file, git::...
      #   destination = "local"
      #   mode        = "any" # | file | dir
      #   checksum    = "sha256:..."
      #   max_size    = "1GiB" # after extraction
      #   timeout     = "30m"
      #   headers { Authorization = "Bearer ..." }
      #   options { depth = "1" }
      # }

      # A short-lived JWT that identifies the task, in the file $BERTH_IDENTITY_FILE.
      # identity {
      #   audience = ["vault"]
      #   ttl      = "1h"
      #   x509     = true # also a SPIFFE certificate, in $BERTH_SVID_FILE
      #   scrape   = "namespace" # read Berth's metrics; needs audience = ["berth"]
      # }

      # Rendered before the task starts, and again when its inputs change.
      template {
        data          = "{{ range service \"db\" }}server {{ .Address }}:{{ .Port }}\n{{ end }}"
        destination   = "backends"
        change_mode   = "signal" # restart | signal | script | none
        change_signal = "SIGHUP"
        # source          = "local/backends.tmpl" # instead of data
        # change_script   = ["/bin/reload"]
        # env             = true # KEY=value lines become environment variables
        # perms           = "0644"
        # owner           = "app"
        # splay           = "5s"
        # left_delimiter  = "{{"
        # right_delimiter = "}}"
        # fail_on_missing = true # fail instead of waiting for a missing input
      }

      config {
        command = "/bin/sh"
        args = [
          "-c",
          "echo \"$PAGE\" > index.html; while true; do cat index.html; sleep 60; done",
        ]
      }

      env {
        PAGE = local.page
      }

      volume_mount {
        volume      = "uploads"
        destination = "/srv"
        read_only   = true
        # subpath   = "public"
        # populate  = true # copy the image's files into an empty volume
        # scratch   = "tmp" # instead of volume: a directory that lasts as long as the allocation
      }

      resources {
        cpu    = "200m" # shared; "500m" is half a core, 2 is two
        memory = "128MiB"
        # memory_max = "256MiB"  # usable if the node has free memory
        # cores      = 4         # exclusive, pinned; instead of cpu
        # core_unit  = "core"    # or "thread"
        pids = 4096
        # io_weight  = 100       # 1 to 10000
        # hugepages "2MiB" { count = 64 }
        # device "gpu" {
        #   count   = 1
        #   model   = "NVIDIA H100*"
        #   memory  = "40GiB"
        #   profile = "1g.10gb"
        #   share   = 0.5
        #   link    = "nvlink"
        #   network = "storage"  # for a virtual function
        #   rdma    = true
        #   near    = "gpu"      # place a virtual function close to one of the task's GPUs
        #   within  = "pcie"     # | cell | socket
        #
        #   vfio      = true     # bind to vfio-pci, for DPDK
        #   mac       = "02:00:00:12:34:56"
        #   address   = "10.20.0.15/16"
        #   rate_mbit = 1000
        # }
      }

      logs {
        max_files     = 5
        max_file_size = "10MiB"
      }
    }
  }
}
