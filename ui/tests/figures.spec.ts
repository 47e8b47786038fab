// Pure functions, which need no browser or cluster. Run by e2e/testdata/netns/console_capacity.txtar.
import { expect, test } from "@playwright/test";
import { wordCommands } from "../src/components/commands";
import { describeError, figuresOf, formatWait } from "../src/history/replay";
import {
  byRack,
  byResult,
  describeCounts,
  describeRoom,
  linesOf,
  marginProblems,
  worstOf,
} from "../src/pages/capacity/failures";
import { usesByOthers } from "../src/pages/job/serviceNames";
import { awakeFleet } from "../src/pages/node/awake";
import { energyFacts } from "../src/pages/node/energy";
import { totalsOf } from "../src/pages/node/places";
import { describeMemory } from "../src/pages/vm/memory";

const impact = (summary, verdict = "fails", reason = "") => ({ summary, verdict, reason });
const host = (name, rest = {}) => ({ domain: "host", name, rack: "", impacts: [], more_impacts: 0, ...rest });
const counts = (survives, unknown, fails) => ({ survives, unknown, fails });

test("a failure lists its worst impacts, and counts no remarks", () => {
  const four = ["a", "b", "c", "d"].map((name) => impact(name));
  expect(linesOf(host("h", { impacts: four, more_impacts: 7 }))).toEqual(["a", "b", "c", "and 8 more"]);
  const mixed = [impact("a", "unknown", "why"), impact("b", "survives")];
  expect(linesOf(host("h", { impacts: mixed, more_impacts: 7 }))).toEqual(["a: why"]);
  expect(linesOf(host("h", { impacts: mixed.slice(1), preempted: 1 }))[0]).toContain("by preempting");
});

test("failures are grouped by result and by rack", () => {
  const failures = [
    host("h10", { rack: "r10", impacts: [impact("lost")] }),
    host("s1"),
    host("h9", { rack: "r10" }),
    host("r2", { domain: "rack" }),
  ];
  const names = (members) => members.map((f) => f.name).join();
  expect(byResult(failures).map((row) => names(row.members))).toEqual(["h10", "s1,h9", "r2"]);
  expect(byRack(failures).map((r) => [r.name, r.rack?.name, names(r.hosts)])).toEqual([
    ["r2", "r2", ""],
    ["r10", undefined, "h9,h10"],
    ["", undefined, "s1"],
  ]);
});

test("an unknown result is neither a loss nor a guarantee", () => {
  expect(describeCounts(counts(0, 0, 0), "rack")).toBe("");
  expect(describeCounts(counts(3, 0, 0), "host")).toBe("Everything survives the loss of any one host.");
  expect(describeCounts(counts(999, 1, 0), "host")).toBe("The result is unknown for 1 of 1,000 hosts.");
  expect(worstOf(counts(1, 1, 0), undefined)).toBe("unknown");
  expect(worstOf(counts(1, 1, 0), counts(0, 0, 1))).toBe("fails");
  expect(describeRoom({ fits: 5000, fits_more: true })).toEqual({ now: "At least 5,000", withMargin: "Unknown" });
  expect(describeRoom({ fits: 2, fits_with_margin: 0 }).withMargin).toBe("0");
  expect(energyFacts({ unmeasured_hours: 2 })["Energy saved"]).toBe("unknown for 2 host-hours without measurements");
  expect(energyFacts({ saved_watt_hours: 1500, measured_hours: 10 })["Energy saved"]).toBe("1.5 kWh in 10 host-hours");
});

test("only the failure check's problems reload the overview's report", () => {
  const problem = (id, check) => ({ id, check, cause: `cause of ${id}` });
  expect(marginProblems([problem("b", "failover"), problem("c", "down"), problem("a", "failover")])).toEqual([
    "a",
    "b",
  ]);
});

