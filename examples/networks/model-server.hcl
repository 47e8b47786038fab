# A simulated model server that scales on its open streams. Each response streams for 30 s. The nodes need haproxy and python3.
#
#   berth apply -f examples/networks/model-server.hcl        # prints the URL
#   curl -sNZ --parallel-immediate 'URL/?[1-12]' &
#   berth job scale -status model                            # 3 instances, and 1 again after 5 minutes
load_balancer "model" {
  listener "http" {
    port = 8080
    route { service = "model" }
  }
}

job "model" {
  group "server" {
    scaling {
      min = 1
      max = 5
      target "concurrency" { per_instance = 4 }
    }

    network {
      port "http" {}
    }

    service "model" { port = "http" } # ready when the port accepts

    task "server" {
      driver = "exec"
      config {
        command = "/usr/bin/python3"
        args    = ["/local/server.py"]
      }
      template {
        destination = "server.py"
        data        = <<-EOT
          import os, time
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

          class Handler(BaseHTTPRequestHandler):
              def do_GET(self):
                  self.send_response(200)
                  self.send_header("Content-Type", "text/event-stream")
                  self.end_headers()
                  for token in range(30):
                      self.wfile.write(f"data: token {token}\n\n".encode())
                      time.sleep(1)
                  self.wfile.write(b"data: [DONE]\n\n")

          time.sleep(5)  # loading the weights
          ThreadingHTTPServer.request_queue_size = 128
          ThreadingHTTPServer(("", int(os.environ["BERTH_PORT_HTTP"])), Handler).serve_forever()
        EOT
      }
      resources {
        cpu    = "50m"
        memory = "64MiB"
      }
    }
  }
}
