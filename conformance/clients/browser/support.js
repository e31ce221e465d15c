// A real cluster and a browser for the tests.

import assert from "node:assert/strict";
import { execSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { after } from "node:test";
import { fileURLToPath } from "node:url";
import { chromium } from "playwright-core";

export const base64 = (bytes) => Buffer.from(bytes).toString("base64");
const reference = fileURLToPath(new URL("../../reference/bin", import.meta.url));

/** Starts a member for each console mode. They end with the tests. */
export async function startCluster(modes) {
  const dir = mkdtempSync(`${tmpdir()}/console-`);
  const hosts = modes.map((_, nth) => `http://127.251.${process.pid % 250}.${nth + 1}`);
  const members = hosts.map((host, nth) => {
    const flags = {
      name: `etcd-${nth}`,
      "data-dir": `${dir}/${nth}`,
      "listen-client-urls": `${host}:12379`,
      "listen-peer-urls": `${host}:12380`,
      "sternpost-join": hosts.map((other) => `${other}:12380`),
      "sternpost-cluster-size": hosts.length,
      "sternpost-console": modes[nth],
      "sternpost-backup-url": `${dir}/backups`,
    };
    return spawn(process.env.STERNPOST_BIN, Object.entries(flags).map(([name, value]) => `--${name}=${value}`));
  });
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
  return client(hosts.map((host) => `${host}:12379`));
}

function client(urls) {
  const headers = {};
  const call = async (path, request) => {
    const response = await fetch(`${urls[0]}/v3/${path}`, { method: "POST", headers, body: JSON.stringify(request) });
    assert.equal(response.status, 200, path);
    return response.json();
  };
  const env = { PATH: `${reference}:${process.env.PATH}`, ETCDCTL_ENDPOINTS: urls[0] };
  return {
    urls,
    call,
    put: (key, value, lease) => call("kv/put", { key: base64(key), value: base64(value), lease }),
    get: async (key) => (await call("kv/range", { key: base64(key) })).kvs?.[0],
    shell: (line) => execSync(line, { shell: "bash", env, stdio: "pipe" }),
    logIn: async (name) => (headers.authorization = (await call("auth/authenticate", { name, password: name })).token),
  };
}

const executablePath = execSync("command -v chromium").toString().trim();
const browser = await chromium.launch({ executablePath, args: ["--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*"] });
after(() => browser.close());

/** Opens the console, signed in if there is a user. Script errors, policy violations and foreign requests fail the test. */
export async function openConsole(test, url, user) {
  const page = await browser.newPage({ viewport: { width: 1100, height: 600 }, permissions: ["clipboard-read", "clipboard-write"] });
  const faults = [];
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("console", (message) => /Content.Security.Policy|Trusted/.test(message.text()) && faults.push(message.text()));
  page.on("request", (request) => new URL(request.url()).origin !== url && faults.push(request.url()));
  test.after(async () => {
    await page.close();
    assert.deepEqual(faults, []);
  });
  page.push = (name) => page.getByRole("button", { name, exact: true }).click();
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
