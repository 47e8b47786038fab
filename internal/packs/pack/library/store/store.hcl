locals {
  store_state = "var \"${pack.name}/pack-state\""
  store_templates = {
    "store.sh" = { data = file("files/berth/store.sh"), perms = "0644", change_mode = "none" }
    "state"    = { data = "{{ with ${local.store_state} }}{{ .phase }}:{{ .restore }}:{{ .members }}:{{ .import }}{{ end }}\n", perms = "0644", change_mode = "none" }
  }
}
