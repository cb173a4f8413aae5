'use strict';
// The business code of the Node.js workers. It appends "NAME ATTEMPT SECONDS" to the file $LEDGER for each call.
const fs = require('fs');

exports.handle = async (name, attempt) => {
  fs.appendFileSync(process.env.LEDGER, `${name} ${attempt} ${Number(process.hrtime.bigint()) / 1e9}\n`);
  if (name.startsWith('hopeless') || (name === 'flaky' && attempt < 3)) throw new Error('the bank does not answer');
  if (name.startsWith('stuck') && attempt === 1) await new Promise(() => {});
};
