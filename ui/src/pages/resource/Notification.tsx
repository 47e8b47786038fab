import { useState } from "react";
import { api } from "../../api/client";
import type { Api } from "../../api/types";
import { Action } from "../../components/Action";
import { Card, Facts } from "../../components/layout";
import { time } from "../../format";

/** Notification shows where a notification sends its messages, and tests the destination. */
export function Notification({ resource: { namespace, name, spec, status, columns } }: { resource: Api<"Resource"> }) {
  const [accepted, setAccepted] = useState(false);
  const { type, scope } = (spec ?? {}) as { type?: string; scope?: string };
  const { sent_time } = (status?.details ?? {}) as { sent_time?: string };
  const test = async () => {
    setAccepted(false);
    await api.POST("/v1/notifications/{name}/test", { params: { path: { name } }, body: { namespace } });
    setAccepted(true);
  };
  return (
    <Card
      title="Delivery"
      actions={<Action label="Send test" need={scope ? ["cluster-write"] : ["submit", namespace]} run={test} />}
    >
      <Facts
        facts={{
          Type: type,
          Covers: scope ? "The cluster and all namespaces" : `Namespace ${namespace}`,
          Destination: columns[2],
          "Last sent": time(sent_time),
        }}
      />
      {accepted && (
        <p className="notice good" role="status">
          The destination has accepted a test message.
        </p>
      )}
    </Card>
  );
}
