// A new user makes mistakes, and the server has bad moments.

import assert from "node:assert/strict";
import { test } from "node:test";
import { base64, openConsole, startCluster } from "./support.js";

const cluster = await startCluster(["write"]);
const [url] = cluster.urls;
const putAll = (keys, value = "old") => Promise.all(keys.map((key) => cluster.put(key, value)));
const texts = (keys) => Promise.all(keys.map(cluster.text));

async function open(t, hash, user) {
  const page = await openConsole(t, url, user);
  await page.go(hash);
  return page;
}

test("deleting a prefix ends with an undo, which keeps newer writes", async (t) => {
  const keys = ["a", "b", "c", "d", "e"].map((name) => `/shop/${name}`);
  const [living, ending] = await Promise.all([1, 2].map(async () => (await cluster.call("lease/grant", { TTL: 3600 })).ID));
  await Promise.all([putAll(keys.slice(0, 3)), cluster.put(keys[3], "old", living), cluster.put(keys[4], "old", ending)]);
  const page = await open(t, "keys//shop/");
  await page.push("Delete all…");
  await page.push("Delete 5 keys");
  await page.shows(/Deleted 5 keys at revision \d+/);
  await page.push("Undo…");
  await page.shows("restore  /shop/a");
  await putAll(keys.slice(1, 3), "new");
  await cluster.call("kv/deleterange", { key: base64(keys[2]) });
  await cluster.call("lease/revoke", { ID: ending });
  await page.push("Undo 5 changes");
  await page.shows("Skipped 3 keys");
  await page.confirm("Close");
  assert.deepEqual(await texts(keys), ["old", "new", undefined, "old", undefined]);
  assert.equal((await cluster.get(keys[3])).lease, living);
});

test("recent changes list deleted keys, and undo a transaction", async (t) => {
  const keys = ["/txn/deleted", "/txn/replaced", "/txn/created"];
  await putAll(keys.slice(0, 2));
  const puts = keys.slice(1).map((key) => ({ request_put: { key: base64(key), value: base64("wrong") } }));
  const { header } = await cluster.call("kv/txn", { success: [{ request_delete_range: { key: base64(keys[0]) } }, ...puts] });
  const page = await open(t, "keys//txn/");
  await page.push("Show recent changes");
  const row = page.getByRole("row", { name: new RegExp(`^${header.revision} 2 1 /txn/deleted`) });
  await row.getByRole("button").click();
  await page.confirm("Undo 3 changes");
  assert.deepEqual(await texts(keys), ["old", "old", undefined]);
});

test("a watch resumes after a restart, and marks a gap", async (t) => {
  const page = await open(t, "keys//watched/");
  await page.push("Watch");
  await page.shows("Watching");
  await cluster.restart(0);
  await cluster.put("/watched/a", "after the restart");
  await page.shows("after the restart");
  await page.push("Stop");
  await page.shows("Stopped");
  await cluster.put("/watched/a", "lost");
  await cluster.call("kv/compaction", { revision: (await cluster.put("/watched/a", "kept")).header.revision });
  await page.push("Watch");
  await page.shows("Gap: the changes are compacted");
  await page.shows("kept");
});

test("a lease counts down and expires", async (t) => {
  const page = await open(t, "leases");
  const { ID } = await cluster.call("lease/grant", { TTL: 8 });
  await cluster.put("/leased", "", ID);
  await page.go(`lease/${ID}`);
  for (const text of ["1 key", /[0-3] of 8 s/, "expired", "0 keys"]) await page.shows(text);
});

test("Refresh repeats a search", async (t) => {
  await cluster.put("/found/needle", "");
  const page = await open(t, "keys");
  await page.getByLabel("Search key names").fill("needle");
  await page.keyboard.press("Enter");
  await page.shows("Found: 1 of");
  await cluster.call("kv/deleterange", { key: base64("/found/needle") });
  await page.push("Refresh");
  await page.shows("Found: 0 of");
});

test("Delete all takes the prefix that is typed", async (t) => {
  const keys = ["/typed/keep", "/typed/tmp/1"];
  await putAll(keys);
  const page = await open(t, "keys//typed/");
  await page.getByLabel("Prefix").fill("/typed/tmp/");
  await page.push("Delete all…");
  await page.confirm("Delete 1 key");
  assert.deepEqual(await texts(keys), ["old", undefined]);
});

