import { useMutation } from "@tanstack/react-query";
import { api, result } from "../../api/client";
import { Field, formOf, type Form } from "../../components/Action";
import { Badge } from "../../components/layout";
import { ErrorBox } from "../../components/Load";
import { byIndex, Table } from "../../components/Table";

/** Trace shows which rule or route allows or drops a connection. */
export function Trace({ namespace }: { namespace: string }) {
  const trace = useMutation({
    mutationFn: (form: Form) =>
      result(
        api.GET("/v1/network/trace", {
          params: { query: { namespace, from: form("from"), to: form("to"), port: form("port") } },
        }),
      ),
  });
  return (
    <>
      <form
        className="row bottom"
        onSubmit={(event) => {
          event.preventDefault();
          trace.mutate(formOf(event.currentTarget));
        }}
      >
        <Field label="From" name="from" required placeholder="shop.web[0]" />
        <Field label="To" name="to" required placeholder="shop.db[0]" />
        <Field label="Port" name="port" required placeholder="5432/tcp" />
        <button disabled={trace.isPending}>Trace</button>
      </form>
      <ErrorBox error={trace.error} />
      {trace.data && (
        <Table
          rows={trace.data.steps}
          id={byIndex}
          empty="The trace has no steps."
          columns={{
            At: (s) => s.at,
            Address: (s) => s.address,
            Result: (s) => <Badge status={s.dropped ? "dropped" : "allowed"} />,
            Reason: (s) => s.reason,
          }}
        />
      )}
    </>
  );
}
