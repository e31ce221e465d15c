// Each action as root, as a user who may write /app/, and as one who may only read it.

import assert from "node:assert/strict";
import { test } from "node:test";
import { base64, openConsole, startCluster } from "./support.js";

// Imports must adapt to a low limit.
const cluster = await startCluster(["write"], { "max-txn-ops": 50 });
const [url] = cluster.urls;
await cluster.addUsers();
await cluster.put("/app/deep/er/Needle", "12345");
await cluster.put("/secret/needle", "x");

const fileOf = (pairs) => JSON.stringify({ kvs: pairs.map(([key, value, lease]) => ({ key: base64(key), value: base64(value), lease })) });

function testWithEachUser(title, run) {
  for (const user of ["root", "editor", "reader"]) {
    test(`${user}: ${title}`, async (t) => {
      const page = await openConsole(t, url, user);
      const writes = user !== "reader";
      /** Confirms a dialog, which the server refuses for the reader. */
      const attempt = async (action) => {
        if (writes) return page.confirm(action);
        await page.push(action);
        await page.shows("permission denied");
        await page.push("Cancel");
      };
      await run({ page, user, writes, attempt });
    });
  }
}

testWithEachUser("the tree, the search and the export show the readable keys", async ({ page, user }) => {
  await page.go("keys//app/deep/");
  const tree = page.getByLabel("Key tree");
  await tree.getByRole("link", { name: /Needle\s*5 B/ }).click();
  assert.equal(await page.inputValue("textarea"), "12345");
  await tree.locator("[aria-current]").getByText("Needle").waitFor();
  assert.equal(await tree.getByText("secret/").count(), Number(user === "root"));
  await page.push("Folder /app/deep/");
  await tree.getByText("Needle").waitFor({ state: "detached" });
  await page.getByLabel("Search key names").fill("needl");
  await page.keyboard.press("Enter");
  await page.shows("Found:");
  assert.deepEqual(await page.locator(".results a").allTextContents(), ["/app/deep/er/Needle", ...(user === "root" ? ["/secret/needle"] : [])]);
  await page.getByLabel("Only in").check();
  await page.shows("Found: 1 of 1 key");
  await page.go("keys//app/deep/");
  assert.deepEqual(JSON.parse(await page.downloaded("Export")).kvs, [{ key: base64("/app/deep/er/Needle"), value: base64("12345") }]);
  await page.go("keys//secret/");
  if (user === "root") return assert.equal(JSON.parse(await page.downloaded("Export")).count, 1);
  await page.push("Export");
  await page.shows("permission denied");
});

testWithEachUser("save, upload and restore", async ({ page, user, writes, attempt }) => {
  const key = `/app/${user}`;
  await cluster.put(key, "first");
  await cluster.put(key, "second");
  await page.go(`key/${key}`);
  await page.getByLabel("New value").fill("typed");
  await page.push("Save");
  await attempt("Save changes");
  assert.equal(await cluster.text(key), writes ? "typed" : "second");
  await page.choose("Upload…", "\0\r");
  await attempt("Save changes");
  assert.equal(await cluster.text(key), writes ? "\0\r" : "second");
  await cluster.call("kv/deleterange", { key: base64(key) });
  await page.getByText("version 1").click();
  await page.push("Restore this revision…");
  await attempt("Restore");
  assert.equal(await cluster.text(key), writes ? "first" : undefined);
});

testWithEachUser("an import overwrites and drops leases only on request", async ({ page, user, writes }) => {
  const prefix = `/app/import-${user}/`;
  await cluster.put(`${prefix}old`, "kept");
  await page.go(`keys/${prefix}`);
  for (const [boxes, expected] of [[[], ["kept", "2", undefined]], [["Overwrite 1 key", "Also create 1 key"], ["1", "2", "3"]]]) {
    await page.choose("Import…", fileOf([["old", "1"], ["new", "2"], ["lock", "3", 7]]));
    await page.getByLabel("Import under").fill(prefix);
    await page.push("Review");
    for (const box of boxes) await page.getByLabel(box).check();
    await page.confirm("Import");
    await page.shows(writes ? "Imported" : "permission denied");
    const values = await Promise.all(["old", "new", "lock"].map((name) => cluster.text(prefix + name)));
    assert.deepEqual(values, writes ? expected : ["kept", undefined, undefined]);
  }
});

testWithEachUser("leases are granted, attached, renewed, detached and revoked", async ({ page, user, writes, attempt }) => {
  const [key, other] = [`/app/leased-${user}`, `/app/attached-${user}`];
  await page.go("leases");
  await page.push("New lease…");
  await page.confirm("Grant lease");
  const lease = page.url().split("/").at(-1);
  await cluster.put(key, "v", lease);
  await cluster.put(other, "v");
  await page.go(`lease/${lease}`);
  await page.push("Attach key…");
  await page.getByLabel("Existing key").fill(other);
  await attempt("Attach");
  assert.equal((await cluster.get(other)).lease, writes ? lease : undefined);
  await page.push("Renew");
  await page.shows(writes ? "Renewed" : "permission denied");
  await page.pushIn(key, "Detach…");
  await attempt("Detach");
  assert.equal((await cluster.get(key)).lease, writes ? undefined : lease);
  await page.push("Revoke…");
  await attempt("Revoke lease");
  assert.deepEqual([await cluster.text(key), await cluster.text(other)], ["v", writes ? undefined : "v"]);
});

