// The console on three members with client certificates and JWTs.

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { after, test } from "node:test";
import { openConsole, startCluster } from "./support.js";

const dir = mkdtempSync(`${tmpdir()}/certificates-`);
after(() => rmSync(dir, { recursive: true }));
const openssl = (line) => execSync(`openssl ${line}`, { cwd: dir, stdio: "pipe" });
const issue = (name, more = "") => openssl(`req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=${name} -keyout ${name}.key -out ${name}.crt ${more}`);
issue("ca");
for (const name of ["server", "editor"]) issue(name, "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE");

const secure = (url) => `${url.replace("http:", "https:").replace(/:12379$/, "")}:12479`;
const cluster = await startCluster(["write", "write", "write"], {
  "listen-client-urls": (host) => `${host}:12379,${secure(host)}`,
  "cert-file": `${dir}/server.crt`,
  "key-file": `${dir}/server.key`,
  "trusted-ca-file": `${dir}/ca.crt`,
  "client-cert-auth": true,
  "auth-token": `jwt,priv-key=${dir}/server.key,sign-method=ES256,ttl=1h`,
});
await cluster.addUsers();

test("a certificate's user undoes a deletion at each member, and a JWT is valid at all", async (t) => {
  for (const origin of cluster.urls.map(secure)) {
    await cluster.put("/app/key", origin);
    const clientCertificates = [{ origin, certPath: `${dir}/editor.crt`, keyPath: `${dir}/editor.key` }];
    const page = await openConsole(t, origin, undefined, { clientCertificates, ignoreHTTPSErrors: true });
    await page.go("keys//app/");
    assert.match(await page.textContent("#session"), /editor/);
    await page.push("Delete all…");
    await page.confirm("Delete 1 key");
    await page.push("Undo…");
    await page.confirm("Undo 1 change");
    assert.equal(await cluster.text("/app/key"), origin);
    const { token } = await cluster.call("auth/authenticate", { name: "root", password: "root" });
    await page.evaluate((token) => sessionStorage.setItem(`sternpost-token ${location.pathname}`, token), token);
    await page.go("users");
    await page.shows("New user…");
  }
});
