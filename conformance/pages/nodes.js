// A cluster of the test's own, on one member of etcd.
'use strict';
const { spawn } = require('child_process');
const { once } = require('events');
const fs = require('fs');
const path = require('path');
const { Broker, free_port } = require('./broker.js');
const { Api, until } = require('./seed.js');
const { equal } = require('./walks.js');

/**
 * Starts a node for each of the HTTP ports, of which mq0 leads. `kept` gets all that has to be ended. `in_sync` waits until all
 * nodes are, and returns the leader's name.
 */
async function start_cluster(parent, ports, flags, kept) {
  const folder = fs.mkdtempSync(path.join(parent, 'cluster-'));
  const [clients, peers] = [`http://127.0.0.1:${await free_port()}`, `http://127.0.0.1:${await free_port()}`];
  const etcd = spawn('etcd', ['--data-dir', path.join(folder, 'etcd'), '--initial-cluster', `default=${peers}`, '--listen-client-urls', clients,
    '--advertise-client-urls', clients, '--listen-peer-urls', peers, '--initial-advertise-peer-urls', peers], { stdio: 'ignore' });
  await once(etcd, 'spawn');
  kept({ end: () => etcd.kill('SIGKILL') && once(etcd, 'exit') });
  await until('etcd', () => fetch(clients + '/health').then((r) => r.ok, () => false));
  const secret_file = path.join(folder, 'secret');
  fs.writeFileSync(secret_file, 's'.repeat(32), { mode: 0o600 });
  const nodes = [];
  const in_sync = () => until('all nodes in sync', () => new Api(nodes.at(-1).base).call('GET', 'cluster')
    .then((status) => status.members.filter((m) => m.in_sync && (m.connected || m.role === 'leader')).length === nodes.length && status.leader, () => false));
  for (const port of ports) {
    nodes.push(kept(await Broker.make([...flags, '--etcd-endpoints', clients, '--cluster-secret-file', secret_file,
      '--cluster-node', `mq${nodes.length}`, '--cluster-bind', `127.0.0.1:${await free_port()}`], port)));
    equal(await in_sync(), 'mq0', 'the leader');
  }
  return { nodes, in_sync };
}

module.exports = { start_cluster };
