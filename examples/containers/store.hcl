# A container from the cluster's own image store, for a site without a registry.
#
#   docker save shop:1 | berth image import shop:1 -      # or: docker push SERVER:7460/default/shop:1
#   berth job run examples/containers/store.hcl
#   berth image list
variable "tag" { default = "1" }

job "shop" {
  group "web" {
    count = 2

    task "app" {
      driver = "container"

      # The tag is pinned to its digest at submission.
      config { image = "images.berth/default/shop:${var.tag}" }

      resources {
        cpu    = "50m"
        memory = "64MiB"
      }
    }
  }
}
