// Uses every page as three kinds of users would, and checks accessibility in light and dark, wide and narrow.

import assert from "node:assert/strict";
import { test } from "node:test";
import axe from "axe-core";
import { base64, openConsole, pod, startCluster } from "./support.js";

const POD = "/registry/pods/shop/cart-0";
const ROUTES = `# Routes of the shop's gateway
listen: "0.0.0.0:8443"
tls:
  enabled: true
  min_version: "1.3"
routes:
  - path: "/cart"
    upstream: cart.shop.svc
    timeout_seconds: 2.5
    retries: 2
  - path: "/checkout"
    upstream: checkout.shop.svc
    timeout_seconds: 10
    rate_limit:
      per_second: 200
      burst: 50
`;
const cluster = await startCluster(["write", "read", "off"]);
const [url, readOnlyUrl] = cluster.urls;

for (const [resource, bytes] of Object.entries({ pods: 900, events: 600, configmaps: 350, secrets: 200, deployments: 150, minions: 90, leases: 60 })) {
  const put = (_, nth) => ({ request_put: { key: base64(`/registry/${resource}/shop/item-${nth}`), value: base64("x".repeat(bytes)) } });
  await cluster.call("kv/txn", { success: Array.from({ length: 120 }, put) });
}
await cluster.put(POD, pod("cart:1.4"));
await cluster.put(POD, pod("cart:1.5"));
await cluster.call("lease/grant", { ID: "7587869462843", TTL: 86_400_000 });
await cluster.put("/app/leader", "a", "7587869462843");
await cluster.put("/app/config", '{"id":9007199254740993,"on":["no",{}],"2":1.0}');
await cluster.addUsers();

test("a reader finds their keys, and nothing else", async (t) => {
  const page = await openConsole(t, url);
  await page.signIn("reader", "wrong");
  await page.shows("authentication failed");
  await page.signIn("reader", "reader");
  await page.getByRole("main").getByRole("link", { name: "/app/" }).click();
  await page.getByRole("main").getByRole("link", { name: "config" }).click();
  await page.push("YAML");
  assert.equal(await page.locator("pre").textContent(), 'id: 9007199254740993\n"on":\n  - "no"\n  - {}\n"2": 1.0\n');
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
  await page.save();
  await page.shows("version 2");
  const { value, lease } = await cluster.get("/app/leader");
  assert.deepEqual([value, lease], [base64("b"), "7587869462843"]);
  await cluster.put("/app/leader", "c", lease);
  await page.push("Save");
  await page.shows("Conflict");
  await cluster.put("/app/leader", "d", lease);
  await page.push("Overwrite");
  await page.shows("nothing was written");
  assert.equal((await cluster.get("/app/leader")).value, base64("d"));
});

test("keys are created, and deleted only as confirmed", async (t) => {
  const page = await openConsole(t, url, "editor");
  await page.getByLabel("Prefix").fill("/app/tmp/1");
  await page.push("Open or create key");
  await page.save();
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
  await page.getByText("version 1").click();
  await page.getByText("Download this revision").nth(1).waitFor();
  const changes = page.getByRole("button", { name: /…|Save|Edit|Renew/ });
  assert.equal(await changes.count(), 0);
  for (const hash of ["key//app/config", "keys//app/", "leases", "lease/7587869462843", "users"]) {
    await page.go(hash);
    assert.equal(await changes.count(), 0, hash);
  }
});

test("the overview begins with the worst finding", async (t) => {
  const alarm = { memberID: (await cluster.call("maintenance/status", {})).header.member_id, alarm: "NOSPACE" };
  await cluster.call("maintenance/alarm", { action: "ACTIVATE", ...alarm });
  t.after(() => cluster.call("maintenance/alarm", { action: "DEACTIVATE", ...alarm }));
  const page = await openConsole(t, url, "root");
  await page.shows("endless-leases");
  assert.match(await page.textContent("main"), /^Overviewcritical: /);
});

