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

test("a size keeps its unit, and a removal names and takes only its rule", async (t) => {
  const page = await openConsole(t, url, "root");
  const limit = page.getByLabel("Limit", { exact: true });
  await page.go("limits");
  for (const [size, shown, warns] of [["500MiB", "524.3 MB", false], ["0.4 GB", "400 MB", true]]) {
    await page.push("Set limit…");
    await page.locator("dialog").getByLabel("Prefix").fill("/app/");
    await limit.pressSequentially(size);
    await page.push("Set limit");
    await page.shows("The limit must be a whole number");
    await page.locator("dialog select").selectOption("Quota of bytes");
    await page.getByLabel("Only warn").setChecked(warns);
    await page.confirm("Set limit");
    await page.shows(shown);
  }
  await page.getByRole("button", { name: "Remove…" }).last().click();
  assert.match(await page.locator("dialog").innerText(), /warning\?\s+Quota of bytes: 400 MB for the prefix\s+\/app\//);
  await page.confirm("Remove limit");
  await page.shows("1 rule");
  await page.shows("524.3 MB");
});

test("other users see neither page", async (t) => {
  const page = await openConsole(t, url, "editor");
  for (const hash of ["top", "limits"]) {
    await page.go(hash);
    await page.shows("permission denied");
  }
});
