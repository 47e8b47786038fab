# Templates that read the node, a service and a variable. When an input changes, the agent
# renders the file again and notifies the task.
#
#   berth job run examples/template.hcl
#   berth alloc logs ALLOC            (of the group "reader")
#   berth var put greeting name=Ada   (the reader reloads its file)
#
job "template" {
  group "web" {
    count = 2

    network {
      port "http" {}
    }

    service "template-web" {
      port = "http"
      tags = ["blue"]
    }

    task "web" {
      driver = "exec"

      # An artifact without a checksum causes a warning, because its content is not verified.
      #
      #   artifact {
      #     source   = "https://example.com/site-1.2.tar.gz"
      #     checksum = "sha256:..."
      #   }

      config {
        command = "/bin/sh"
        args    = ["-c", "while :; do sleep 1; done"]
      }
    }
  }

  group "reader" {
    task "reader" {
      driver = "exec"

      # The task waits for a ready instance. The file is updated when the instances change.
      template {
        destination   = "backends.conf"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        splay         = "1s"
        data          = <<-TEMPLATE
          # for {{ .alloc.name }} on {{ .node.name }}
          {{ range service "template-web" "blue" -}}
          server {{ .address }}:{{ .port }}
          {{ end -}}
        TEMPLATE
      }

      # An optional variable. The rendered lines become environment variables, which change only
      # on a restart.
      template {
        destination = "${BERTH_SECRETS_DIR}/env"
        env         = true
        splay       = "1s"
        data        = <<-TEMPLATE
          GREETING="Hello, {{ default "world" (index (tryVar "greeting") "name") }}"
        TEMPLATE
      }

      config {
        command = "/bin/sh"
        args = ["-c", <<-SCRIPT
          trap 'echo again; cat backends.conf' HUP
          echo "$GREETING"
          cat backends.conf
          while :; do sleep 0.1; done
        SCRIPT
        ]
      }
    }
  }
}