test("the overview has the doctor's summary", async (t) => {
  const page = await openConsole(t, url, "root");
  await page.shows("3 of 3 voters up; 1 more may fail");
  await page.shows(/^restorable to revision \d+ /);
  assert.deepEqual(await page.locator("dt").allTextContents(), ["Members", "Backups", "Encryption", "Gaps", "Certificates"]);
});

test("the overview shows bad backups as text, and a learner that is down", async (t) => {
  const page = await openConsole(t, url, "root");
  const summary = [{ title: "Backups", text: "<b>none</b>", severity: "critical" }];
  const findings = [{ check: "backups-not-restorable", severity: "critical", subject: "cluster", problem: "Lost.", advice: "Save." }];
  await page.route("**/Backups", (route) => route.fulfill({ json: { is_configured: true, summary, findings } }));
  await page.route("**/Report", async (route) => {
    const report = await (await route.fetch()).json();
    await route.fulfill({ json: { ...report, members: [{ id: "1", name: "standby", is_learner: true, lag: "7" }] } });
  });
  await page.go("overview");
  await page.shows("critical: backups-not-restorable");
  await page.locator("dd.critical", { hasText: "<b>none</b>" }).waitFor();
  await page.getByRole("row", { name: "standby learner, unreachable up to 7" }).waitFor();
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

async function inspect(page, name) {
  for (const [width, colorScheme] of [[1280, "dark"], [390, "light"], [390, "dark"], [1280, "light"]]) {
    await page.setViewportSize({ width, height: 760 });
    await page.emulateMedia({ colorScheme });
    await page.evaluate("scrollTo(0, 0)");
    const { violations } = await page.evaluate("axe.run({ preload: false })");
    assert.deepEqual(violations.map((it) => `${name}: ${it.id}: ${it.nodes[0].html}`), []);
    assert.equal(await page.evaluate("document.documentElement.scrollWidth"), width, name);
    const suffix = { "1280light": "", "390dark": "-phone" }[width + colorScheme];
    if (process.env.SCREENSHOTS && suffix !== undefined) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}${suffix}.png`, fullPage: name !== "review" && name !== "editor" });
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
  await page.shows(/^\d+ to \d+$/);
  for (let reports = 0; reports < 5; reports++) await page.waitForResponse("**/Report");
  await inspect(page, "overview");
  await page.go("usage//registry/");
  await page.confirm("Count now");
  await page.shows("nodes");
  await inspect(page, "usage");
  await page.go("top");
  await page.shows("Hottest keys");
  await inspect(page, "top");
  await page.go("limits");
  await inspect(page, "limits");
  await page.go(`key/${POD}`);
  await page.getByText("version 2").click();
  await inspect(page, "key");
  await cluster.put("/app/gateway/routes.yaml", ROUTES);
  await page.go("key//app/gateway/routes.yaml");
  await page.confirm("Refresh");
  await page.getByLabel("Key tree").getByRole("link", { name: /^app\/\s*3 keys/ }).waitFor();
  await page.push("Folder /registry/pods/");
  await page.getByLabel("New value").fill(ROUTES.replace("2.5", "4.0").replace("retries: 2", "retries: 2\n    sticky: true"));
  await inspect(page, "editor");
  await page.push("Save");
  await page.getByRole("dialog").waitFor();
  await inspect(page, "review");
  for (const hash of ["keys//registry/", "leases", "lease/7587869462843", "users"]) {
    await page.go(hash);
    assert.equal(await page.getByRole("alert").textContent(), "");
    await inspect(page, hash.split("/")[0]);
  }
});

test("good news disappears while the member doesn't answer", async (t) => {
  const page = await openConsole(t, url, "root");
  const disappears = async (text) => {
    await page.shows(text);
    await page.route("**/api/*", (route) => route.abort());
    await page.shows("Out of date");
    await page.getByText(text).first().waitFor({ state: "hidden" });
    await page.unroute("**/api/*");
    await page.shows(text);
  };
  await disappears("Alarms");
  await page.go("keys");
  await page.push("Watch");
  await disappears("Watching");
});
