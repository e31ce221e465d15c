// Keys and values made of markup, control characters, invalid UTF-8, direction marks and formulas stay text.

import assert from "node:assert/strict";
import { test } from "node:test";
import { base64, openConsole, startCluster } from "./support.js";

const STARTS = [
  "<script>document.title=1", "<img src=x onerror=document.title=1>", "<b>&amp;", '"><i x="', "javascript:1", "=1+1", "+1", "-1", "@SUM(1)", " =1",
  "$(echo a)", "`echo a`", "'; echo '", "\\x41\\", "%41#?", "\x1b[31m", "\r\n\t", "\u202egnp.exe", "שלום\u2066", "\ufeff😀",
];
const ENDS = [[], [0], [0x7f], [0xff], [0xc3], [0xc0, 0xaf], [0xed, 0xa0, 0x80], [0xc2, 0x9b], [10], [44, 34, 33]];
const samples = STARTS.flatMap((start) => ENDS.map((end) => Buffer.concat([Buffer.from(start), Buffer.from(end)]))).sort(Buffer.compare);

const cluster = await startCluster(["write"]);

/** The bytes that escaped text stands for. */
function bytesOf(text) {
  const parts = text.split(/(\\\\|\\x..)/);
  return Buffer.concat(parts.map((part, at) => (at % 2 === 0 ? Buffer.from(part) : Buffer.from(part.slice(2) || "5c", "hex"))));
}

async function assertText(page) {
  assert.equal(await page.locator("#panes :is(script, img, b, i)").count(), 0);
  assert.doesNotMatch(await page.locator("body").textContent(), /[^\P{Cc}\n\t]|\p{Cf}|\ufffd/u);
}

async function assertNoFormulas(page, button) {
  const rows = (await page.downloaded(button)).toString().trim().split("\r\n");
  assert.ok(rows.length > samples.length);
  for (const row of rows) assert.match(row, /^("(?!\s*[=+\-@])([^"\p{Cc}]|"")*",?)+$/u);
}

test("200 odd keys and values stay text in pages, commands and downloads", async (t) => {
  const page = await openConsole(t, cluster.urls[0]);
  await cluster.call("lease/grant", { ID: 1, TTL: 3600 });
  await page.go("keys");
  await page.push("Watch");
  await page.shows("Watching");
  for (const sample of samples) {
    const { header } = await cluster.put(sample, sample, 1);
    const cells = page.locator(`tr:has(td:text-is("${header.revision}")) bdi`);
    await cells.first().waitFor();
    assert.deepEqual((await cells.allTextContents()).map(bytesOf), [sample, sample]);
  }
  await page.go("lease/1");
  await assertText(page);
  await page.go("keys");
  await page.push("Show more");
  await page.locator("td a").nth(199).waitFor();
  await assertText(page);
  assert.deepEqual((await page.locator("td a").allTextContents()).map(bytesOf), samples);
  await assertNoFormulas(page, "Download these rows");

  const links = await page.locator("td a").evaluateAll((all) => all.map((link) => link.hash.slice(1)));
  for (const [at, sample] of samples.entries()) {
    await page.go(links[at]);
    await page.push("Edit");
    await page.save();
    await page.shows("version 2");
    assert.equal((await cluster.get(sample)).value, base64(sample));
    await page.getByText("version 1").click();
    await page.locator("ins").first().waitFor();
    await page.push("Copy etcdctl put");
    await assertText(page);
    if (sample.includes(0)) {
      await page.shows("zero byte");
      assert.deepEqual(await page.downloaded("Download"), sample);
      continue;
    }
    cluster.shell(await page.evaluate("navigator.clipboard.readText()"));
    const { value, version } = await cluster.get(sample);
    assert.deepEqual([value, version], [base64(sample), "3"]);
  }

  for (const sample of samples) await cluster.put(Buffer.concat([sample, Buffer.from("/x")]), "");
  await page.go("usage");
  await page.push("Count now");
  await page.shows(`Counted at revision ${(await cluster.call("maintenance/status", {})).header.revision},`);
  await assertText(page);
  await assertNoFormulas(page, "Download CSV");
});

test("an export and an import return the 200 odd keys byte for byte", async (t) => {
  const all = { key: base64("\0"), range_end: base64("\0") };
  await cluster.call("kv/deleterange", all);
  for (const sample of samples) await cluster.put(sample, sample);
  const page = await openConsole(t, cluster.urls[0]);
  await page.go("keys");
  const file = await page.downloaded("Export");
  await cluster.call("kv/deleterange", all);
  await page.choose("Import…", file);
  await page.push("Review");
  await page.shows("200 new");
  await assertText(page);
  await page.confirm("Import");
  const { kvs } = await cluster.call("kv/range", all);
  assert.deepEqual(kvs.map(({ key, value }) => [key, value]), samples.map((sample) => [base64(sample), base64(sample)]));
  await page.getByLabel("Search key names").fill("\\xff");
  await page.keyboard.press("Enter");
  await page.shows("Found:");
  assert.deepEqual((await page.locator(".results a").allTextContents()).map(bytesOf), samples.filter((sample) => sample.includes(0xff)));
});
