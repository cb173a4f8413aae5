'use strict';
// The business code of the Node.js workers. It calls the bank, which the test plays (support/framework_rig.py).
const net = require('net');
const {text} = require('stream/consumers');

exports.RECONNECT_S = 0.2;  // The clients' defaults of up to five seconds would only slow the tests down.
exports.queueOptions = {durable: true, arguments: process.env.PRIORITIES ? {'x-max-priority': 9} : {}};

async function call(job, attempt) {
  const bank = net.connect(Number(process.env.BANK_PORT), '127.0.0.1');
  bank.write(`${process.env.WORKER} ${job} ${attempt}\n`);
  const answer = await text(bank);
  if (answer !== 'ok') throw new Error(`the bank does not answer: ${answer.replace('HALF', '\ud83d')}`);
}

exports.handle = (job, message) => {
  const attempt = (message.properties.headers?.['x-delivery-count'] ?? 0) + 1;
  return call(job, attempt);
};

exports.note = (line) => call(line, 0);
