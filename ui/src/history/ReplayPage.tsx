import { useMutation } from "@tanstack/react-query";
import { useEffect, useRef, useState } from "react";
import { api, result, useQuery } from "../api/client";
import { Choice, Field, formOf, listOf, optionsOf, type Form } from "../components/Action";
import { Card, Page } from "../components/layout";
import { Empty, ErrorBox } from "../components/Load";
import { Picker } from "../components/Picker";
import { Rows } from "../components/Rows";
import { QuotaFields, quotaOf } from "../pages/admin/quota";
import { Period, usePeriod } from "./parts";
import { ReplayResult } from "./ReplayResult";

const changeOf = (form: Form) => ({
  add_nodes: form.all("add").map((at) => ({ count: Number(form(`${at}count`)), like: form(`${at}like`).trim() })),
  remove_nodes: listOf(form("remove_nodes")),
  projects: form.all("project").map((at) => ({
    namespace: form(`${at}namespace`),
    weight: Number(form(`${at}weight`)) || undefined,
    quota: form(`${at}quota`) ? (quotaOf((name) => form(at + name)) ?? {}) : undefined,
  })),
});

/** ReplayPage simulates the cluster's own history with other hosts, quotas or weights. */
export function ReplayPage() {
  const period = usePeriod();
  // The server runs one replay at a time, so leaving the page cancels it.
  const running = useRef<AbortController>(null);
  useEffect(() => () => running.current?.abort(), []);
  const replay = useMutation({
    mutationFn: (form: Form) => {
      const { signal } = (running.current = new AbortController());
      return result(api.POST("/v1/history/replay", { body: { ...period, ...changeOf(form) }, signal }));
    },
  });
  const cancel = () => {
    replay.reset();
    running.current?.abort();
  };
  return (
    <Page title="Replay">
      <Card title="Try a change on the past">
        <form
          className="stack"
          onSubmit={(event) => {
            event.preventDefault();
            replay.mutate(formOf(event.currentTarget));
          }}
        >
          <div className="row">
            <Period />
            <small>By default, the last 30 days. A replay changes nothing in the cluster.</small>
          </div>
          <Rows name="add" noun="Group of new hosts" initial={0}>
            {(at) => (
              <div className="tiles">
                <Field label="Number of hosts" name={`${at}count`} type="number" min={1} required defaultValue={1} />
                <label>
                  Like the node
                  <Picker kind="node" namespace="*" name={`${at}like`} required />
                </label>
              </div>
            )}
          </Rows>
          <Rows name="project" noun="Project change" initial={0}>
            {(at) => <ProjectFields at={at} />}
          </Rows>
          <div className="narrow">
            <Field label="Without the nodes" name="remove_nodes" placeholder="Names, separated by commas" />
          </div>
          <div className="row">
            <button className="primary" disabled={replay.isPending}>
              Replay
            </button>
            {replay.isPending && (
              <button type="button" onClick={cancel}>
                Cancel
              </button>
            )}
          </div>
          <ErrorBox error={replay.error} />
        </form>
      </Card>
      {replay.isPending && <Empty>Replaying. A long period can take minutes.</Empty>}
      {replay.data && <ReplayResult replay={replay.data} />}
    </Page>
  );
}

/** ProjectFields starts from a project's current quota, because a replay replaces the whole quota. */
function ProjectFields({ at }: { at: string }) {
  const all = useQuery("get", "/v1/namespaces", { params: { query: { page_size: 10_000 } } }).data?.namespaces ?? [];
  const [[name, setName], [replaces, setReplaces]] = [useState(""), useState(false)];
  return (
    <>
      <div className="tiles">
        <Choice
          label="Project"
          name={`${at}namespace`}
          required
          options={{ "": "Choose…", ...optionsOf(all.map((n) => n.name)) }}
          value={name}
          onChange={(e) => setName(e.target.value)}
        />
        <Field label="Fair-share weight" name={`${at}weight`} type="number" min={1} placeholder="As it was" />
      </div>
      <Field
        label="Replace its quota"
        name={`${at}quota`}
        type="checkbox"
        checked={replaces}
        onChange={(e) => setReplaces(e.target.checked)}
      />
      {replaces && (
        <div className="tiles">
          <QuotaFields key={name} at={at} namespace={all.find((n) => n.name === name)} />
        </div>
      )}
    </>
  );
}
