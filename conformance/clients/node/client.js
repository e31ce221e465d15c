// Tests the Node client etcd3 against the server that the environment variables of etcdctl name.
'use strict';
const assert = require('node:assert/strict');
const { once } = require('node:events');
const fs = require('node:fs');
const { Etcd3, EtcdLeaseInvalidError } = require('etcd3');

const read = (name) => (process.env[name] ? fs.readFileSync(process.env[name]) : undefined);
const [username, password] = (process.env.ETCDCTL_USER ?? '').split(':');
const client = new Etcd3({
  // grpc-js sends the host as TLS's server name, and Node.js refuses an IP address there.
  hosts: process.env.ETCDCTL_ENDPOINTS.replace('https://127.0.0.1:', 'https://localhost:'),
  credentials: process.env.ETCDCTL_CACERT && {
    rootCertificate: read('ETCDCTL_CACERT'),
    certChain: read('ETCDCTL_CERT'),
    privateKey: read('ETCDCTL_KEY'),
  },
  auth: username ? { username, password } : undefined,
});
const space = client.namespace('node/');

const scenarios = {
  'keys, ranges, old values': async () => {
    await space.delete().all();
    for (const number of [1, 2, 3]) await space.put(`a${number}`).value(number);
    assert.equal(await space.get('a2').number(), 2);
    assert.equal(await space.get('none').string(), null);
    assert.deepEqual(await space.getAll().prefix('a').sort('Key', 'Descend').limit(2).keys(), ['a3', 'a2']);
    assert.equal(await space.getAll().count(), 3);
    const before = await space.put('a1').value('x').getPrevious();
    assert.equal(before.value.toString(), '1');
    assert.equal((await space.delete().key('a1').getPrevious()).length, 1);
  },
  transactions: async () => {
    const claim = () => space.if('t', 'Create', '==', 0).then(space.put('t').value('1')).else(space.get('t')).commit();
    assert.equal((await claim()).succeeded, true);
    const late = await claim();
    assert.equal(late.succeeded, false);
    assert.equal(late.responses[0].response_range.kvs[0].value.toString(), '1');
  },
  'software transactional memory': async () => {
    await space.put('n').value(0);
    const add = () => space.stm({ retries: 50 }).transact(async (tx) => tx.put('n').value((await tx.get('n').number()) + 1));
    await Promise.all([add(), add(), add(), add()]);
    assert.equal(await space.get('n').number(), 4);
  },
  'watches from now and from the past': async () => {
    const first = await space.put('w/1').value('1');
    const past = await space.watch().prefix('w/').startRevision(first.header.revision).create();
    const [old] = await once(past, 'put');
    assert.equal(old.value.toString(), '1');
    const now = await space.watch().key('w/1').withPreviousKV().only('delete').create();
    const gone = once(now, 'delete');
    await space.put('w/1').value('2');
    await space.delete().key('w/1');
    assert.equal((await gone)[1].value.toString(), '2');
    await Promise.all([past.cancel(), now.cancel()]);
  },
  'leases with keep-alive': async () => {
    const lease = space.lease(10);
    await lease.put('l').value('1');
    await lease.keepaliveOnce();
    assert.equal(await space.get('l').string(), '1');
    await lease.revoke();
    assert.equal(await space.get('l').string(), null);
    await assert.rejects(client.leaseClient.leaseRevoke({ ID: '7' }), EtcdLeaseInvalidError);
  },
  'locks and elections': async () => {
    await space.lock('lock').do(async () => {
      await assert.rejects(space.lock('lock').acquire(), /lock/i);
    });
    const election = space.election('election');
    const campaign = election.campaign('me');
    await once(campaign, 'elected');
    assert.equal(await election.leader(), 'me');
    await campaign.resign();
    assert.equal(await election.leader(), undefined);
  },
  'status, hash, roles': async () => {
    const status = await client.maintenance.status();
    assert.match(status.version, /^3\./);
    await client.maintenance.hash();
    const role = await client.role('node').create();
    await role.grant({ permission: 'Read', range: client.range({ prefix: 'node/' }) });
    assert.equal((await role.permissions()).length, 1);
    await role.delete();
  },
};

(async () => {
  for (const [name, run] of Object.entries(scenarios)) {
    await run();
    console.log(`ok etcd3 for Node: ${name}`);
  }
  client.close();
})().catch((error) => {
  console.error(error);
  process.exit(1);
});
