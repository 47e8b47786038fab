import type { Api } from "../../api/types";
import { count } from "../../format";

export const watts = (n: number) => (n >= 1000 ? `${count(n / 1000)} kW` : `${count(n)} W`);

/** energyFacts describes what a pool's sleeping hosts save. A saving that no BMC has measured is unknown, not zero. */
export function energyFacts(energy?: Api<"PoolEnergy">) {
  const { saving_watts = 0, saved_watt_hours = 0, measured_hours = 0, unmeasured_hours = 0 } = energy ?? {};
  const hours = (n: number) => `${n < 0.005 ? "less than 0.01" : count(n)} host-hours`;
  const parts = [
    measured_hours > 0 && `${watts(saved_watt_hours)}h in ${hours(measured_hours)}`,
    unmeasured_hours > 0 && `unknown for ${hours(unmeasured_hours)} without measurements`,
  ];
  return {
    "Saving now": saving_watts > 0 && watts(saving_watts),
    "Energy saved": parts.filter(Boolean).join("; ") || "No host has slept yet",
  };
}