test("the fleet's totals omit the nodes that are asleep", () => {
  const capacity = (cpus) => ({ cpu_milli: String(cpus * 1000) });
  const range = (first_name, first_id) => ({ first_name, first_id, nodes: 2, capacity: capacity(8) });
  const node = (name, id, status = "asleep") => ({ name, id, status, capacity: capacity(4) });
  const fleet = { capacity: capacity(24), ranges: [range("a", "1"), range("b", "5"), range("d", "2")] };
  const nodes = [node("b", "4"), node("b", "5"), node("c", "0"), node("d", "2", "ready")];
  const awake = awakeFleet(fleet, nodes);
  expect(awake.capacity.cpu_milli).toBe("12000");
  expect(awake.ranges.map((r) => `${r.asleep}: ${r.capacity.cpu_milli}`)).toEqual(["1: 4000", "2: 0", "0: 8000"]);
  expect(awakeFleet({ capacity: capacity(2), ranges: [] }, nodes).capacity.cpu_milli).toBe("0");
});

test("the GPUs of a sleeping node are neither free nor used", () => {
  const node = (rest) => ({ gpus: 8, free_gpus: 8, jobs: [], ...rest });
  const nodes = [node({ available: true }), node({ asleep: true }), node({ asleep: false })];
  expect(totalsOf(nodes)).toEqual({ gpus: 16, free: 8, asleep: 1, jobs: 0 });
});

test("a replay compares the change's effect with its own error", () => {
  const outcome = (wait) => ({ total: { mean_wait: `${wait}s`, started: "1", waiting: "0", cpu_utilization: 0 } });
  const replay = (changed) => ({ recorded: outcome(100), unchanged: outcome(110), wait_error: 0.1, changed });
  expect(describeError(replay(undefined))).toMatch(/^The replay .* by 10 s \(10\.0%\)\.$/);
  expect(describeError(replay(outcome(110.5)))).toContain("no effect");
  expect(describeError(replay(outcome(105)))).toContain("effect of 5 s is within that error");
  expect(describeError(replay(outcome(20)))).toContain("shortens the mean wait by 1 min 30 s");
  expect(describeError(replay(outcome(200)))).toContain("lengthens");
  expect(Object.keys(figuresOf(replay(undefined)))).toEqual(["Started", "Mean wait", "Wait, p90", "CPU use"]);
  expect([59.6, 3599.6, 18_600].map(formatWait)).toEqual(["1 min 0 s", "1 h 0 min", "5 h 10 min"]);
});

test("a VM's memory is described only in a pool that overcommits", () => {
  const vm = { memory_mib: "3072", overcommitted_mib: "1024" };
  expect(describeMemory({ ...vm, overcommitted_mib: "0" })).toBe("");
  expect(describeMemory(vm)).toBe("2 GiB of 3 GiB reserved");
  expect(describeMemory({ ...vm, memory_use: { used_mib: "512", balloon_mib: "0", no_balloon_driver: true } })).toBe(
    "2 GiB of 3 GiB reserved, 512 MiB in use; the guest has no balloon driver",
  );
});

test("a service is in use by every other job that declares it", () => {
  const job = (name, services, rest = {}) => ({ name, services, parent: "", ...rest });
  const jobs = [
    job("web", ["own"]),
    job("stopped", ["a", "own"]),
    job("gone", ["b"], { purged: true }),
    job("stopped/1", ["a"], { parent: "stopped" }),
    job("orphan/1", ["c"], { parent: "orphan" }),
  ];
  const routes = ["own", "d"].map((service) => ({ service, kind: "load_balancer", name: "front" }));
  const uses = usesByOthers("web", jobs, routes).map(({ name, service }) => `${name}:${service}`);
  expect(uses).toEqual(["front:d", "stopped:a", "orphan/1:c"]);
});

test("advice links to the details of a failure", () => {
  const hrefOf = (text) => wordCommands(text).find((part) => part.href)?.href;
  expect(hrefOf("berth capacity h1")).toBe("/capacity?namespace=*&host=h1");
  expect(hrefOf("see berth capacity -rack r2")).toBe("/capacity?namespace=*&rack=r2");
  expect(hrefOf("berth capacity -job web.hcl")).toBeUndefined();
});
