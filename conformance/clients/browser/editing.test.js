// Editing never damages or loses a value.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { base64, openConsole, pod, startCluster } from "./support.js";

const cluster = await startCluster(["write"]);
const [url] = cluster.urls;
await cluster.addUsers();

/** Stores a value, and opens its page. */
async function open(page, name, value) {
  await cluster.put(`/app/${name}`, value);
  await page.go(`key//app/${name}`);
}

test("line ends, backslashes and byte order marks survive an edit", async (t) => {
  const page = await openConsole(t, url, "editor");
  const pasted = String.raw`{"dir":"C:\\new"}`;
  for (const [stored, typed, expected] of [
    ["{}\r\n", pasted, pasted],
    ["a\r\nb\r\n", "a\nnew\nb\n", "a\r\nnew\r\nb\r\n"],
    ["a\r\nb\nc\r\nd", "new\nb\nc\nd", "new\r\nb\nc\r\nd"],
    ["\ufeff{}\r\n", `\ufeff${pasted}\n`, `\ufeff${pasted}\r\n`],
    ["👩\u200d💻", "👩\u200d💻\\\\", "👩\u200d💻\\\\"],
  ]) {
    await open(page, "text", stored);
    await page.getByLabel("New value").fill(typed);
    await page.save();
    assert.equal(await cluster.text("/app/text"), expected);
  }
});

test("Save warns if the key's lease has ended during the edit", async (t) => {
  const page = await openConsole(t, url, "editor");
  const { ID } = await cluster.call("lease/grant", { TTL: 3600 });
  await cluster.put("/app/expiring", "old", ID);
  await page.go("key//app/expiring");
  await page.getByLabel("New value").fill("new");
  await cluster.call("lease/revoke", { ID });
  await page.push("Save");
  await page.shows("won't expire");
});

test("Save shows the difference and the syntax error before it writes", async (t) => {
  const page = await openConsole(t, url, "editor");
  for (const [stored, typed, error] of [
    ['{"a": 1}', '{"a": 1,}', "Invalid JSON"],
    ["a: 1", "a: [1", "Invalid YAML"],
    ["a: 1", "a: 2\na: 3", "Invalid YAML"],
    ["\0", "C:\\new", "Invalid escape"],
  ]) {
    await open(page, "syntax", stored);
    await page.push("Edit");
    await page.getByLabel("New value").fill(typed);
    await page.keyboard.press("Control+s");
    await page.getByRole("dialog").getByText(error).waitFor();
    assert.deepEqual(await page.locator("ins").allTextContents(), typed.replace("\\", "\\\\").split("\n").map((line) => `+ ${line}\n`));
    await page.push("Cancel");
    assert.equal(await cluster.text("/app/syntax"), stored);
    await page.save("Save anyway");
    assert.equal(await cluster.text("/app/syntax"), typed);
  }
});

test("the highlighted copy follows the typing", async (t) => {
  const page = await openConsole(t, url, "editor");
  await open(page, "typing", `a: !Ref x\nlong: ${"wrapped words ".repeat(300)}\n`);
  await page.getByLabel("New value").press("Control+End");
  await page.keyboard.type("---\nb: 1\n\n");
  await page.keyboard.press("Backspace");
  await page.shows("Valid YAML");
  assert.equal(await page.getByText("Invalid").count(), 0);
  assert.deepEqual(await page.locator(".token-key").allTextContents(), ["a", "long", "b"]);
  assert.equal(await page.textContent(".layers pre"), `${await page.inputValue("textarea")}\n`);
  assert.deepEqual(await page.locator("textarea").evaluate((it) => [it.scrollHeight - it.clientHeight, it.scrollTop]), [0, 0]);
});

test("Kubernetes objects are read-only", async (t) => {
  const page = await openConsole(t, url, "root");
  for (const value of [pod("cart:1"), "k8s\0damaged", "k8s:enc:aescbc:v1:key:x"]) {
    await open(page, "pod", value);
    await page.shows("read-only here");
    assert.equal(await page.getByRole("button", { name: /Edit|Save|Upload/ }).count(), 0);
  }
});

test("a draft survives other pages and a new sign-in", async (t) => {
  const page = await openConsole(t, url, "editor");
  const expire = () => cluster.call("auth/user/changepw", { name: "editor", password: "editor" });
  await open(page, "draft", "old");
  await page.getByLabel("New value").fill("draft");
  await page.getByLabel("Key tree").getByText("app/").nth(1).waitFor();
  await page.go("users");
  await expire();
  await page.go("key//app/draft");
  await page.signIn("editor", "editor");
  assert.equal(await page.inputValue("textarea"), "draft");
  await page.getByLabel("Key tree").getByText("draft").waitFor();
  await expire();
  await page.push("Save");
  await page.signIn("editor", "editor");
  await page.confirm("Save changes");
  assert.equal(await cluster.text("/app/draft"), "draft");

  await page.getByLabel("New value").fill("unwanted");
  await page.push("Discard…");
  await page.confirm("Discard");
  assert.equal(await page.inputValue("textarea"), "draft");
  await page.getByLabel("New value").fill("secret");
  await page.push("Sign out");
  await page.confirm("Discard");
  await page.signIn("reader", "reader");
  assert.equal(await page.inputValue("textarea"), "draft");
});

test("large values open shortened, and are saved whole", async (t) => {
  const page = await openConsole(t, url, "editor");
  const binary = createHash("shake256", { outputLength: 1_000_000 }).digest();
  const list = JSON.stringify(Array.from({ length: 150_000 }, (_, nth) => nth));
  for (const value of [binary, list]) {
    await open(page, `large-${value.length}`, value);
    await page.shows("Shortened");
    await page.locator("summary").first().click();
    await page.shows("more added lines");
    assert.ok((await page.textContent("main")).length < 400_000);
    assert.ok((await page.downloaded("Download")).equals(Buffer.from(value)));
  }
  const text = "a long line, ".repeat(5000);
  await open(page, "long", `${text}end`);
  await page.push("Show all");
  await page.shows(", end");
  await page.push("Edit");
  await page.getByLabel("New value").press("Control+End");
  await page.keyboard.type("!");
  await page.push("Save");
  assert.equal(await page.textContent("ins mark"), "!");
  await page.confirm("Save changes");
  assert.equal((await cluster.get("/app/long")).value, base64(`${text}end!`));
});

test("edits and watches work behind nginx under a sub-path", async (t) => {
  const origin = url.replace(":12379", ":18080");
  const folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${name};`).join("");
  const server = `server { listen ${new URL(origin).host}; location /one/ { proxy_pass ${url}/; } location /two/ { proxy_pass ${url}/; } }`;
  const settings = "daemon off; master_process off; pid pid; error_log stderr notice; events {}";
  writeFileSync(`${cluster.dir}/nginx.conf`, `${settings} http { access_log off; ${folders} ${server} }`);
  const nginx = spawn("nginx", ["-p", cluster.dir, "-e", "stderr", "-c", "nginx.conf"], { env: { PATH: `${process.env.PATH}:/usr/sbin` } });
  t.after(() => nginx.kill());
  // nginx listens before its first notice.
  await once(createInterface(nginx.stderr), "line");
  const page = await openConsole(t, `${origin}/one`, "editor");
  await open(page, "proxied", "old");
  await page.getByLabel("New value").fill("new");
  await page.save();
  assert.equal(await cluster.text("/app/proxied"), "new");
  await page.push("Watch");
  await page.shows("Watching");
  await cluster.put("/app/proxied", "just now");
  await page.shows("just now");
  await page.goto(`${origin}/two/console`);
  await page.getByLabel("Password").waitFor();
});
