# Rebalances the default pool by live migration. Apply it with: berth apply -f rebalance.hcl
# Follow it with: berth operator rebalance -status
rebalance_policy "default" {
  goals = ["load", "waiting"]
  pool  = "default"

  # Relieve nodes above 85% CPU, and fill destinations to at most 65%.
  cpu_percent    = 85
  margin_percent = 20

  max_moves = 50
  period    = "12h"
  cooldown  = "30m"

  dry_run = true # remove this line once the proposed moves look right
}
