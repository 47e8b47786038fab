import { Link } from "wouter";
import type { Api } from "../../api/types";
import { Badge, Card, Facts } from "../../components/layout";
import { Warnings } from "../../components/Load";
import { Table } from "../../components/Table";
import { allocName, mib, num, shortId, sum } from "../../format";
import { allocUrl } from "../../routes";

export const overcommittedOn = (usage?: Api<"NodeUsage">) =>
  sum(usage?.allocs.flatMap((a) => a.assignment?.tasks ?? []) ?? [], (task) => task.overcommitted_mib);

const unlessZero = (amount: string | number) => num(amount) > 0 && mib(amount);

/** Overcommit shows the measured memory of a node that runs overcommitted VMs. */
export function Overcommit({ usage }: { usage: Api<"NodeUsage"> }) {
  const [total, m] = [overcommittedOn(usage), usage.memory];
  if (total === 0 && !m) return null;
  const warnings = [
    num(m?.shortage_mib) > 0 &&
      `The node is short of ${mib(m?.shortage_mib)}. Tasks waited for memory ${m?.stall_percent}% of the last 10 s.`,
    m?.merge_obstacle && `Memory is not merged: ${m.merge_obstacle}`,
  ];
  const nameOf = (id: string) => {
    const alloc = usage.allocs.find((a) => a.id === id);
    return alloc ? `${alloc.namespace}/${allocName(alloc)}` : shortId(id);
  };
  return (
    <Card title="Overcommitted memory">
      <Warnings warnings={warnings.filter((w): w is string => Boolean(w))} />
      <Facts
        facts={{
          Overcommitted: mib(total),
          Available: m ? mib(m.available_mib) : "unknown",
          "To spare": m && mib(m.spare_mib),
          "In balloons": m && unlessZero(sum(m.vms, (vm) => vm.balloon_mib)),
          "Saved by merging": m && unlessZero(m.merged_mib),
        }}
      />
      {m && m.vms.length > 0 && (
        <Table
          rows={m.vms}
          id={(vm) => `${vm.alloc_id}/${vm.task}`}
          empty=""
          columns={{
            VM: (vm) => <Link href={allocUrl(vm.alloc_id)}>{nameOf(vm.alloc_id)}</Link>,
            "In use": (vm) => mib(vm.used_mib),
            Balloon: (vm) => (vm.no_balloon_driver ? "no driver in the guest" : mib(vm.balloon_mib)),
            Notes: (vm) => (
              <div className="row tight">
                {vm.paused && <Badge status="paused" />}
                {vm.mergeable && "merged within its project"}
              </div>
            ),
          }}
        />
      )}
    </Card>
  );
}
