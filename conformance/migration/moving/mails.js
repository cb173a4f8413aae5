'use strict';
// An amqplib program with a topic exchange and a quorum queue. Its argument is publish or consume.
const amqp = require('amqplib');
const fs = require('fs');
const {setTimeout: sleep} = require('timers/promises');

const note = (event, name) => fs.appendFileSync(process.env.LEDGER, `${event} mails ${name}\n`);
let number = 0;

async function publish(channel) {
  for (;; ++number) {
    const name = `${process.pid}-${number}`;
    note('sending', name);
    await new Promise((resolve, reject) => channel.publish(
      'events', 'mail.welcome', Buffer.from(name), {persistent: true}, (error) => (error ? reject(error) : resolve())));
    note('confirmed', name);
    await sleep(40);
  }
}

async function consume(channel) {
  const closed = new Promise((resolve) => channel.on('close', resolve));
  await channel.prefetch(10);
  await channel.consume('mails', (message) => {
    note('handled', message.content.toString());
    channel.ack(message);
  });
  await closed;
}

async function main() {
  for (;; await sleep(200)) {
    let connection;
    try {
      connection = await amqp.connect(process.env.AMQP_URL);
      connection.on('error', console.log);
      const channel = await connection.createConfirmChannel();
      channel.on('error', console.log);
      await channel.assertExchange('events', 'topic');
      await channel.assertQueue('mails', {arguments: {'x-queue-type': 'quorum'}});
      await channel.bindQueue('mails', 'events', 'mail.*');
      await {publish, consume}[process.argv[2]](channel);
    } catch (error) {
      console.log(error.message);
    }
    await connection?.close().catch(() => {});
  }
}

main();
