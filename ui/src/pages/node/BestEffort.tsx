import type { Api } from "../../api/types";
import { Badge, Card, Facts, Meter } from "../../components/layout";
import { resources, sum } from "../../format";

/** BestEffort compares the capacity that a node offers to best-effort work with the grants of that work. */
export function BestEffort({ offer, allocs }: { offer?: Api<"BestEffortOffer">; allocs: Api<"Alloc">[] }) {
  const grants = allocs.flatMap((a) => a.assignment?.best_effort ?? []);
  if (!offer && grants.length === 0) return null;
  const meter = ({ key, format }: (typeof resources)[0 | 1]) => {
    const granted = sum(grants, (grant) => grant[key]);
    return (
      <Meter used={granted} total={offer?.[key]} label={`${format(granted)} of ${format(offer?.[key])} offered`} />
    );
  };
  return (
    <Card title="Best-effort work" actions={offer?.throttled && <Badge status="throttled" />}>
      <Facts
        facts={{
          Allocations: grants.length,
          CPU: meter(resources[0]),
          Memory: meter(resources[1]),
          Throttled: offer?.throttled,
          "Limited by resctrl": offer?.resctrl.join(", "),
        }}
      />
    </Card>
  );
}
