// Pure functions, which need no browser or cluster. Run by e2e/testdata/netns/console.txtar.
import { expect, test } from "@playwright/test";
import { wordCommands } from "../src/components/commands";
import { serviceName, sharingWarnings, type ServiceUse } from "../src/pages/job/serviceNames";
import { containerDefaults, containerSpec } from "../src/pages/job/specs";
import { placeTree, totalsOf } from "../src/pages/node/places";
import { replacementObstacle } from "../src/pages/node/replacement";
import { lacksOtherOwner } from "../src/pages/project/owners";
import { admitsOutside } from "../src/pages/vm/ingress";

const declared = (service): ServiceUse => ({ service, kind: "job", name: "shop" });
const routed = (service): ServiceUse => ({ service, kind: "load_balancer", name: "front" });
const container = { ...containerDefaults, name: "web", namespace: "default", port: "80" };

test("a container's service is a DNS label", () => {
  const long = "a".repeat(60);
  for (const [job, service] of [
    ["web", "web"],
    [" My.App_ ", "my-app"],
    ["_", "service"],
    [`${long}bc_d`, `${long}bc`],
  ])
    expect(serviceName(job)).toBe(service);
  expect(serviceName(`${long}_bc`, [declared(`${long}-bc`)])).toBe(`${long}-2`);
  expect(containerSpec({ ...container, name: "my_app" })).toMatch(/job "my_app".*service "my-app"/s);
});

test("an unpublished container gets a service that is not in use", () => {
  expect(containerSpec(container, [declared("api")])).toContain('service "web"');
  expect(containerSpec(container, [declared("web"), routed("web-2")])).toContain('service "web-3"');
  expect(containerSpec({ ...container, publish: "http" }, [declared("web")])).toContain('service "web"');
});

test("only a published container may join a service, after a warning", () => {
  for (const use of [declared("web"), routed("web")]) {
    expect(() => sharingWarnings(["web"], [use], false)).toThrow(use.name);
    expect(sharingWarnings(["web"], [use, use], true)).toEqual([expect.stringContaining(use.name)]);
    expect(sharingWarnings(["web-2"], [use], false)).toEqual([]);
  }
});

test("only active owners count as other owners", () => {
  const member = (id, status, role = "owner", kind = "user") => ({ id, status, role, kind });
  const alice = member("alice", "active");
  for (const status of ["invited", "pending", "disabled", "deleted"]) {
    const bob = member("bob", status);
    expect(lacksOtherOwner([alice, bob], alice)).toBe(true);
    expect(lacksOtherOwner([alice, bob], bob)).toBe(false);
  }
  const viewer = member("carol", "active", "viewer");
  expect(lacksOtherOwner([alice, viewer], alice)).toBe(true);
  expect(lacksOtherOwner([viewer], viewer)).toBe(false);
  expect(lacksOtherOwner([alice, member("alice", "active", "owner", "group")], alice)).toBe(false);
});

test("only IPv4 sources outside the network open a public address", () => {
  const admits = (...from) => admitsOutside({ ingress: [{ from }] }, ["fd00::/64", "10.64.0.0/23"]);
  for (const peer of ["10.64.0.0/23", "10.64.1.128/25", "10.64.1.7", "::/0", "2001:db8::1", "group:web"])
    expect(admits(peer), peer).toBe(false);
  for (const peer of ["0.0.0.0/0", "10.64.0.0/22", "10.64.2.0/24", "203.0.113.9"])
    expect(admits("group:web", peer), peer).toBe(true);
  expect(admits()).toBe(true);
  expect(admitsOutside({}, [])).toBe(false);
});

test("a drain tells a quota from a lack of nodes", () => {
  const obstacle = (status, check, group = "web") =>
    replacementObstacle({ status, groups: [{ group, explanation: { failed: [{ check }] } }] } as never, "web");
  expect(obstacle("blocked", "quota")).toContain("exceeds the namespace's quota");
  expect(obstacle("blocked", "memory")).toBe("The replacement cannot be placed yet: memory");
  expect(obstacle("complete", "memory")).toBeUndefined();
  expect(obstacle("blocked", "memory", "db")).toBeUndefined();
});

test("advice names the console's controls, unless a command does more than they do", () => {
  const word = (advice) =>
    wordCommands(advice, "red")
      .map(({ text, href }) => (href ? `[${text}](${href})` : text))
      .join("");
  for (const [advice, worded] of [
    ["berth volume list -n shop", "open [the Volumes page](/volumes?namespace=shop)"],
    [
      "not ready: run berth volume status db.root.",
      "not ready: open [the page of volume db.root](/volumes/red/db.root).",
    ],
    [
      "grow it with berth volume resize, or use berth volume delete-files",
      "grow it with “Grow” on the volume's page, or use “Delete files” on the volume's page",
    ],
    [
      "restore them from berth recycle list or from a backup",
      "restore them from [the Recycle bin page](/recycle?namespace=red) or from a backup",
    ],
    [
      "to restore them, run berth recycle restore 1f2e",
      "to restore them, use “Restore” on [the Recycle bin page](/recycle?namespace=red)",
    ],
    [
      "create it with berth var put -n ops s3 KEY=VALUE...",
      "create it on [the Variables page (s3)](/variables?namespace=ops)",
    ],
    [
      "declare one, and run: berth vm nic set -n red db lan -security-group NAME",
      "declare one, and use “Edit” on the VM's page, under Networks",
    ],
    ["see berth backup list -A", "see [the Backups page of all projects](/backups?namespace=*)"],
    ["see berth backup list -A -target s3", "see [the Backups page of all projects](/backups?namespace=*)"],
    ["see berth backup list volume/data", "see [the Backups page](/backups?namespace=red)"],
    ["run berth job stop -purge -namespace shop web", "use “Purge” on [the page of job web](/jobs/shop/web)"],
    [
      "rename it with berth volume restore data NEW_NAME",
      "rename it with “Restore” on [the Recycle bin page](/recycle?namespace=red)",
    ],
    [
      "run berth var put -n default backups passphrase=@FILE",
      "open [the Variables page (backups)](/variables?namespace=default)",
    ],
    [
      "run berth node eligibility -enable h1 (it would fit)",
      "use “Mark eligible” on [the page of node h1](/nodes?q=h1) (it would fit)",
    ],
    ["berth node status shows the cause", "the node's page shows the cause"],
    [
      "see berth describe -n shop load_balancer www",
      "see [the page of load balancer www](/resources/load_balancer/shop/www)",
    ],
  ])
    expect(word(advice)).toBe(worded);
  for (const advice of [
    "delete it with berth volume delete -purge",
    "run berth alloc stop -force 1f2e",
    "replace it with berth var put -force",
    "run berth volume restore data ",
    "repeat berth vm import",
  ])
    expect(word(advice)).toBe(advice);
});

test("the network's tree skips unknown levels, and counts only available GPUs as free", () => {
  const node = (place, available = true) => ({ place, available, gpus: 8, free_gpus: 6, jobs: ["lab/train"] }) as never;
  const nodes = [node({ spine: "s", switch: "a" }), node({ spine: "s", switch: "a" }, false), node({})];
  const outline = (domains) => domains.map((d) => [d.title, d.nodes.length, ...outline(d.children)]);
  expect(outline(placeTree(nodes))).toEqual([
    ["Spine s", 2, ["Switch a", 2]],
    ["Spine unknown", 1],
  ]);
  expect(totalsOf(nodes)).toEqual({ gpus: 24, free: 12, jobs: 1, asleep: 0 });
});
