# A bucket, and a job that stores an object in it and reads it back. It needs `berth storage enable`,
# and curl on the nodes.
#
#   berth apply -f examples/storage/bucket.hcl
#   berth job logs greet
variable "quota" { default = "1GiB" }

bucket "photos" {
  quota = var.quota
}

job "greet" {
  type = "batch"
  group "g" {
    task "curl" {
      driver = "exec"
      template {
        destination = "${BERTH_SECRETS_DIR}/curl"
        data        = <<-END
          {{ with var "buckets/photos" -}}
          url = "{{ .endpoint }}/{{ .bucket }}/greeting"
          user = "{{ .access_key }}:{{ .secret_key }}"
          {{ end -}}
          aws-sigv4 = "aws:amz:us-east-1:s3"
          header = "x-amz-content-sha256: UNSIGNED-PAYLOAD"
        END
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "curl -fsSK /secrets/curl -X PUT -d 'hello from a bucket' && curl -fsSK /secrets/curl"]
      }
    }
  }
}
