import { useLocation } from "wouter";
import { api } from "../../api/client";
import type { Api } from "../../api/types";
import { Action, Choice, Field } from "../../components/Action";
import { allocName, bytes } from "../../format";

const need = ["node-write"] as const;

export function MachineActions({ machine: m }: { machine: Api<"Machine"> }) {
  const [, navigate] = useLocation();
  const params = { path: { machine: m.id } };
  const operate = (action: string, rest = {}) =>
    api.POST("/v1/machines/{machine}/operate", { params, body: { action, ...rest } });
  const power = (action: string) => api.POST("/v1/machines/{machine}/power", { params, body: { action } });
  return (
    <>
      {m.quarantine && <Action label="Retry" tone="primary" need={need} run={() => operate("retry")} />}
      {m.power !== "on" && <Action label="Power on" need={need} run={() => power("on")} />}
      {m.power !== "off" && (
        <Action
          label="Power off"
          tone="danger"
          title={`Power off ${m.name}?`}
          need={need}
          run={(form) => power(form("how"))}
        >
          <p>Everything on the machine stops. Cutting the power loses any data that has not been written to disk.</p>
          <Choice
            label="Method"
            name="how"
            options={{ soft: "Shut down gracefully", off: "Cut the power", cycle: "Cut the power and start again" }}
          />
        </Action>
      )}
      {m.maintenance ? (
        <Action label="End maintenance" need={need} run={() => operate("resume")} />
      ) : (
        <Action
          label="Maintenance"
          title={`Put ${m.name} into maintenance`}
          need={need}
          run={(form) => operate("maintenance", { reason: form("reason") })}
        >
          <Field label="Reason" name="reason" required />
        </Action>
      )}
      {m.inventory && !m.alloc_id && (
        <Action
          label="Clean"
          tone="danger"
          title={`Erase all disks of ${m.name}?`}
          need={need}
          run={(form) => operate("clean", { method: form("method") })}
        >
          <p>All data {m.owner && `of ${allocName(m.owner)} `}on these disks is permanently lost:</p>
          <ul>
            {m.inventory.disks.map((d) => (
              <li key={d.name}>
                {d.name}, {bytes(d.size_bytes)}, {d.serial || d.wwn || d.path}
              </li>
            ))}
          </ul>
          <Choice
            label="Method"
            name="method"
            options={{
              "": "The machine's default",
              metadata: "Erase metadata",
              discard: "Discard all blocks",
              "secure-erase": "Secure erase",
            }}
          />
        </Action>
      )}
      <Action
        label="Delete"
        tone="danger"
        title={`Delete ${m.name}?`}
        need={["admin"]}
        run={() => api.DELETE("/v1/machines/{machine}", { params }).then(() => navigate("/machines"))}
      >
        <p>Its BMC credentials, inventory and history are deleted. Its power state and disks are unchanged.</p>
      </Action>
    </>
  );
}
