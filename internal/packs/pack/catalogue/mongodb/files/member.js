// Manages a member and its replica set. mongosh runs this file, and $ACTION selects the function.
// mongosh rewrites the code to await calls, which breaks optional chaining (a?.b.c).
const env = process.env;
const me = Number(env.BERTH_ALLOC_INDEX);
const read = (path) => require("fs").readFileSync(path, "utf8").trim();
const store = (question) => require("child_process").spawnSync("sh", ["/local/store.sh", question], { stdio: "inherit" }).status === 0;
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

// login uses the members' key, which works before the users exist and whatever their passwords are.
function login(member) {
  member.connection.getDB("local").auth("__system", read("/secrets/peer-key"));
  return member.admin;
}

function reconfigure(admin, config, members) {
  admin.runCommand({ replSetReconfig: { ...config, members, version: config.version + 1 }, maxTimeMS: 30000 });
}

function setUser(database, user, secret, role) {
  const pwd = read(`/secrets/${secret}`);
  if (database.getUser(user)) database.changeUserPassword(user, pwd);
  else database.createUser({ user, pwd, roles: [role] });
}

// mayInitiate reports whether this member may create the replica set, either empty or from a backup.
function mayInitiate(members) {
  if (me !== 0 || !members[0] || members[0].hello.setName || !members.slice(1).every((m) => m && m.empty)) return false;
  return store(members[0].hasRoot ? "restoring" : "may-create");
}

// setup sets the passwords, and adds this member to the replica set.
function setup(members, primary) {
  if (!primary) {
    if (mayInitiate(members)) {
      print("No other member has data. Creating the replica set.");
      login(members[0]).runCommand({ replSetInitiate: { _id: env.NAME, members: [{ _id: 0, host: host(0) }] } });
    }
    return false;
  }
  const admin = login(primary);
  setUser(admin, "root", "root-password", "root");
  setUser(admin.getSiblingDB(env.DATABASE), "app", "password", "dbOwner");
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

// samples returns the numbers in a document as lines for Prometheus.
function samples(name, value) {
  if (typeof value === "number" || typeof value === "boolean") return `${name.replace(/\W+/g, "_")} ${Number(value)}\n`;
  let lines = "";
  if (value && typeof value === "object") for (const key of Object.keys(value)) lines += samples(`${name}_${key}`, value[key]);
  return lines;
}

// serveMetrics exits if mongod does not answer, so the metrics are never stale.
function serveMetrics() {
  const admin = login(probe(me));
  let body = "";
  const respond = (_, response) => response.writeHead(200, { "Content-Type": "text/plain; version=0.0.4" }).end(body);
  require("http").createServer(respond).listen(Number(env.BERTH_PORT_METRICS), "0.0.0.0").unref();
  for (;;) {
    const { uptime, asserts, connections, mem, opcounters, opLatencies, globalLock, repl } = admin.runCommand({ serverStatus: 1 });
    const chosen = { uptime, asserts, connections, mem, opcounters, opLatencies, globalLock, primary: repl.isWritablePrimary, secondary: repl.secondary };
    body = samples("mongodb", EJSON.serialize(chosen));
    sleep(10000);
  }
}

if (env.ACTION === "metrics") serveMetrics();
if (env.ACTION === "certificate") login(probe(me)).runCommand({ rotateCertificates: 1 });
if (env.ACTION === "forget") new Mongo("mongodb://%2Ftmp%2Frestore.sock").getDB("local").dropDatabase();
if (env.ACTION === "setup" && !withMembers(60, setup)) {
  print("Waiting for a primary, or for all members to report that they have no data.");
  quit(1);
}
if (env.ACTION === "shrink" && !withMembers(30, shrink)) {
  print("Cannot scale down: the remaining members have no majority. Repair them, then repeat the upgrade.");
  quit(1);
}
if (env.ACTION === "status" && !withMembers(1, status)) quit(1);
