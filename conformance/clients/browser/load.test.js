// Finds a busy client on the page Top, limits it, and removes the rule on the page Limits.

import assert from "node:assert/strict";
import { test } from "node:test";
import { openConsole, startCluster } from "./support.js";

const cluster = await startCluster(["write", "off", "off"]);
const [url] = cluster.urls;
await cluster.addUsers();

test("root finds a client and limits it", async (t) => {
  const page = await openConsole(t, url, "root");
  let isBusy = true;
  const load = (async () => {
    while (isBusy) await cluster.put("/app/<b>hot", "v");
  })();
  await page.go("top");
  await page.getByRole("link", { name: "/app/<b>hot" }).waitFor();
  await page.pushIn("user:root", "Limit…");
  isBusy = false;
  await load;
  await page.getByLabel("Limit", { exact: true }).fill("1000");
  await page.confirm("Set limit");
  await page.go("limits");
  assert.match(await page.locator("tbody").innerText(), /user:root\s+Writes per second\s+1,000\s+never\s+enforces/);
  await page.push("Remove…");
  await page.confirm("Remove limit");
  await page.shows("No client or prefix is limited.");
});

test("other users see neither page", async (t) => {
  const page = await openConsole(t, url, "editor");
  for (const hash of ["top", "limits"]) {
    await page.go(hash);
    await page.shows("permission denied");
  }
});
