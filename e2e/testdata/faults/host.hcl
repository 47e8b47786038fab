job "host" {
  group "machine" {
    constraint {
      attribute = "node.name"
      value     = "m2"
    }
    task "os" {
      driver = "metal"
      config { image = "host" }
    }
  }
}
