'use strict';
// Ports for the servers that a program starts. tools/test reserves them and lists them in $TARRY_TEST_PORTS, so that no
// other case takes one during a restart. A program that is started by hand gets them from the kernel.
const net = require('node:net');

const reserved = process.env.TARRY_TEST_PORTS?.split(' ').map(Number);

async function freePort() {
  if (reserved?.length === 0) throw new Error('TARRY_TEST_PORTS has too few ports');
  if (reserved) return reserved.pop();
  const server = net.createServer();
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  const {port} = server.address();
  await new Promise((resolve) => server.close(resolve));
  return port;
}

module.exports = {freePort};
