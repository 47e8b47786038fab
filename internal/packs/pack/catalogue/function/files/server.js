// Serves handler(request, response) from handler.js or handler.mjs in the working directory, or with the argument "once" calls it.
const { createHash, timingSafeEqual } = require("node:crypto");
const { existsSync, readFileSync } = require("node:fs");
const { createServer } = require("node:http");

const maxBody = 16 << 20;
const hash = (text) => createHash("sha256").update(text).digest();

// encode returns a handler's result as a body and its content type.
function encode(result) {
  if (result instanceof Uint8Array) return [result, "application/octet-stream"];
  if (result == null || typeof result === "string") return [result ?? "", "text/plain; charset=utf-8"];
  return [JSON.stringify(result), "application/json"];
}

async function serve(handler, incoming, out) {
  const credentials = readFileSync("/secrets/credentials", "utf8");
  const expected = hash(`Basic ${Buffer.from(credentials).toString("base64")}`);
  if (credentials !== "public" && !timingSafeEqual(hash(incoming.headers.authorization ?? ""), expected)) {
    return out.writeHead(401, { "www-authenticate": 'Basic realm="function"' }).end("unauthorized\n");
  }
  const chunks = [];
  let size = 0;
  for await (const chunk of incoming) {
    if ((size += chunk.length) <= maxBody) chunks.push(chunk);
  }
  if (size > maxBody) return out.writeHead(413).end("the body exceeds 16 MiB\n");
  const [, path, query] = incoming.url.match(/^([^?]*)(.*)/);
  const { method, headers } = incoming;
  const body = Buffer.concat(chunks);
  const request = { method, path, query: Object.fromEntries(new URLSearchParams(query)), headers, body, json: () => JSON.parse(body), scheduled: false };
  const response = { status: 200, headers: {} };
  const [result, type] = encode(await handler(request, response));
  out.setHeader("content-type", type);
  return out.writeHead(response.status, response.headers).end(result);
}

// runOnce calls the handler for a scheduled run. An exception or an error status fails the run.
async function runOnce(handler) {
  const request = { method: "POST", path: "/", query: {}, headers: {}, body: Buffer.alloc(0), json: () => null, scheduled: true };
  const response = { status: 200, headers: {} };
  const result = Buffer.from(encode(await handler(request, response))[0]).toString();
  if (response.status >= 400) console.error(`the function set the status ${response.status}`);
  // A connection pool would keep the process alive.
  process.stdout.write(result && `${result}\n`, () => process.exit(response.status >= 400 ? 1 : 0));
}

const file = existsSync("handler.js") ? "handler.js" : "handler.mjs";
import(`${process.cwd()}/${file}`).then((module) => {
  const handler = module.handler ?? module.default?.handler;
  if (typeof handler !== "function") throw new Error(`${file} exports no function named handler`);
  if (process.argv[2] === "once") return runOnce(handler);
  const server = createServer((incoming, out) =>
    serve(handler, incoming, out).catch((error) => {
      console.error(error);
      if (out.headersSent) out.destroy();
      else out.writeHead(500, "Internal Server Error").end("the function failed; see its log\n");
    }),
  );
  server.keepAliveTimeout = 0; // the load balancer closes idle connections
  server.listen(process.env.BERTH_PORT_HTTP);
});
