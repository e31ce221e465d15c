// A real cluster and a browser for the tests.

import assert from "node:assert/strict";
import { execSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { after } from "node:test";
import { fileURLToPath } from "node:url";
import { chromium } from "playwright-core";

export const base64 = (bytes) => Buffer.from(bytes).toString("base64");
const reference = process.env.STERNPOST_REFERENCE_BIN ?? fileURLToPath(new URL("../../reference/bin", import.meta.url));

/** A protobuf field with fewer than 128 bytes of content. */
const field = (number, ...parts) => String.fromCharCode(number * 8 + 2, parts.join("").length) + parts.join("");
export function pod(image) {
  const metadata = field(1, field(1, "cart-0"), field(3, "shop"), field(11, field(1, "app"), field(2, "cart")));
  const spec = field(2, field(2, field(1, "cart"), field(2, image)), field(10, "node-3"));
  return `k8s\0${field(1, field(1, "v1"), field(2, "Pod"))}${field(2, metadata, spec, field(3, field(1, "Running")))}`;
}

/** Starts a member for each console mode. They end with the tests. A flag may be a function of the host. */
export async function startCluster(modes, moreFlags = {}) {
  const dir = mkdtempSync(`${tmpdir()}/console-`);
  const hosts = modes.map((_, nth) => `http://127.251.${process.pid % 250}.${nth + 1}`);
  const start = (host, nth) => {
    const flags = {
      name: `etcd-${nth}`,
      "data-dir": `${dir}/${nth}`,
      "listen-client-urls": `${host}:12379`,
      "listen-peer-urls": `${host}:12380`,
      "sternpost-join": hosts.map((other) => `${other}:12380`),
      "sternpost-cluster-size": hosts.length,
      "sternpost-console": modes[nth],
      "sternpost-backup-url": `${dir}/backups`,
      "bcrypt-cost": 4,
      "auth-token-ttl": 3600,
      ...moreFlags,
    };
    return spawn(process.env.STERNPOST_BIN, Object.entries(flags).map(([name, value]) => `--${name}=${typeof value === "function" ? value(host) : value}`));
  };
  const members = hosts.map(start);
  process.on("exit", () => members.forEach((member) => member.kill("SIGKILL")));
  after(async () => {
    await Promise.all(members.map((member) => member.kill("SIGKILL") && once(member, "exit")));
    rmSync(dir, { recursive: true });
  });
  const votes = (member) => (resolve, reject) => {
    member.on("exit", reject);
    createInterface(member.stderr).on("line", (line) => /promoted to voting|bootstrapping a new/.test(line) && resolve());
  };
  const serves = (member) => (resolve) => createInterface(member.stderr).on("line", (line) => line.includes("ready to serve") && resolve());
  await Promise.all(members.flatMap((member) => [new Promise(votes(member)), new Promise(serves(member))]));
  const restart = async (nth) => {
    await (members[nth].kill() && once(members[nth], "exit"));
    await new Promise(serves((members[nth] = start(hosts[nth], nth))));
  };
  return { dir, members, restart, ...client(hosts.map((host) => `${host}:12379`)) };
}

function client(urls) {
  const headers = {};
  const call = async (path, request) => {
    const response = await fetch(`${urls[0]}/v3/${path}`, { method: "POST", headers, body: JSON.stringify(request) });
    assert.equal(response.status, 200, path);
    return response.json();
  };
  const env = { PATH: `${reference}:${process.env.PATH}`, ETCDCTL_ENDPOINTS: urls[0], ETCDCTL_DIAL_TIMEOUT: "30s", ETCDCTL_COMMAND_TIMEOUT: "30s" };
  return {
    urls,
    call,
    put: (key, value, lease) => call("kv/put", { key: base64(key), value: base64(value), lease }),
    get: async (key) => (await call("kv/range", { key: base64(key) })).kvs?.[0],
    shell: (line) => execSync(line, { shell: "bash", env, stdio: "pipe" }),
    text: async (key) => (await call("kv/range", { key: base64(key) })).kvs?.map(({ value = "" }) => Buffer.from(value, "base64").toString())[0],
    /** Enables authentication. Each password equals its user's name. */
    async addUsers() {
      for (const [user, right] of [["reader", "read"], ["editor", "readwrite"]]) {
        this.shell(`etcdctl user add ${user}:${user}; etcdctl role add ${user}s; etcdctl user grant-role ${user} ${user}s`);
        this.shell(`etcdctl role grant-permission ${user}s --prefix ${right} /app/`);
      }
      this.shell("etcdctl user add root:root; etcdctl auth enable");
      headers.authorization = (await call("auth/authenticate", { name: "root", password: "root" })).token;
    },
  };
}

const executablePath = execSync("command -v chromium").toString().trim();
const browser = await chromium.launch({ executablePath, args: ["--disable-quic", "--disable-background-networking", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*"] });
after(() => browser.close());

/** Opens the console, signed in if there is a user. Script errors, policy violations and foreign requests fail the test. */
export async function openConsole(test, url, user, options = {}) {
  const page = await browser.newPage({ viewport: { width: 1100, height: 600 }, permissions: ["clipboard-read", "clipboard-write"], ...options });
  page.setDefaultTimeout(90_000);
  const faults = [];
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("console", (message) => /Content.Security.Policy|Trusted/.test(message.text()) && faults.push(message.text()));
  page.on("request", (request) => new URL(request.url()).origin !== new URL(url).origin && faults.push(request.url()));
  test.after(async () => {
    await page.close();
    assert.deepEqual(faults, []);
  });
  page.push = (name) => page.getByRole("button", { name, exact: true }).click();
  page.pushIn = (row, name) => page.locator(`tr:has(td:first-child :text-is("${row}"))`).getByRole("button", { name, exact: true }).click();
  // Pushes a button, and waits for the page that follows.
  page.confirm = async (name) => {
    await page.locator("h1").evaluate((title) => title.classList.add("stale"));
    await page.push(name);
    await page.locator("h1:not(.stale)").waitFor();
  };
  page.save = (action = "Save changes") => page.push("Save").then(() => page.confirm(action));
  page.downloaded = async (name) => {
    const [download] = await Promise.all([page.waitForEvent("download"), page.push(name)]);
    return readFileSync(await download.path());
  };
  page.choose = async (name, content) => {
    const [chooser] = await Promise.all([page.waitForEvent("filechooser"), page.push(name)]);
    await chooser.setFiles({ name: "file", mimeType: "application/octet-stream", buffer: Buffer.from(content) });
  };
  page.shows = (text) => page.getByText(text).first().waitFor();
  page.go = async (hash) => {
    await page.evaluate((hash) => {
      document.querySelector("h1")?.remove();
      if (location.hash === `#${hash}`) dispatchEvent(new Event("hashchange"));
      else location.hash = hash;
    }, hash);
    await page.locator("h1").waitFor();
  };
  page.signIn = async (name, password) => {
    await page.getByLabel("User").fill(name);
    await page.getByLabel("Password").fill(password);
    await page.keyboard.press("Enter");
  };
  await page.goto(`${url}/console`);
  if (user) await page.signIn(user, user).then(() => page.shows("Sign out"));
  await page.locator("h1").waitFor();
  return page;
}
