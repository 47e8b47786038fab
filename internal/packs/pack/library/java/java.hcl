locals {
  java_templates = { for name in ["action.sh", "ActionServer.java"] : name => { data = file("files/berth/${name}"), perms = "0644", change_mode = "none" } }
}
