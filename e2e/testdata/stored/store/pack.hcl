pack "store" {
  version     = "1"
  description = "A test"
  secret "password" {}
}
