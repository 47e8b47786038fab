# Limits the run time of batch jobs, and what one user may run at once. The stricter of pool and project applies.
#
#   berth project create lab
#   berth apply -f examples/operate/batch-limits.hcl
#   berth queue
#
node_pool "default" {
  default_run_time = "4h"
  max_run_time     = "48h"
  max_user_gpus    = 16
}

limits "lab" {
  max_run_time  = "24h"
  max_user_jobs = 2
}
