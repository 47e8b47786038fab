// Changes the replica set's membership. mongosh runs this file, and $ACTION selects the function.
// mongosh rewrites the code to await calls, which breaks optional chaining (a?.b.c).
const env = process.env;
const me = Number(env.BERTH_ALLOC_INDEX);
const read = (path) => require("fs").readFileSync(path, "utf8").trim();
const host = (index) => `m${index}.${env.MEMBERS}:${env.BERTH_PORT_CLIENT}`;
const indexOf = (member) => parseInt(member.host.slice(1), 10);

// probe connects to a member, and returns null if it does not answer.
function probe(index) {
  const address = index === me ? `127.0.0.1:${env.BERTH_PORT_CLIENT}` : host(index);
  try {
    const connection = new Mongo(`mongodb://${address}/?directConnection=true&serverSelectionTimeoutMS=5000`);
    const admin = connection.getDB("admin");
    const hello = admin.runCommand({ hello: 1, saslSupportedMechs: "admin.root" });
    const hasRoot = Boolean(hello.saslSupportedMechs);
    return { index, connection, admin, hello, hasRoot, empty: !hasRoot && !hello.setName };
  } catch {
    return null;
  }
}

// withMembers calls step with all members until it returns true, and reports whether it did.
function withMembers(attempts, step) {
  for (let attempt = 0; attempt < attempts; attempt++) {
    const members = [];
    for (let i = 0; i < Math.max(Number(read("/local/replicas")), me + 1); i++) members.push(probe(i));
    const primary = members.find((m) => m && m.hello.isWritablePrimary);
    try {
      if (step(members, primary)) return true;
    } catch (error) {
      print(`Retrying: ${error.message}`);
    }
    for (const member of members) if (member) member.connection.close();
    sleep(1000);
  }
  return false;
}

function login(member) {
  member.admin.auth("root", read("/secrets/root-password"));
  return member.admin;
}

function reconfigure(admin, config, members) {
  admin.runCommand({ replSetReconfig: { ...config, members, version: config.version + 1 }, maxTimeMS: 30000 });
}

function createUsers(primary) {
  if (!primary.hasRoot) primary.admin.createUser({ user: "root", pwd: read("/secrets/root-password"), roles: ["root"] });
  const database = login(primary).getSiblingDB(env.DATABASE);
  if (!database.getUser("app")) database.createUser({ user: "app", pwd: read("/secrets/password"), roles: ["dbOwner"] });
}

// setup adds this member to the replica set. Member 0 creates the set only if every member answers that it has no data.
function setup(members, primary) {
  if (!primary) {
    if (me === 0 && members.every((m) => m && m.empty)) {
      print("No member has data. Creating the replica set.");
      members[0].admin.runCommand({ replSetInitiate: { _id: env.NAME, members: [{ _id: 0, host: host(0) }] } });
    }
    return false;
  }
  if (primary.index === me) {
    createUsers(primary);
    return true;
  }
  const admin = login(primary);
  const { config } = admin.runCommand({ replSetGetConfig: 1 });
  if (config.members.some((m) => indexOf(m) === me)) return true;
  if (!members[me].empty) quit(3); // the data may be older than the primary's oplog
  const id = Math.max(...config.members.map((m) => m._id)) + 1;
  reconfigure(admin, config, [...config.members, { _id: id, host: host(me) }]);
  return true;
}

// shrink removes one surplus member per call, the primary last. MongoDB refuses a change that would cost its majority.
function shrink(members, primary) {
  if (!primary) return false;
  const admin = login(primary);
  const { config } = admin.runCommand({ replSetGetConfig: 1 });
  const surplus = config.members.filter((m) => indexOf(m) >= Number(env.COUNT));
  const secondaries = surplus.filter((m) => indexOf(m) !== primary.index);
  const next = secondaries.find((m) => !members[indexOf(m)]) ?? secondaries[0];
  if (next) reconfigure(admin, config, config.members.filter((m) => m !== next));
  else if (surplus.length > 0) admin.runCommand({ replSetStepDown: 60 });
  return surplus.length === 0;
}

function status(members) {
  for (const m of login(members[me]).runCommand({ replSetGetStatus: 1 }).members) print(`${m.name} ${m.stateStr}`);
  return true;
}

if (env.ACTION === "setup" && !withMembers(60, setup)) {
  print("Waiting for a primary, or for all members to report that they have no data.");
  quit(1);
}
if (env.ACTION === "shrink" && !withMembers(30, shrink)) {
  print("Cannot scale down: the remaining members have no majority. Repair them, then repeat the upgrade.");
  quit(1);
}
if (env.ACTION === "status" && !withMembers(1, status)) quit(1);
