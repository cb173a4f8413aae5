// Fails in the way that its argument names.
const { inspect } = require('node:util');
const wrapped = new Error('no charge', { cause: new RangeError('amount 4711 is too large') });
const forms = {
  plain: () => JSON.parse('null').amount,
  text: () => require('node:vm').runInThisContext('throw "no currency"'),
  cause: () => Promise.reject(wrapped),
  aggregate: () => Promise.any([Promise.reject(new TypeError('no currency')), Promise.reject(wrapped)]),
  colour: () => console.log(inspect(wrapped, { colors: true })),
  json: () => console.log(JSON.stringify({ customer: 'anna', status: 402, title: 'Card declined' }, null, 2)),
  fetch: () => {
    const server = require('node:net').createServer((peer) => peer.on('data', () => peer.end()));
    server.listen(0, '127.0.0.1', () => fetch(`http://127.0.0.1:${server.address().port}/`));
  },
};
forms[process.argv[2]]();
