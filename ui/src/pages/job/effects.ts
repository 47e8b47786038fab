// What a change of a job stops or recycles, according to the server's plan.
import { result } from "../../api/client";
import type { Api } from "../../api/types";
import { upgraded } from "../../api/upgrade";
import { Caution } from "../../components/Action";
import { allocName, plural } from "../../format";

type Plan = Api<"PlanJobResponse">;

/** totalsOf counts a group's changes. Without totals, there is no rollout and the first step is everything. */
export const totalsOf = (g: Api<"GroupOutcome">) =>
  g.totals ?? { added: g.wanted, replaced: 0, updated: g.updated, removed: g.stopped };

/** effectsOf describes the parts of a plan that need a confirmation. */
export function effectsOf(plan: Plan): string[] {
  const preempted = plan.groups.flatMap((g) => g.preemptions).map(allocName);
  const instances = (verb: string, count: number, group: string) =>
    count > 0 ? [`This ${verb} ${plural(count, "instance")} of group ${group}.`] : [];
  return [
    ...plan.replaced_disks.map((loss) => `This replaces disks that hold data. In ${loss}.`),
    ...plan.groups.flatMap((g) => [
      ...instances("stops", totalsOf(g).removed, g.group),
      ...instances("replaces", totalsOf(g).replaced, g.group),
    ]),
    ...(preempted.length > 0 ? [`This preempts ${preempted.join(", ")}.`] : []),
    ...plan.warnings,
  ];
}

const noPlan =
  "The plan is not available until all servers are upgraded. This may stop or replace instances, and move their disks to the recycle bin.";

/** confirmPlan makes a change once the user has accepted every effect of its dry run. */
export async function confirmPlan(
  dryRun: () => Promise<{ data?: { plan?: Plan } }>,
  accepted: string[],
  change: (plan?: Plan) => Promise<unknown>,
) {
  const plan = (await upgraded()) ? (await result(dryRun())).plan! : undefined;
  const effects = plan ? effectsOf(plan) : [noPlan];
  return effects.every((effect) => accepted.includes(effect)) ? change(plan) : new Caution(effects);
}