test("a save ends if the server is frozen, and succeeds after a lost answer", async (t) => {
  const page = await open(t, "key//frozen");
  await page.getByLabel("New value").fill("first");
  await page.push("Save");
  await page.getByRole("dialog").waitFor();
  cluster.members[0].kill("SIGSTOP");
  await page.push("Save changes");
  await page.shows("doesn't answer").finally(() => cluster.members[0].kill("SIGCONT"));
  await page.confirm("Save changes");
  await page.getByLabel("New value").fill("second");
  await page.push("Save");
  await page.getByRole("dialog").waitFor();
  await page.route("**/api/Txn", (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await page.push("Save changes");
  await page.shows("doesn't answer");
  assert.equal(await cluster.text("/frozen"), "second");
  await page.confirm("Save changes");
  await page.shows("Saved.");
});

test("a restore replaces an open draft", async (t) => {
  for (const value of ["first", "second"]) await cluster.put("/drafted", value);
  const page = await open(t, "key//drafted");
  await page.getByLabel("New value").fill("draft");
  await page.getByText("version 1").click();
  await page.push("Restore this revision…");
  await page.shows("discards your unsaved changes");
  await page.confirm("Restore");
  assert.equal(await page.inputValue("textarea"), "first");
});

test("Top keeps its scroll position on a phone", async (t) => {
  const page = await open(t, "top");
  await page.setViewportSize({ width: 360, height: 640 });
  const table = page.locator(".scroll").first();
  await table.evaluate((it) => Object.assign(it, { scrollLeft: 100, id: "old" }).id);
  await page.locator("#old").waitFor({ state: "detached" });
  assert.equal(await table.evaluate((it) => it.scrollLeft), 100);
});

test("wrong input gets a sentence", async (t) => {
  const { ID } = await cluster.call("lease/grant", { ID: "3735928559", TTL: 3600 });
  const page = await open(t, `lease/${BigInt(ID).toString(16)}`);
  await page.shows("of 3,600 s");
  await page.go("lease/lock");
  await page.shows("This is not a lease ID");
  for (const bytes of [1_600_000, 3_000_000]) {
    await page.go("key//large");
    await page.choose("Upload…", "\0".repeat(bytes));
    await page.push("Save changes");
    await page.shows("The value is too large for the server");
  }
  await cluster.call("auth/role/add", { name: "reversed" });
  await page.go("users");
  await page.pushIn("reversed", "Grant permission…");
  await page.getByLabel("Scope").selectOption("a range");
  await page.getByLabel("Key or prefix").fill("b");
  await page.getByLabel("End, exclusive").fill("a");
  await page.push("Grant");
  await page.shows("must come after its first key");
});

test("a grant keeps the right that the role has", async (t) => {
  cluster.shell("etcdctl role add both; etcdctl role grant-permission both --prefix read /both/");
  const page = await open(t, "users");
  await page.pushIn("both", "Grant permission…");
  await page.getByLabel("Right").selectOption("write");
  await page.getByLabel("Key or prefix").fill("/both/");
  await page.confirm("Grant");
  await page.shows("read and write the prefix /both/");
});

// The remaining tests need the users that this one sets up.
test("authentication is enabled once root exists", async (t) => {
  await putAll(["/range/a", "/range/b", "/range/c"]);
  cluster.shell("etcdctl user add ranger:ranger; etcdctl role add ranger; etcdctl user grant-role ranger ranger; etcdctl role grant-permission ranger readwrite /range/a /range/c");
  const page = await open(t, "users");
  await page.shows("To enable it, add the user root");
  await page.push("New user…");
  for (const label of ["Name", "New password", "Repeat"]) await page.getByRole("dialog").getByLabel(label).fill("root");
  await page.confirm("Add user");
  await page.push("Enable authentication…");
  await page.confirm("Enable authentication");
  await page.signIn("root", "root");
  await page.shows("Sign out");
});

test("the tree lists the keys of a permission for a range", async (t) => {
  const page = await open(t, "keys", "ranger");
  const links = page.getByLabel("Key tree").getByRole("link");
  await links.first().waitFor();
  assert.deepEqual(await links.allTextContents(), ["/range/a", "/range/b"]);
});

test("another user doesn't get the draft of an ended session", async (t) => {
  const page = await open(t, "key//range/a", "root");
  await page.getByLabel("New value").fill("secret draft");
  cluster.shell("echo new | etcdctl --user root:root user passwd root --interactive=false");
  await page.push("Save");
  await page.shows("Your session has expired");
  await page.locator("h1").evaluate((title) => title.remove());
  await page.signIn("ranger", "ranger");
  await page.locator("h1").waitFor();
  assert.equal(await page.inputValue("textarea"), "old");
});