test("an import refuses damaged files, and stops at a concurrent change", async (t) => {
  const page = await openConsole(t, url, "editor");
  const good = ["/app/raced", "imported"];
  for (const file of ["", "null", fileOf([good]).slice(0, -2), fileOf([good, good]), fileOf([good, ["", ""]]), '{"kvs":[{"key":"aw==","value":1234}]}']) {
    await page.choose("Import…", file);
    await page.shows("not a valid export");
  }
  await page.choose("Import…", fileOf([good]));
  await page.push("Review");
  await page.shows("1 new");
  await cluster.put("/app/raced", "concurrent");
  await page.confirm("Import");
  await page.shows("ended after 0 of 1 key");
  assert.equal(await cluster.text("/app/raced"), "concurrent");
  await page.choose("Import…", cluster.shell("etcdctl --user root:root get --prefix /app/deep/ -w json"));
  await page.push("Review");
  await page.shows("0 new, 0 different, 1 unchanged");
});

test("an import warns if etcdctl has left out keys or values", async (t) => {
  const page = await openConsole(t, url, "editor");
  for (const name of ["a", "b"]) await cluster.put(`/app/partial/${name}`, name);
  for (const flag of ["--keys-only", "--limit=1"]) {
    await page.choose("Import…", cluster.shell(`etcdctl --user root:root get --prefix /app/partial/ -w json ${flag}`));
    await page.shows(flag.split("=")[0]);
    await page.push("Cancel");
  }
  cluster.shell("etcdctl --user root:root del --prefix /app/partial/");
});

test("a search pauses, stops and continues", async (t) => {
  const page = await openConsole(t, url, "editor");
  await page.go("keys//app/many/");
  await page.choose("Import…", fileOf(Array.from({ length: 250 }, (_, nth) => [`/app/many/hay-${nth}`, ""])));
  await page.push("Review");
  await page.confirm("Import");
  await page.push("More keys");
  await page.getByLabel("Key tree").getByText("hay-249").waitFor();
  await page.getByLabel("Search key names").fill("hay");
  await page.keyboard.press("Enter");
  await page.shows("Paused: 200 of");
  // The next request gets no answer.
  await page.route("**/Search", () => {});
  await page.push("Continue");
  await page.push("Stop search");
  await page.unroute("**/Search");
  await page.push("Continue");
  await page.shows("Found: 250 of");
});

test("usage opens where the tree branches, and shows a heavy key", async (t) => {
  await cluster.put("compact_rev_key", "1");
  for (let nth = 0; nth < 20; nth++) await cluster.put("/app/hot", "x".repeat(1000));
  const page = await openConsole(t, url, "root");
  await page.go("usage");
  await page.confirm("Count now");
  assert.equal(await page.getByLabel("Path").textContent(), "All keys › /");
  await page.go("usage//app/");
  assert.equal(await page.locator(".treemap a").first().getAttribute("href"), "#key//app/hot");
});

test("root manages users and roles", async (t) => {
  const page = await openConsole(t, url, "root");
  const submit = async (fields, action) => {
    for (const [label, value] of Object.entries(fields)) await page.getByRole("dialog").getByLabel(label).fill(value);
    await page.confirm(action);
  };
  const reads = (password) => cluster.shell(`etcdctl --user job:${password} get /secret/needle --print-value-only`).toString();
  await page.go("users");
  await page.push("New role…");
  await submit({ Name: "batch" }, "Add role");
  await page.pushIn("batch", "Grant permission…");
  await submit({ "Key or prefix": "/secret/" }, "Grant");
  await page.push("New user…");
  await submit({ Name: "job", "New password": "one", Repeat: "one" }, "Add user");
  await page.pushIn("job", "Grant role…");
  await page.getByRole("combobox").selectOption("batch");
  await page.confirm("Grant");
  assert.equal(reads("one"), "x\n");
  await page.pushIn("job", "Password…");
  await submit({ "New password": "two", Repeat: "two" }, "Change password");
  assert.equal(reads("two"), "x\n");
  await page.pushIn("batch", "Revoke…");
  await page.confirm("Revoke permission");
  assert.throws(() => reads("two"), /permission denied/);
  await page.pushIn("job", "Revoke…");
  await page.confirm("Revoke role");
  assert.equal((await cluster.call("auth/user/get", { name: "job" })).roles, undefined);
  for (const [name, kind] of [["job", "user"], ["batch", "role"]]) {
    await page.pushIn(name, "Delete…");
    await page.confirm(`Delete ${kind}`);
    assert.ok(!(await cluster.call(`auth/${kind}/list`, {}))[`${kind}s`].includes(name));
  }
});

for (const user of ["editor", "reader"]) {
  test(`${user}: users and roles can't be changed`, async (t) => {
    const page = await openConsole(t, url, user);
    await page.go("users");
    assert.equal(await page.getByRole("main").getByRole("button").count(), 0);
    const request = { name: "reader", user, role: "readers", password: "x", perm: { key: "aw==" } };
    const methods = "UserAdd UserDelete UserChangePassword UserGrantRole UserRevokeRole RoleAdd RoleDelete RoleGrantPermission RoleRevokePermission";
    for (const method of methods.split(" ")) {
      await assert.rejects(page.evaluate(async (parts) => (await import("./api.js")).call(...parts), [method, request]), /permission denied/);
    }
  });
}
