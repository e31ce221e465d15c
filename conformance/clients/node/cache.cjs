// Caches the keys below cache/, and prints their names after each change. The library resumes the
// watch by itself. The program lists again only after the server has cancelled the watch.
'use strict';
const { once } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');
const { Etcd3 } = require('etcd3');

const PREFIX = 'cache/';
const RETRY_MILLIS = 200;
const client = new Etcd3({ hosts: process.env.ETCDCTL_ENDPOINTS });

async function follow() {
  const { kvs, header } = await client.getAll().prefix(PREFIX).exec();
  const keys = new Set(kvs.map((kv) => kv.key.toString()));
  const print = () => console.error([...keys].sort().join(' '));
  // Programs often keep revisions as numbers, which are exact up to 2^53.
  const next = String(Number(header.revision) + 1);
  const watcher = client.watch().prefix(PREFIX).startRevision(next).watcher();
  watcher.once('connected', print);
  watcher.on('put', (kv) => print(keys.add(kv.key.toString())));
  watcher.on('delete', (kv) => print(keys.delete(kv.key.toString())));
  await once(watcher, 'error');
}

(async () => {
  for (;;) {
    await follow().catch((error) => console.error(error.message));
    await sleep(RETRY_MILLIS);
  }
})();
