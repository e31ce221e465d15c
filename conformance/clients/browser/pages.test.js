// Uses every page as three kinds of users would, and checks accessibility in light and dark, wide and narrow.

import assert from "node:assert/strict";
import { test } from "node:test";
import axe from "axe-core";
import { base64, openConsole, startCluster } from "./support.js";

const POD = "/registry/pods/shop/cart-0";
const cluster = await startCluster(["write", "read", "off"]);
const [url, readOnlyUrl] = cluster.urls;

/** A protobuf field with fewer than 128 bytes of content. */
const field = (number, ...parts) => String.fromCharCode(number * 8 + 2, parts.join("").length) + parts.join("");
function pod(image) {
  const metadata = field(1, field(1, "cart-0"), field(3, "shop"), field(11, field(1, "app"), field(2, "cart")));
  const spec = field(2, field(2, field(1, "cart"), field(2, image)), field(10, "node-3"));
  return `k8s\0${field(1, field(1, "v1"), field(2, "Pod"))}${field(2, metadata, spec, field(3, field(1, "Running")))}`;
}

for (const [resource, bytes] of Object.entries({ pods: 900, events: 600, configmaps: 350, secrets: 200, deployments: 150, minions: 90, leases: 60 })) {
  const put = (_, nth) => ({ request_put: { key: base64(`/registry/${resource}/shop/item-${nth}`), value: base64("x".repeat(bytes)) } });
  await cluster.call("kv/txn", { success: Array.from({ length: 120 }, put) });
}
await cluster.put(POD, pod("cart:1.4"));
await cluster.put(POD, pod("cart:1.5"));
await cluster.call("lease/grant", { ID: "7587869462843", TTL: 86_400_000 });
await cluster.put("/app/leader", "a", "7587869462843");
await cluster.put("/app/config", '{"id":9007199254740993,"on":["no",{}],"2":1.0}');
for (const [user, right] of [["reader", "read"], ["editor", "readwrite"]]) {
  cluster.shell(`etcdctl user add ${user}:${user}; etcdctl role add ${user}s; etcdctl user grant-role ${user} ${user}s`);
  cluster.shell(`etcdctl role grant-permission ${user}s --prefix ${right} /app/`);
}
cluster.shell("etcdctl user add root:root; etcdctl auth enable");
await cluster.logIn("root");

test("a reader finds their keys, and nothing else", async (t) => {
  const page = await openConsole(t, url);
  await page.signIn("reader", "wrong");
  await page.shows("authentication failed");
  await page.signIn("reader", "reader");
  await page.getByRole("link", { name: "/app/" }).click();
  await page.getByRole("link", { name: "config" }).click();
  await page.push("YAML");
  assert.equal(await page.locator("pre").textContent(), 'id: 9007199254740993\n"on":\n  - "no"\n  - {}\n"2": 1.0');
  await page.push("Save");
  await page.shows("permission denied");
  for (const hash of [`key/${POD}`, "usage", "overview"]) {
    await page.go(hash);
    await page.shows("permission denied");
  }
  await page.push("Sign out");
  await page.getByLabel("Password").waitFor();
});

test("an edit keeps the lease, and never overwrites another change", async (t) => {
  const page = await openConsole(t, url, "editor");
  await page.go("key//app/leader");
  await page.getByLabel("New value").fill("b");
  await page.push("Save");
  await page.shows("version 2");
  const { value, lease } = await cluster.get("/app/leader");
  assert.deepEqual([value, lease], [base64("b"), "7587869462843"]);
  await cluster.put("/app/leader", "c", lease);
  await page.push("Save");
  await page.shows("Conflict");
  assert.equal((await cluster.get("/app/leader")).value, base64("c"));
});

test("keys are created, and deleted only as confirmed", async (t) => {
  const page = await openConsole(t, url, "editor");
  await page.getByLabel("Prefix").fill("/app/tmp/1");
  await page.push("Open or create key");
  await page.push("Save");
  await page.shows("version 1");
  await page.go("keys//app/tmp/");
  await page.push("Delete all…");
  await page.getByRole("dialog").waitFor();
  await page.keyboard.press("Enter");
  await page.push("Delete all…");
  await page.getByRole("dialog").waitFor();
  await cluster.put("/app/tmp/2", "");
  await page.push("Delete 1 key");
  await page.shows("Nothing was deleted");
  await page.push("Delete all…");
  await page.push("Delete 2 keys");
  await page.shows("0 keys");
  await page.go("key//app/tmp/1");
  await page.shows(/Revision \d+: deleted/);
});

test("a read-only console searches, pages, watches and compares", async (t) => {
  const page = await openConsole(t, readOnlyUrl, "root");
  await page.go("keys");
  await page.getByLabel("Prefix").fill("/registry/pods/shop/it");
  await page.keyboard.press("Enter");
  await page.shows("120 keys");
  await page.push("Show more");
  await page.shows("item-99");
  await page.push("Watch");
  await page.shows("Watching");
  await cluster.put("/registry/pods/shop/item-1", "just now");
  await page.shows("just now");
  await page.go(`key/${POD}`);
  await page.shows("nodeName: node-3");
  await page.getByText("version 2").click();
  assert.match(await page.locator("del").textContent(), /image: "cart:1.4"/);
  assert.match(await page.locator("ins").textContent(), /image: "cart:1.5"/);
  assert.equal(await page.getByRole("button", { name: /Save|Delete/ }).count(), 0);
});

async function inspect(page, name) {
  for (const [width, colorScheme] of [[1100, "dark"], [390, "light"], [390, "dark"], [1100, "light"]]) {
    await page.setViewportSize({ width, height: 400 });
    await page.emulateMedia({ colorScheme });
    const { violations } = await page.evaluate("axe.run({ preload: false })");
    assert.deepEqual(violations.map((it) => `${name}: ${it.id}: ${it.nodes[0].html}`), []);
    assert.equal(await page.evaluate("document.documentElement.scrollWidth"), width, name);
    const suffix = { "1100light": "", "390dark": "-phone" }[width + colorScheme];
    if (process.env.SCREENSHOTS && suffix !== undefined) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}${suffix}.png`, fullPage: true });
  }
}

test("every page is accessible", async (t) => {
  const page = await openConsole(t, url);
  const load = setInterval(() => Math.random() < 0.6 && cluster.put("/registry/leases/shop/item-1", "renewed"), 100);
  t.after(() => clearInterval(load));
  await page.evaluate(axe.source);
  await inspect(page, "sign-in");
  await page.signIn("root", "root");
  await page.shows("endless-leases");
  await page.shows("min ago");
  for (let reports = 0; reports < 5; reports++) await page.waitForResponse("**/Report");
  await inspect(page, "overview");
  await page.go("usage//registry/");
  await page.push("Count now");
  await page.shows("nodes");
  await inspect(page, "usage");
  await page.go(`key/${POD}`);
  await page.getByText("version 2").click();
  await inspect(page, "key");
  for (const hash of ["keys//registry/", "leases", "lease/7587869462843", "users"]) {
    await page.go(hash);
    assert.equal(await page.getByRole("alert").textContent(), "");
    await inspect(page, hash.split("/")[0]);
  }
});
