# A VM with a data disk and a saved key.
#
#   berth agent -dev
#   berth image download debian-13
#   berth apply -f examples/apply/vm.hcl -var ssh_key="$(cat ~/.ssh/id_ed25519.pub)"
#   berth get vm

variable "image" { default = "debian-13" }
variable "ssh_key" { type = string }

ssh_key "me" {
  public_key = var.ssh_key
}

vm "db" {
  image    = var.image
  size     = "small"
  ssh_keys = ["me"]

  disk "data" { size = "2GiB" }
}
